from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.mirror.fakes import busy_writer

from dpip.mirror.catalog.catalog import ArchiveRecord, Catalog, FileRecord, PageRecord, to_records
from dpip.mirror.catalog.tombstones import Reason
from dpip.mirror.catalog.writer import NotStorable
from dpip.mirror.sync.queue import SyncQueue
from dpip.simple.model import File, Project
from dpip.simple.render import render


def test_changes_have_increasing_sequence_numbers(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "catalog")
    page = render(Project("a"))
    for name in ("a", "b", "a"):
        catalog.put_page(PageRecord(name, 1.0), replace(page, name=name), []).result()
    first = catalog.changed_since(0)
    assert [name for _, name in first] == ["b", "a"]
    listed = FileRecord("0" * 64, "b-1.tar.gz", "b", "elsewhere", "0" * 64)
    catalog.put_page(PageRecord("b", 2.0), replace(page, name="b"), [listed]).result()
    cursor = catalog.changed_since(first[-1][0])[-1][0]
    archive = ArchiveRecord("0" * 64, "b-1.tar.gz", 1, None, "upstream", 3.0)
    catalog.put_archive(archive).result()
    catalog.put_page_record(PageRecord("a", 4.0, absent=True)).result()
    catalog.put_page_record(PageRecord("b", 5.0)).result()
    assert [name for _, name in catalog.changed_since(cursor)] == ["b", "a"]
    assert catalog.changed_since(cursor, limit=1)[0][1] == "b"
    catalog.close()


def test_new_catalog_has_a_new_epoch(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "one")
    epoch = catalog.epoch
    catalog.close()
    again, other = Catalog(tmp_path / "one"), Catalog(tmp_path / "other")
    assert again.epoch == epoch
    assert other.epoch != epoch
    again.close()
    other.close()


def test_failed_write_does_not_affect_others(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "catalog")
    page = render(Project("a"))
    huge = FileRecord("1" * 64, "a-1.tar.gz", "a", "elsewhere", size=2**64 - 1)
    bad = catalog.put_page(PageRecord("a", 1.0), page, [huge])
    good = catalog.put_page(PageRecord("b", 1.0), replace(page, name="b"), [])
    with pytest.raises(NotStorable):
        bad.result(10)
    good.result(10)
    assert [name for _, name in catalog.changed_since(0)] == ["b"]
    catalog.close()


def test_a_page_is_visible_while_it_waits_for_the_writer(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "catalog")
    record, page = PageRecord("a", 1.0, etag="1"), render(Project("a"))
    file = FileRecord("0" * 64, "a-1.tar.gz", "a", "elsewhere", "0" * 64)

    def assert_visible(state: PageRecord) -> None:
        assert catalog.page_record("a") == state
        assert catalog.page("a") == page
        assert catalog.validator("a") == page.etag
        assert catalog.files("a") == [file] == [catalog.file(file.key, file.filename)]
        assert set(catalog.listings(file.key)) == {("a", file.filename)}
        assert catalog.file_keys("a", "b") == {file.key}

    confirmed = replace(record, confirmed_at=2.0)
    with busy_writer(catalog):
        catalog.put_page(record, page, iter([file]))
        assert_visible(record)
        last = catalog.put_page_record(confirmed)
        assert_visible(confirmed)
    last.result(60)
    assert_visible(confirmed)
    gone = replace(record, absent=True)
    removed = catalog.put_page_record(gone)
    assert (catalog.page_record("a"), catalog.page("a"), catalog.files("a")) == (gone, None, [])
    removed.result(60)
    assert (catalog.page_record("a"), catalog.page("a"), catalog.files("a")) == (gone, None, [])
    catalog.close()


def project_with(count: int) -> Project:
    hashes = ({"sha256": f"{n:064}"} for n in range(count))
    return Project("a", tuple(File(f"a-{n}.tar.gz", "elsewhere", h) for n, h in enumerate(hashes)))


def test_one_file_of_a_waiting_page_is_found_without_reading_all(tmp_path: Path) -> None:
    catalog, project = Catalog(tmp_path / "catalog"), project_with(250)
    files = list(to_records(project))
    with busy_writer(catalog), patch(f"{Catalog.__module__}.to_records", wraps=to_records) as read:
        catalog.put_page(PageRecord("a", 1.0), render(project), project)
        catalog.put_page_record(PageRecord("a", 2.0))
        assert catalog.file(files[7].key, "a-7.tar.gz") == files[7]
        read.assert_called_once_with(project, "a-7.tar.gz")
    catalog.close()
    with closing(Catalog(tmp_path / "catalog")) as again:
        assert again.files("a") == files


LARGE = project_with(5000)
ARCHIVE = ArchiveRecord(f"{7:064}", "a-7.tar.gz", 1, None, "upstream", 1.0)


@pytest.fixture
def installing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Catalog]:
    """A catalog with an archive whose large page is still queued."""
    monkeypatch.setattr("dpip.mirror.catalog.catalog.LONG_DELAY", 600)
    monkeypatch.setattr("dpip.mirror.catalog.writer.MAX_DELAY", 600)
    with closing(Catalog(tmp_path / "catalog")) as catalog:
        reasons = {"a-3.tar.gz": (Reason.YANKED, "broken")}
        catalog.put_page(PageRecord("a", 1.0, etag="1"), render(LARGE), LARGE, reasons, delay=1)
        catalog.put_archive(ARCHIVE).result(60)
        assert catalog.read("SELECT 1 FROM files") == []
        yield catalog


def test_the_page_of_a_stored_archive_is_on_disk_for_the_next_process(installing: Catalog) -> None:
    with closing(Catalog(installing.path)) as other:
        assert other.page_record("a") == PageRecord("a", 1.0, etag="1")
        assert other.validator("a") == render(LARGE).etag
        assert other.files("a") == list(to_records(LARGE))
        assert other.read("SELECT filename, reason FROM tombstones") == [("a-3.tar.gz", "yanked")]
        assert other.read("SELECT name FROM journal") == []


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_journal_does_not_bring_back_an_old_page(installing: Catalog, is_deleted: bool) -> None:
    if is_deleted:
        installing.put_page_record(PageRecord("a", 2.0, absent=True)).result(60)
    else:
        installing.put_page(PageRecord("a", 2.0), render(Project("a")), []).result(60)
    with closing(Catalog(installing.path)) as other:
        assert (other.confirmed_at("a"), other.files("a")) == (2.0, [])


def test_statistics_leave_pages_in_the_queue(installing: Catalog) -> None:
    SyncQueue(installing).set_statistics("traffic", "1").result(60)
    assert SyncQueue(installing).get_mark("traffic") == "1"
    assert installing.read("SELECT 1 FROM files") == []


def test_a_damaged_journal_entry_is_dropped(installing: Catalog) -> None:
    with closing(sqlite3.connect(installing.path)) as database, database:
        database.execute("UPDATE journal SET entry=substr(entry, 1, 100)")
    with closing(Catalog(installing.path)) as other:
        assert (other.page("a"), other.read("SELECT name FROM journal")) == (None, [])


def test_a_page_does_not_overtake_an_older_one_through_the_journal(installing: Catalog) -> None:
    newer = project_with(5001)
    installing.put_page(PageRecord("a", 2.0), render(newer), newer, delay=1)
    installing.put_archive(ARCHIVE).result(60)
    assert installing.read("SELECT confirmed_at FROM projects") == [(2.0,)]


def test_a_journal_entry_that_cannot_be_stored_is_dropped(installing: Catalog) -> None:
    project = Project("b", (File("b-1.tar.gz", "elsewhere", size=2**63),))
    installing.put_page(PageRecord("b", 1.0), render(project), project, delay=1)
    installing.put_archive(replace(ARCHIVE, filename="b-1.tar.gz")).result(60)
    with closing(Catalog(installing.path)) as other:
        assert (other.page("b"), other.read("SELECT name FROM journal")) == (None, [])


def test_a_journal_entry_is_written_again_after_a_failed_commit(
    installing: Catalog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.mirror.catalog.writer.LONGEST", 600)
    project, archive = Project("b"), replace(ARCHIVE, filename="b-1.tar.gz")
    installing.put_page(PageRecord("b", 1.0), render(project), project, delay=1)

    def fill_disk(connection: sqlite3.Connection) -> None:
        connection.execute("ROLLBACK")
        raise sqlite3.OperationalError("database or disk is full")

    def in_one_transaction(_: sqlite3.Connection) -> None:
        installing.put_archive(archive)
        installing.write(fill_disk, first=True)

    assert installing.write(in_one_transaction, first=True).exception(60)
    installing.put_archive(archive).result(60)
    with closing(Catalog(installing.path)) as other:
        assert other.page("b") is not None
