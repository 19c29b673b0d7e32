"""Recovery and refusal of catalogs."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.lib.nodes import dpip, dpip_process

from dpip.base.errors import DpipError, HomeTooOld
from dpip.features.peers.events.database import PeerDatabase
from dpip.home import OLDEST_CATALOG_FORMAT
from dpip.simple.model import Project
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.schema import FORMAT
from dpip.store.catalog.tombstones import Circumstance
from dpip.store.sqlite import DatabaseTooNew


@pytest.mark.parametrize(
    ("version", "error"),
    [(FORMAT.version + 1, DatabaseTooNew), (OLDEST_CATALOG_FORMAT - 1, HomeTooOld)],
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


def test_the_sentences_in_a_catalog_of_format_11_keep_their_meaning(tmp_path: Path) -> None:
    former_source = "it came from a former source of the project"
    rows = [
        ("deleted", ""),
        ("deleted", former_source),
        ("replaced", "another index has listed it"),
        ("deleted", "it is known from a lock file, and no stored page has listed it"),
        ("yanked", former_source),  # An index may give any reason for a yank.
    ]
    Catalog(path := tmp_path / "catalog").close()
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.executescript("""
            DROP TABLE tombstones;
            CREATE TABLE tombstones (index_url, project, filename, key, reason, detail, since);
            CREATE INDEX quarantined ON tombstones (project);
            DELETE FROM totals WHERE key='metadata_bytes';
            PRAGMA user_version=11;
        """)
        for number, row in enumerate(rows):
            statement = "INSERT INTO tombstones VALUES ('', 'lamp', ?, 'key', ?, ?, 1)"
            database.execute(statement, (str(number), *row))
    with closing(Catalog(path)) as catalog:
        circumstances = [each.circumstance for each in catalog.tombstones("lamp")]
        assert circumstances == [*Circumstance, Circumstance.NONE]
        assert catalog.totals()["metadata_bytes"] == 0


def test_totals_are_updated(tmp_path: Path) -> None:
    catalog = Catalog(tmp_path / "catalog")
    for name in ("a", "b", "a"):
        catalog.put_page(PageRecord(name, 1.0), Project(name)).result()
    for sha256, size in (("1", 10), ("2", 5), ("1", 10)):
        record = ArchiveRecord(sha256 * 64, "f.whl", size, None, "upstream", 1.0)
        catalog.put_archive(record).result()
    assert catalog.totals() == {"pages": 2, "archives": 2, "archive_bytes": 15, "metadata_bytes": 0}
    catalog.put_absence(PageRecord("a", 2.0, absent=True)).result()
    catalog.drop_archive("1" * 64).result()
    assert catalog.totals() == {"pages": 1, "archives": 1, "archive_bytes": 5, "metadata_bytes": 0}
    catalog.close()


@pytest.mark.parametrize("opener", [Catalog, PeerDatabase])
def test_the_replacement_of_a_damaged_database_is_logged(
    opener: type[Catalog | PeerDatabase], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (path := tmp_path / "some.db").write_bytes(b"rubbish" * 1000)
    opener(path).close()
    assert caplog.messages == [f"{path} was damaged; it is now {tmp_path / 'some.damaged-1.db'}"]


@pytest.mark.parametrize("command", ["doctor", "store gc", "block lamp --why steals"])
def test_an_old_sqlite_is_refused_in_one_sentence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    monkeypatch.setattr(sqlite3, "sqlite_version", "3.26.0")
    done = dpip(*command.split(), "--home", str(tmp_path / "home"))
    (line,) = done.stderr.splitlines()
    assert "needs SQLite 3.34 or later, but its Python has 3.26.0; install dpip with" in line
    assert done.returncode == 3
    assert not (tmp_path / "home").exists()


@pytest.mark.process
def test_a_python_without_sqlite_is_refused_likewise(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("import sys; sys.modules['_sqlite3'] = None")
    for command in (["doctor"], ["node", "start"]):
        said = dpip_process(*command, PYTHONPATH=str(tmp_path)).stderr
        assert "its Python was built without it; install dpip with" in said
        assert "Traceback" not in said
