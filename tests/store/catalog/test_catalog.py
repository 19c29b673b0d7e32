from __future__ import annotations

import hashlib
import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.cache.fakes import busy_writer
from tests.lib.stand_ins import recorded_calls

from dpip.base.errors import DiskFull
from dpip.features.mirror.sync.listed_files import listed_totals
from dpip.simple.codecs.rendering import render
from dpip.simple.model import File, Project
from dpip.simple.page import PageResponse
from dpip.store.catalog import catalog as catalog_module
from dpip.store.catalog import page_values
from dpip.store.catalog.arrivals import FIRST_STORED
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.excerpts import read_excerpts, write_excerpts
from dpip.store.catalog.file_records import OWN_INDEX, to_records
from dpip.store.catalog.page_index import PageIndex
from dpip.store.catalog.page_values import MAX_FILES, StoredContent, encode_value
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.tombstones import Reason
from dpip.store.catalog.writer import NotStorable

OTHER = "https://b.invalid/simple/"


def page_of(name: str, *numbers: int) -> Project:
    files = (
        File(f"{name}-{n}.tar.gz", f"https://a.invalid/{n}", {"sha256": key(n)}) for n in numbers
    )
    return Project(name, tuple(files))


def key(number: int) -> str:
    return hashlib.sha256(b"%d" % number).hexdigest()


def put(catalog: Catalog, project: Project, at: float = 1.0) -> None:
    catalog.put_page(PageRecord(project.name, at), project).result(60)


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    with closing(Catalog(tmp_path / "catalog")) as opened:
        yield opened


def test_changes_have_increasing_sequence_numbers(catalog: Catalog) -> None:
    for name in ("a", "b", "a"):
        put(catalog, Project(name))
    first = catalog.changed_since(0)
    assert [name for _, name in first] == ["b", "a"]
    put(catalog, page_of("b", 1))
    cursor = catalog.changed_since(first[-1][0])[-1][0]
    archive = ArchiveRecord(key(1), "b-1.tar.gz", 1, None, "upstream", 3.0)
    catalog.put_archive(archive).result()
    catalog.put_absence(PageRecord("a", 4.0, absent=True)).result()
    record = catalog.page_record("b")
    assert record is not None
    catalog.confirm_page(record, 5.0).result()
    assert [name for _, name in catalog.changed_since(cursor)] == ["b", "a"]
    assert catalog.changed_since(cursor, limit=1)[0][1] == "b"


def test_new_catalog_has_a_new_epoch(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "one")
    epoch = catalog.epoch
    catalog.close()
    again, other = Catalog(tmp_path / "one"), Catalog(tmp_path / "other")
    assert again.epoch == epoch
    assert other.epoch != epoch
    again.close()
    other.close()


def test_page_that_cannot_be_stored_stays_in_memory_and_does_not_affect_others(
    catalog: Catalog,
) -> None:
    with busy_writer(catalog):
        bad = catalog.put_page(PageRecord("a", 1.0, serial=2**64), page_of("a", 1))
        good = catalog.put_page(PageRecord("b", 1.0), Project("b"))
    good.result(60)
    with pytest.raises(NotStorable):
        bad.result(60)
    assert [name for _, name in catalog.changed_since(0)] == ["b"]
    assert [(f.project, f.filename) for f in catalog.files_with_key(key(1))] == [
        ("a", "a-1.tar.gz")
    ]


def test_large_page_needs_no_row_for_each_file(catalog: Catalog) -> None:
    project = page_of("a", *range(5000))
    put(catalog, project)
    assert catalog.read("SELECT 1 FROM files") == []
    with closing(Catalog(catalog.path)) as other:
        assert other.project("a") == project
        assert other.file(key(7), "a-7.tar.gz") == next(to_records(project, "a-7.tar.gz"))
        assert [file.filename for file in other.files_with_prefix(key(8)[:16])] == ["a-8.tar.gz"]
        assert other.page("a") == render(project)


def test_page_from_another_process_replaces_the_decoded_one(catalog: Catalog) -> None:
    put(catalog, page_of("a", 1))
    before = catalog.revision("a")
    with closing(Catalog(catalog.path)) as other:
        put(other, page_of("a", 2))
    assert catalog.revision("a") != before
    assert [file.key for file in catalog.files("a")] == [key(2)]


def test_file_stays_known_when_its_page_drops_it(catalog: Catalog) -> None:
    put(catalog, page_of("a", 1, 2))
    put(catalog, page_of("a", 2), at=2.0)
    assert catalog.files_named("a", "a-1.tar.gz", listed=True) == []
    assert catalog.file(key(1), "a-1.tar.gz") == next(to_records(page_of("a", 1)))
    assert catalog.removed_hashes([Reason.DELETED], before=3.0) == {key(1)}
    put(catalog.for_index(OTHER), page_of("a", 1))
    assert catalog.removed_hashes([Reason.DELETED], before=3.0) == set()


def test_indexes_share_archives_but_no_pages_or_metadata(catalog: Catalog) -> None:
    other = catalog.for_index(OTHER)
    put(other, page_of("a", 1))
    other.put_archive_metadata(key(1), b"Name: forged").result(60)
    other.put_archive(ArchiveRecord(key(1), "a-1.tar.gz", 1, None, "upstream", 1.0)).result(60)
    assert (
        catalog.page("a"),
        catalog.files_with_key(key(1)),
        catalog.archive_metadata(key(1)),
    ) == (
        None,
        [],
        None,
    )
    assert catalog.changed_since(0) == []
    assert catalog.indexes() == catalog.indexes("a") == [OTHER]
    assert catalog.stored_keys([key(1)]) == {key(1)}


def test_response_is_stored_byte_for_byte_and_gains_the_hash_of_a_download(
    catalog: Catalog,
) -> None:
    body = f"<a href=../../a-1.tar.gz#md5={'0' * 32} data-unknown>a</a>".encode()
    response = PageResponse(f"{OTHER}a/", 200, {"content-type": "text/html"}, body)
    catalog.put_page(PageRecord("a", 1.0), response.decode("a"), None, response).result(60)
    [file] = catalog.files("a")
    assert (file.url, file.sha256, file.other_hashes) == (
        "https://b.invalid/a-1.tar.gz",
        None,
        f"md5={'0' * 32}",
    )
    catalog.put_archive(
        ArchiveRecord(key(1), file.filename, 9, None, "upstream", 1.0), file
    ).result()
    assert [(each.key, each.size) for each in catalog.files("a")] == [(key(1), 9)]
    assert listed_totals(catalog) == (1, 9, 1, 9)
    content = catalog.content("a")
    assert content is not None
    assert content.response == response


def test_the_head_of_a_page_is_known_without_its_body_unless_that_is_damaged() -> None:
    response = PageResponse.of_project("https://index.invalid/simple/", page_of("a", 1))
    value = encode_value(page_of("a", 1), response)
    head = StoredContent(1, value, lambda: None).head
    assert head is not None
    assert (head.body, head.headers, head.own_etag) == (b"", response.headers, response.own_etag)

    damaged = value[:20] + bytes([value[20] ^ 1]) + value[21:]
    assert StoredContent(1, damaged, lambda: None).head is None


def test_damaged_page_is_requested_again(catalog: Catalog) -> None:
    catalog.put_page(PageRecord("a", 1.0, etag="1"), page_of("a", 1)).result(60)
    with closing(sqlite3.connect(catalog.path)) as database, database:
        database.execute("UPDATE pages SET value=substr(value, 1, 40)")
    with closing(Catalog(catalog.path)) as other:
        assert other.page("a") is None
    assert catalog.page_record("a") == PageRecord("a", 0.0)


@pytest.mark.parametrize(
    "hashes",
    [
        {"sha256": key(1)},
        {"sha256": key(1).upper()},
        {"SHA256": key(1)},
        {"sha256": key(2), "SHA256": key(1)},
        {"md5": "0" * 32},
        {},
    ],
)
def test_one_file_is_found_without_decoding_all_others(
    catalog: Catalog, monkeypatch: pytest.MonkeyPatch, hashes: dict[str, str]
) -> None:
    plain = PageResponse.of_project(OTHER, page_of("a", 1, 2))
    body = json.loads(plain.body)
    body["files"][0]["hashes"] = hashes
    response = replace(plain, body=json.dumps(body).encode())
    project = response.decode("a")
    catalog.put_page(PageRecord("a", 1.0), project, response=response).result(60)
    (expected,) = to_records(project, "a-1.tar.gz")

    monkeypatch.setattr(catalog_module, "project_in", lambda *_: pytest.fail("decoded"))
    with closing(Catalog(catalog.path)) as restarted:
        assert restarted.files_named("a", "a-1.tar.gz", listed=True) == [expected]
        assert restarted.files_with_key(expected.key) == [expected]


def test_a_file_is_found_again_without_decoding_its_page(
    catalog: Catalog, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(catalog, page_of("a", 1, 2))
    found = catalog.file(key(1), "a-1.tar.gz")
    assert found is not None
    put(catalog, page_of("large", *range(10, 10 + MAX_FILES)))
    with monkeypatch.context() as patch:
        patch.setattr(catalog_module, "project_in", lambda *_: pytest.fail("decoded"))
        assert catalog.file(key(1), "a-1.tar.gz") == found
    moved = File("a-1.tar.gz", "https://a.invalid/moved", {"sha256": key(1)})
    put(catalog, Project("a", (moved,)))
    assert catalog.file(key(1), "a-1.tar.gz") == found._replace(url=moved.url)


@pytest.mark.parametrize("count", [50, 5000])
def test_a_page_of_an_earlier_process_is_decoded_once_for_all_its_files(
    catalog: Catalog, count: int
) -> None:
    project = page_of("a", *range(1, count + 1))
    response = PageResponse.of_project(OTHER, project)
    catalog.put_page(PageRecord("a", 1.0), project, response=response).result(60)
    with (
        closing(Catalog(catalog.path)) as restarted,
        recorded_calls(PageResponse, "decode") as read,
    ):
        for number, file in enumerate(list(to_records(project))[-40:]):
            assert restarted.files_named("a", file.filename, listed=True) == [file]
            assert restarted.files_with_key(file.key) == [file]
            if number == 1:
                # The decoded page leaves the memory, but its index does not.
                put(restarted, page_of("large", *range(10_000, 10_000 + MAX_FILES)))
    assert [len(json.loads(page.body)["files"]) for page, _ in read] == [1, 1, count]


def test_the_indexes_of_pages_have_a_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    pages = [page_of(f"p{n}", *range(1000 * n, 1000 * n + 500)) for n in range(10)]
    size = PageIndex(pages[0].files).size
    monkeypatch.setattr(page_values, "MAX_INDEX_BYTES", 4 * size)
    kept = page_values.DecodedPages()
    for revision, page in enumerate(pages):
        kept.add_index(page_values.DecodedPage(page, revision))
    assert [revision for revision in range(10) if kept.index(revision)] == [7, 8, 9]


def test_an_excerpt_keeps_the_metadata_of_a_wheel_that_is_not_stored(
    catalog: Catalog, tmp_path: Path
) -> None:
    put(catalog, page_of("a", 1))
    [file] = catalog.files("a")
    catalog.put_sent_metadata(file, b"Name: a").result(60)
    excerpt = read_excerpts(catalog.read, [OWN_INDEX], "a", [file.filename])
    with closing(Catalog(tmp_path / "new.db")) as new:
        new.write(lambda connection: write_excerpts(connection, "a", excerpt)).result(60)
        assert new.metadata(file) == b"Name: a"


def test_files_that_an_excerpt_lacks_have_not_just_arrived(
    catalog: Catalog, tmp_path: Path
) -> None:
    put(catalog, page_of("a", 1, 2))
    excerpt = read_excerpts(catalog.read, [OWN_INDEX], "a", ["a-1.tar.gz"])
    with closing(Catalog(tmp_path / "new.db")) as new:
        new.write(lambda connection: write_excerpts(connection, "a", excerpt)).result(60)
        put(new, page_of("a", 1, 2), at=2.0)
        put(new, page_of("a", 1, 2, 3), at=3.0)
        assert new.arrivals("a").keys() - {FIRST_STORED} == {"a-3.tar.gz"}


def test_a_disk_that_fills_during_a_write_is_reported_as_full(catalog: Catalog) -> None:
    def fill(connection: sqlite3.Connection) -> None:
        connection.execute("PRAGMA max_page_count=1")  # No more than it has.
        connection.execute("INSERT INTO marks VALUES ('large', zeroblob(1000000))")

    with pytest.raises(DiskFull):
        catalog.write(fill).result(60)


def test_damaged_metadata_counts_as_missing_and_is_replaced(catalog: Catalog) -> None:
    catalog.put_archive_metadata(key(1), b"Name: a").result(60)
    catalog.write(lambda db: db.execute("UPDATE metadata SET body = x'789c00'")).result(60)
    assert catalog.archive_metadata(key(1)) is None
    catalog.put_archive_metadata(key(1), b"Name: a").result(60)
    assert catalog.archive_metadata(key(1)) == b"Name: a"
