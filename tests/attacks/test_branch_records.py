"""Nothing can verify the record of a git branch, so it counts only while its source does."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from dpip.__main__ import main
from dpip.base.git.sources import GitSource
from dpip.ipfs import CID
from dpip.store.archives.repositories import (
    best_first,
    note_arrival,
    note_removal,
    repository_files,
)
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.file_records import record_on_disk
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.databases import Databases

pytestmark = pytest.mark.promise(name="snapshots")

PROJECT = GitSource("https://git.example/lamp", "main").project
FILENAME, SHA256 = f"{PROJECT.replace('-', '_')}-1.1.zip", "a" * 64


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    with Databases(tmp_path) as databases:
        yield databases.catalog


def store(catalog: Catalog, origin: str) -> None:
    record = ArchiveRecord(
        sha256=SHA256, filename=FILENAME, size=1, cid=None, origin=origin, stored_at=1
    )
    catalog.put_archive(record, record_on_disk(SHA256, FILENAME), is_from_url=False).result()


@pytest.mark.parametrize("origin", ["disk", "bucket"])
def test_a_file_that_only_has_the_name_of_a_record_does_not_count(
    catalog: Catalog, origin: str
) -> None:
    store(catalog, origin)
    assert not repository_files(catalog, PROJECT)
    note_arrival(catalog, PROJECT, SHA256)
    assert repository_files(catalog, PROJECT) == [(FILENAME, SHA256)]


def test_a_record_ends_with_the_last_snapshot_that_has_it(catalog: Catalog) -> None:
    store(catalog, "snapshot")
    for root in ("first", "second"):
        note_arrival(catalog, PROJECT, SHA256, root)
    note_removal(catalog, "first")
    assert repository_files(catalog, PROJECT)
    note_removal(catalog, "second")
    assert not repository_files(catalog, PROJECT)
    note_arrival(catalog, PROJECT, SHA256, "first")
    assert repository_files(catalog, PROJECT)


def test_the_order_of_arrival_outlasts_the_removal_of_the_last_record(catalog: Catalog) -> None:
    longer, forced = (FILENAME.replace("-1.1.", "-9.1."), "b" * 64), (FILENAME, SHA256)
    for sha256 in (longer[1], SHA256, "c" * 64):
        note_arrival(catalog, PROJECT, sha256, "snapshot")
    assert best_first(catalog, PROJECT, [longer, forced]) == [forced, longer]


def test_a_snapshot_that_is_removed_as_an_index_ends_its_records(
    catalog: Catalog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = str(CID.parse("f01701220" + "0" * 64))
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    assert main(["index", "use", root]) == 0
    store(catalog, "snapshot")
    note_arrival(catalog, PROJECT, SHA256, root)
    assert main(["index", "remove", root]) == 0
    assert not repository_files(catalog, PROJECT)
