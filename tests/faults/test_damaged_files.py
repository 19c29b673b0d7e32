"""Stored packages that a disk has cut short or lost: nobody gets them as they are."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.faults.asking import answer
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.wheels import Archive, wheel

from dpip.store.archives.content_store import maintain, opened

pytestmark = pytest.mark.process

DEMO = wheel("demo", "1.0", size=20_000)


def cut(path: Path) -> None:
    path.write_bytes(path.read_bytes()[:500])


def empty(path: Path) -> None:
    path.write_bytes(b"")


def lose(path: Path) -> None:
    path.unlink()


def stored(home: Path, archive: Archive) -> Path:
    return next(home.glob(f"*/whole/{archive.sha256[:2]}/{archive.sha256}/{archive.filename}"))


def upload(running: AnyNode, archive: Archive) -> None:
    token = dpip("private", "token", "add", "ci", DPIP_HOME=str(running.home)).stdout.strip()
    fields = {
        ":action": "file_upload", "protocol_version": "1", "metadata_version": "2.1",
        "name": "demo", "version": "1.0", "filetype": "bdist_wheel", "pyversion": "py3",
        "sha256_digest": archive.sha256,
    }  # fmt: skip
    line = "--limit\r\nContent-Disposition: form-data; name="
    form = "".join(f'{line}"{key}"\r\n\r\n{value}\r\n' for key, value in fields.items())
    form += f'{line}"content"; filename="{archive.filename}"\r\n\r\n'
    request = urllib.request.Request(
        running.url + "/legacy/",
        data=form.encode() + archive.content + b"\r\n--limit--\r\n",
        headers={"Content-Type": "multipart/form-data; boundary=limit"},
    )
    request.add_header("Authorization", "Bearer " + token)
    urllib.request.urlopen(request, timeout=20).close()


@pytest.mark.parametrize("damage", [cut, empty, lose])
def test_damaged_public_package_is_downloaded_again(
    tmp_path: Path, damage: Callable[[Path], None]
) -> None:
    home = tmp_path / "home"
    with FixtureIndex() as index:
        index.add("demo", DEMO)
        with node(home, "--index-url", index.url) as running:
            urllib.request.urlopen(running.simple + "demo/", timeout=20).close()
            assert answer(running, DEMO) == (200, DEMO.content)
            damage(stored(home, DEMO))
            assert answer(running, DEMO) == (200, DEMO.content)
            damage(stored(home, DEMO))
        with node(home, "--index-url", index.url) as running:
            assert answer(running, DEMO) == (200, DEMO.content)
    assert stored(home, DEMO).read_bytes() == DEMO.content


@pytest.mark.parametrize("damage", [cut, lose])
def test_a_private_package_is_named_and_can_be_uploaded_again(
    tmp_path: Path, damage: Callable[[Path], None]
) -> None:
    home = tmp_path / "home"
    with node(home, "--offline") as running:
        upload(running, DEMO)
        assert answer(running, DEMO) == (200, DEMO.content)
        damage(stored(home, DEMO))
        status, body = answer(running, DEMO)
        assert status == 404
        assert DEMO.filename in json.loads(body)["message"]
        upload(running, DEMO)
        assert answer(running, DEMO) == (200, DEMO.content)
    assert DEMO.filename in (home / "node.log").read_text()


@pytest.mark.parametrize("damage", [cut, lose])
def test_damaged_package_is_rebuilt_from_its_blocks(
    tmp_path: Path, damage: Callable[[Path], None]
) -> None:
    home = tmp_path / "home"
    with FixtureIndex() as index, node(home, "--index-url", index.url) as running:
        index.add("demo", DEMO)
        assert answer(running, DEMO) == (200, DEMO.content)
    with opened(home) as archives:
        assert maintain(archives, hot_size=2**30).taken == 1
    damage(stored(home, DEMO))
    with node(home, "--offline") as running:
        assert answer(running, DEMO) == (200, DEMO.content)
