"""Recovery and refusal of catalogs."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from dpip.errors import DpipError, HomeTooOld
from dpip.home import CATALOG_FORMAT
from dpip.peers.news.database import PeerDatabase
from dpip.simple.model import Project
from dpip.store.catalog.catalog import ArchiveRecord, Catalog, PageRecord
from dpip.store.catalog.totals import totals
from dpip.store.sqlite import DatabaseTooNew


@pytest.mark.parametrize(
    ("version", "error"), [(CATALOG_FORMAT + 1, DatabaseTooNew), (CATALOG_FORMAT - 1, HomeTooOld)]
)
def test_a_catalog_of_another_format_is_refused_unchanged(
    tmp_path: Path, version: int, error: type[DpipError]
) -> None:
    Catalog(path := tmp_path / "catalog").close()
    with closing(sqlite3.connect(path)) as database:
        database.execute(f"PRAGMA user_version={version}")
    before = path.read_bytes()
    with pytest.raises(error, match=f"catalog has format {version},"):
        Catalog(path)
    assert path.read_bytes() == before


def test_totals_are_updated(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "catalog")
    for name in ("a", "b", "a"):
        catalog.put_page(PageRecord(name, 1.0), Project(name)).result()
    for sha256, size in (("1", 10), ("2", 5), ("1", 10)):
        record = ArchiveRecord(sha256 * 64, "f.whl", size, None, "upstream", 1.0)
        catalog.put_archive(record).result()
    assert totals(catalog) == {"pages": 2, "archives": 2, "archive_bytes": 15}
    catalog.put_page_record(PageRecord("a", 2.0, absent=True)).result()
    catalog.drop_archive("1" * 64).result()
    assert totals(catalog) == {"pages": 1, "archives": 1, "archive_bytes": 5}
    catalog.close()


@pytest.mark.parametrize("opener", [Catalog, PeerDatabase])
def test_the_replacement_of_a_damaged_database_is_logged(
    opener: type[Catalog | PeerDatabase], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (path := tmp_path / "some.db").write_bytes(b"rubbish" * 1000)
    opener(path).close()
    assert caplog.messages == [f"{path} was damaged; it is now {tmp_path / 'some.damaged-1.db'}"]
