"""`dpip store pin --installed`, with pip and its cache."""

from __future__ import annotations

import json
import os
import subprocess
import venv
from pathlib import Path
from typing import Any

import msgspec
import pip
import pytest
from packaging.utils import canonicalize_name
from packaging.version import Version
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, dpip_process, node
from tests.lib.wheels import sdist, wheel

from dpip.client.environments import installed_archives
from dpip.simple.filenames import release_of
from dpip.store.archives.content_store import open_archives, opened

pytestmark = pytest.mark.process

DEMO = wheel("demo", "1.0", requires=["needed"], size=30_000)
NEEDED = wheel("needed", "2.0")


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """A virtual environment in which `demo` and `needed` were installed through a home's node."""
    venv.create(tmp_path / "venv", symlinks=os.name != "nt")
    [packages] = (tmp_path / "venv").glob("lib/*/site-packages")
    # This environment's pip, because making one takes ten times as long as all the rest.
    (packages / "pip").symlink_to(Path(pip.__file__).parent)
    settings = {
        "VIRTUAL_ENV": str(tmp_path / "venv"),
        "DPIP_HOME": str(tmp_path / "home"),
        "PIP_CACHE_DIR": str(tmp_path / "cache"),
    }
    with FixtureIndex() as index:
        index.add("demo", DEMO, wheel("demo", "2.0"), sdist("demo", "1.0"))
        index.add("needed", NEEDED)
        with node(tmp_path / "home", "--index-url", index.url) as running:
            python = tmp_path / "venv" / "bin" / "python"
            subprocess.run(
                [str(python), "-m", "pip", "install", "-q", "--index-url", running.simple,
                 "--trusted-host", "127.0.0.1", "demo==1.0"],
                check=True, env={**os.environ, **settings},
            )  # fmt: skip
    return settings


def pin(environment: dict[str, str], code: int = 0) -> dict[str, Any]:
    done = dpip("store", "pin", "--installed", "--name", "here", "--json", **environment)
    assert done.returncode == code, done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def pinned(home: Path, found: dict[str, Any]) -> set[str]:
    with opened(home) as archives:
        roots = {str(one.root): one.filename for one in archives.listing()}
    return {roots[root] for root in found["pinned"]}


def test_what_was_installed_through_the_node_is_pinned_at_once(
    environment: dict[str, str],
) -> None:
    found = pin(environment)
    home = Path(environment["DPIP_HOME"])
    assert pinned(home, found) == {DEMO.filename, NEEDED.filename}
    assert found["taken"] == []
    assert all(release.startswith(("pip ", "setuptools ")) for release in found["missing"])
    done = dpip("store", "gc", "--cache", "--grace", "0", "--json", **environment)
    assert json.loads(done.stdout)["archives"] == 0


def test_what_only_pips_cache_still_has_is_taken_from_there(environment: dict[str, str]) -> None:
    home = Path(environment["DPIP_HOME"])
    archives = open_archives(home)
    archives.delete(DEMO.sha256)
    archives.delete(NEEDED.sha256)
    body = next(
        path for path in Path(environment["PIP_CACHE_DIR"]).glob("http-v2/**/*.body")
        if path.stat().st_size == len(NEEDED.content)
    )  # fmt: skip
    body.write_bytes(b"?" * len(NEEDED.content))
    found = pin(environment)
    assert found["taken"] == [DEMO.filename]
    assert pinned(home, found) == {DEMO.filename}
    assert "needed 2.0" in found["missing"]
    whole = archives.find(DEMO.sha256, DEMO.filename)
    assert whole is not None
    assert whole.read() == DEMO.content
    with node(home, "--offline") as served:
        python = Path(environment["VIRTUAL_ENV"], "bin", "python")
        done = subprocess.run(
            [str(python), "-m", "pip", "download", "-q", "--no-deps", "--no-cache-dir", "-d",
             str(home.parent / "got"), "--index-url", served.simple, "demo==1.0"],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr


def test_two_commands_take_the_same_file_from_pips_cache(
    environment: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    home = Path(environment["DPIP_HOME"])
    archives = open_archives(home)
    archives.delete(DEMO.sha256)
    put = type(archives).put

    def put_after_another_command(*arguments: Any) -> Any:
        assert dpip_process("store", "pin", "--installed", **environment).returncode == 0
        return put(*arguments)

    monkeypatch.setattr(type(archives), "put", put_after_another_command)
    assert pin(environment)["taken"] == [DEMO.filename]
    assert archives.find(DEMO.sha256, DEMO.filename).read() == DEMO.content


def test_a_new_home_asks_the_index_for_pages(environment: dict[str, str], tmp_path: Path) -> None:
    home = tmp_path / "other"
    changed = {**environment, "DPIP_HOME": str(home)}
    assert dpip("rules", "route", "set", "needed", "private", **changed).returncode == 0
    with FixtureIndex() as index:
        index.add("demo", DEMO)
        index.add("needed", NEEDED)
        found = pin({**changed, "DPIP_INDEX_URL": index.url})
        assert index.count("/simple/needed") == 0
    assert found["taken"] == [DEMO.filename]
    assert pinned(home, found) == {DEMO.filename}


def test_packages_without_an_archive_are_reported(
    environment: dict[str, str], tmp_path: Path
) -> None:
    found = pin({**environment, "DPIP_HOME": str(tmp_path / "other")}, code=1)
    assert found["pinned"] == []
    assert {"demo 1.0", "needed 2.0"} <= set(found["missing"])


def test_what_was_installed_by_url_is_known_by_its_hash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    report = {
        "version": "1",
        "installed": [
            {
                "metadata": {"name": "Demo_x", "version": "1.0"},
                "direct_url": {"archive_info": {"hashes": {"sha256": "a" * 64}}},
            },
            {"metadata": {"name": "old", "version": "not a version"}},
        ],
    }
    monkeypatch.setattr(installed_archives, "run_pip", lambda *_: f"hi\n{json.dumps(report)}")
    release = canonicalize_name("demo-x"), Version("1.0")
    assert installed_archives.installed() == {release: "a" * 64}


def test_caches_of_earlier_pips_hold_bodies_inside_of_entries(tmp_path: Path) -> None:
    folder = tmp_path / "http" / "a" / "b"
    folder.mkdir(parents=True)
    entry = {"response": {"body": b"the file", "status": 200}, "vary": {}}
    (folder / "abc").write_bytes(b"cc=4," + msgspec.msgpack.encode(entry))
    (folder / "bad").write_bytes(b"cc=4,?")
    (folder / "other").write_bytes(msgspec.msgpack.encode({"response": 7}))
    assert list(installed_archives._cached_files(tmp_path, {8})) == [b"the file"]
    assert list(installed_archives._cached_files(tmp_path, {9})) == []


@pytest.mark.parametrize("name", ["notes.txt", "demo.whl", "demo.tar.gz"])
def test_other_files_belong_to_no_release(name: str) -> None:
    assert release_of(name) is None


def test_packages_are_pinned_by_name(environment: dict[str, str], tmp_path: Path) -> None:
    done = dpip("store", "pin", "--json", "Demo", NEEDED.filename, **environment)
    assert pinned(tmp_path / "home", json.loads(done.stdout)) == {DEMO.filename, NEEDED.filename}
    assert dpip("store", "pin", "demo==2.0", **environment).returncode == 2
    assert dpip("store", "unpin", "demo<2", **environment).stdout == "Unpinned 1 file\n"
