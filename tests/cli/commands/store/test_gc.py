"""`dpip store gc --cache` deletes only what can be downloaded again."""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import closing
from pathlib import Path

import pytest
from tests.cli.commands.store.stored_files import FETCHED, UPLOADED, store
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.archives.store import LocalArchives
from dpip.features.private.packages import PrivatePackages
from dpip.simple.archive_metadata import Distribution
from dpip.simple.upload import Upload
from dpip.store.archives.content_store import maintain, opened
from dpip.store.catalog.catalog import Catalog
from dpip.store.databases import Databases

NOW = "2026-01-01T00:00:00Z"


@pytest.mark.parametrize("taken_in", [False, True])
def test_gc_keeps_private_packages(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    taken_in: bool,
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    store(tmp_path, FETCHED, "upstream")
    store(tmp_path, UPLOADED, "upload")
    with Databases(tmp_path) as databases:
        made = Distribution(UPLOADED.filename, "uploaded", "1.0", True, b"", None)
        size = len(UPLOADED.content)
        PrivatePackages(databases.state).add_file(
            Upload(made, tmp_path, size, UPLOADED.sha256, "me"), NOW
        )
    if taken_in:
        with opened(tmp_path) as archives:
            assert maintain(archives, 10**9).taken == 2
    for flags, removed in ((["--dry-run"], 1), ([], 1), ([], 0)):
        assert main(["store", "gc", "--cache", "--grace", "0", "--json", *flags]) == 0
        assert json.loads(capsys.readouterr().out)["archives"] == removed
    left = [path for path in (tmp_path / "archives" / "whole").rglob("*") if path.is_file()]
    assert [hashlib.sha256(path.read_bytes()).hexdigest() for path in left] == [UPLOADED.sha256]
    with closing(Catalog(tmp_path / "cache.db")) as catalog:
        assert [record.filename for record in catalog.archives()] == [UPLOADED.filename]


@pytest.mark.process
@pytest.mark.parametrize("is_replaced", [False, True], ids=["deleted", "replaced"])
def test_gc_spares_what_upstream_no_longer_has(
    tmp_path: Path, index: FixtureIndex, is_replaced: bool
) -> None:
    def gc(*options: str) -> str:
        argv = ("store", "gc", "--cache", "--grace", "0", "--home", str(tmp_path))
        return dpip(*argv, *options).stdout

    old, new = wheel("lamp", "1.0"), wheel("lamp", "2.0")
    index.add("lamp", old, new)
    with node(tmp_path, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
        assert running.ask("/simple/lamp/").status == 200
        for archive in (old, new):
            assert running.ask(f"/files/{archive.sha256}/{archive.filename}").status == 200
        index.projects["lamp"] = [wheel("lamp", "1.0", size=9000), new] if is_replaced else [new]
        assert old.sha256.encode() not in running.ask("/simple/lamp/").body

    assert "Kept 1 file that upstream has deleted or replaced; see --deleted" in gc("--dry-run")
    for options, counts in (((), (1, 1)), ((), (0, 1)), (("--deleted",), (1, 0)), ((), (0, 0))):
        answer = json.loads(gc("--json", *options))
        assert (answer["archives"], answer["kept_deleted"]) == counts


def test_gc_says_why_the_store_stays_above_its_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    store(tmp_path, FETCHED, "upstream")
    for limit, is_above in (("10B", True), ("1GB", False)):
        monkeypatch.setenv("DPIP_STORE_SIZE", limit)
        assert main(["store", "gc"]) == 0
        assert ("Still above the limit" in capsys.readouterr().out) is is_above


def test_gc_deletes_nothing_if_the_list_of_uploads_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    store(tmp_path, UPLOADED, "upload")
    Databases(tmp_path).close()
    (tmp_path / "state.db").unlink()
    assert main(["store", "gc", "--cache", "--grace", "0"]) == 3
    assert list(tmp_path.rglob(UPLOADED.filename))


def test_gc_deletes_old_partial_downloads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    scratch = LocalArchives(tmp_path / "archives").scratch
    for name in ("old.part", "old.sums", "new.part", "new.sums"):
        (scratch / name).write_bytes(b"data")
    os.utime(scratch / "old.part", (0, 0))
    assert main(["store", "gc", "--grace", "0"]) == 0
    assert {path.name for path in scratch.iterdir()} == {"new.part", "new.sums"}
