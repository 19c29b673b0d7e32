"""Archives in which two programs find different files: refused, but passed on as they are."""

from __future__ import annotations

import functools
import hashlib
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.archives.crafted import HONEST, LYING, Files
from tests.attacks.uploading import upload
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.wheels import Archive, noise

from dpip.__main__ import main

pytestmark = [pytest.mark.process, pytest.mark.promise(name="archives")]

KINDS = {**HONEST, **LYING}
STREAMED = "data descriptor"
"""Read by installers, but no more taken by the public index."""


def name_of(kind: str) -> str:
    return "thing-" + kind.lower().replace(" ", "-").replace(",", "")


@functools.cache
def wheel(kind: str, *, size: int = 0, metadata: bool = False) -> Archive:
    """Return a wheel 1.0 that lies in this way; `size` bytes are between the lie and its end."""
    name = name_of(kind).replace("-", "_")
    told = f"Metadata-Version: 2.2\nName: {name}\nVersion: 1.0\n".encode()
    info = f"{name}-1.0.dist-info"
    files: Files = {
        "a.py": b"a = 1\n",
        "data.bin": noise(size),
        f"{info}/METADATA": told,
        f"{info}/WHEEL": b"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/RECORD": b"",
    }
    filename = f"{name}-1.0-py3-none-any.whl"
    return Archive(filename, KINDS[kind](files), told if metadata else None)


@pytest.fixture(scope="module")
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as opened:
        for kind in KINDS:
            opened.add(name_of(kind), wheel(kind))
        yield opened


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory, index: FixtureIndex) -> Iterator[AnyNode]:
    home = tmp_path_factory.mktemp("home")
    with node(home, "--index-url", index.url) as process:
        yield process


@pytest.fixture(scope="module")
def publishing(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[AnyNode, str]]:
    """A node without upstream, and a token for it."""
    with node(tmp_path_factory.mktemp("publishing"), "--offline") as process:
        yield process, dpip("private", "token", "add", "ci", DPIP_HOME=str(process.home)).stdout


@pytest.mark.parametrize("kind", KINDS)
def test_upload_of_an_ambiguous_archive(kind: str, publishing: tuple[AnyNode, str]) -> None:
    running, token = publishing
    accepted = kind in HONEST and kind != STREAMED
    assert upload(running, token.strip(), wheel(kind)) == (200 if accepted else 400)


def get(running: AnyNode, archive: Archive, suffix: str = "") -> tuple[int, bytes]:
    url = f"{running.url}/files/{archive.sha256}/{archive.filename}{suffix}"
    try:
        with urllib.request.urlopen(url, timeout=30) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


@pytest.mark.parametrize("kind", KINDS)
def test_ambiguous_wheel_is_served_without_metadata(kind: str, running: AnyNode) -> None:
    made = wheel(kind)
    page = f"{running.simple}{name_of(kind)}/"
    with urllib.request.urlopen(page, timeout=30) as answer:
        assert made.sha256.encode() in answer.read()
    before = get(running, made, ".metadata")
    assert (before[0] == 200) == (kind in HONEST)
    assert get(running, made) == (200, made.content)
    assert get(running, made, ".metadata")[0] == before[0], "read from disk now"


def test_installers_read_an_ambiguous_wheel_themselves(index: FixtureIndex, tmp_path: Path) -> None:
    """The page promises metadata until the node has seen the wheel; pip gives up without it."""
    kind = "data in front"
    pip = [sys.executable, "-m", "pip", "download", "--no-cache-dir", "-d", str(tmp_path)]
    home, flags = tmp_path / "home", ("--index-url", index.url)
    with node(home, *flags, DPIP_PAGE_MAX_AGE="0") as running:
        command = [*pip, "-i", running.simple, name_of(kind)]
        first = subprocess.run(command, capture_output=True, text=True, check=False)
        assert "404 Client Error: thing_data_in_front-1.0" in first.stderr
        subprocess.run(command, capture_output=True, check=True)
    assert (tmp_path / wheel(kind).filename).read_bytes() == wheel(kind).content
    with node(home, *flags, DPIP_PAGE_MAX_AGE="0") as running:
        for _ in range(2):
            with urllib.request.urlopen(f"{running.simple}{name_of(kind)}/") as answer:
                assert b"core-metadata" not in answer.read()


@pytest.mark.parametrize("kind", KINDS)
def test_resolve_refuses_ambiguous_wheels(
    kind: str, index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    done = main(["resolve", name_of(kind), "--index-url", index.url])
    assert done == (0 if kind in HONEST else 1), capsys.readouterr().err


@pytest.mark.parametrize("metadata", [True, False], ids=["metadata file", "ranges"])
@pytest.mark.parametrize("kind", ["plain", "another size in front", "two members of one name"])
def test_ambiguity_missed_by_range_requests_is_found_after_the_download(
    kind: str, metadata: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    made = wheel(kind, size=100_000, metadata=metadata)
    with FixtureIndex() as index:
        index.add(name_of(kind), made)
        argv = ["resolve", name_of(kind), "--index-url", index.url, "--download", str(tmp_path)]
        done = main(argv)
    if kind in HONEST:
        [path] = tmp_path.iterdir()
        assert (done, hashlib.sha256(path.read_bytes()).hexdigest()) == (0, made.sha256)
    else:
        assert done == 1
        assert made.filename in capsys.readouterr().err
        assert not list(tmp_path.iterdir())
