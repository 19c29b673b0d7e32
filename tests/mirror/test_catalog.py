from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from tests.mirror.fakes import busy_writer

from dpip.mirror.catalog.catalog import ArchiveRecord, Catalog, FileRecord, PageRecord
from dpip.mirror.catalog.writer import NotStorable
from dpip.simple.model import Project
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


def test_one_file_of_a_waiting_page_is_found_without_reading_all(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "catalog")
    files = [FileRecord(f"{n:064}", f"a-{n}.tar.gz", "a", "elsewhere") for n in range(250)]
    asked: list[str | None] = []

    def read(filename: str | None) -> list[FileRecord]:
        asked.append(filename)
        return [file for file in files if filename in {None, file.filename}]

    with busy_writer(catalog):
        catalog.put_page(PageRecord("a", 1.0), render(Project("a")), read)
        catalog.put_page_record(PageRecord("a", 2.0))
        assert catalog.file(files[7].key, "a-7.tar.gz") == files[7]
        assert asked == ["a-7.tar.gz"]
    catalog.close()
    again = Catalog(tmp_path / "catalog")
    assert sorted(again.files("a")) == files
    again.close()
