"""`dpip store verify` as a command."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from tests.ipfs.stores import delete
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.store.archives.content_store import opened

pytestmark = pytest.mark.process


def sync(home: Path) -> None:
    with node(home):
        done = dpip("mirror", "sync", "--home", str(home))
    assert done.returncode == 0, done.stderr


def verify(home: Path, *argv: str) -> tuple[int, dict[str, Any]]:
    done = dpip("store", "verify", "--home", str(home), "--json", *argv)
    return done.returncode, json.loads(done.stdout)


def test_archives_that_were_taken_apart_are_hashed_and_not_put_back(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0", size=50_000)
    with FixtureIndex() as index:
        index.add("demo", archive)
        dpip("mirror", "init", "--home", str(tmp_path), "--index-url", index.url)
        sync(tmp_path)
        with opened(tmp_path) as archives:
            archives.add(archive.sha256)
            archives.files.delete(archive.sha256)
        code, found = verify(tmp_path, "demo")
        assert (code, found["size"]) == (0, len(archive.content))
        assert not list((tmp_path / "archives" / "whole").rglob(archive.filename))
        with opened(tmp_path) as archives:
            known = archives.find(archive.sha256)
            assert known is not None
            assert known.recipe is not None
            delete(archives.store, [known.recipe])
        code, found = verify(tmp_path, "demo")
        assert code == 1
        [finding] = found["findings"]
        assert (finding["kind"], finding["hashes"]["index"]) == ("lost-archive", archive.sha256)


def test_what_could_not_be_checked_is_told_apart(tmp_path: Path) -> None:
    code, found = verify(tmp_path, "absent")
    assert (code, found["findings"]) == (9, [])
    assert "no such project is stored" in str(found["problems"])


def test_an_index_cannot_be_compared_offline(tmp_path: Path) -> None:
    argv = ("store", "verify", "--index", "packages.example", "--home", str(tmp_path))
    refused = dpip(*argv, DPIP_OFFLINE="1")
    assert (refused.returncode, "offline" in refused.stderr) == (2, True)
