"""Tables of the catalog.

All data can be restored: pages from upstream, archives from their directory. See
`store/rebuild.py`.
"""

from __future__ import annotations

import secrets
import sqlite3
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.ipfs.database import DatabaseFormat
from dpip.store.catalog import triggers, upgrade
from dpip.store.sqlite import open_database

if TYPE_CHECKING:
    from pathlib import Path

VERSION = 10
OLDEST_VERSION = 9
"""The oldest format that can be upgraded."""
TABLES = (
    "projects", "pages", "listings", "files", "archives", "metadata", "changes",
    "tombstones", "followed", "marks", "provenance", "arrivals",
)  # fmt: skip

_DDL = """
CREATE TABLE IF NOT EXISTS projects (
  index_url TEXT NOT NULL, name TEXT NOT NULL, absent INTEGER NOT NULL, confirmed_at REAL NOT NULL,
  etag TEXT, last_modified TEXT, serial INTEGER, status TEXT NOT NULL DEFAULT 'active',
  source TEXT NOT NULL DEFAULT 'upstream', origin TEXT NOT NULL DEFAULT '',
  http_status INTEGER NOT NULL DEFAULT 404, location TEXT NOT NULL DEFAULT '',
  PRIMARY KEY (index_url, name)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS pages (
  id INTEGER PRIMARY KEY, index_url TEXT NOT NULL, name TEXT NOT NULL, revision INTEGER NOT NULL,
  value BLOB NOT NULL, UNIQUE (name, index_url)
);
CREATE TABLE IF NOT EXISTS listings (
  prefix INTEGER NOT NULL, page INTEGER NOT NULL, size INTEGER NOT NULL, PRIMARY KEY (prefix, page)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS files (
  index_url TEXT NOT NULL, project TEXT NOT NULL, filename TEXT NOT NULL, key TEXT NOT NULL,
  sha256 TEXT, size INTEGER, url TEXT NOT NULL, metadata_sha256 TEXT, sidecar INTEGER NOT NULL,
  provenance TEXT, other_hashes TEXT NOT NULL DEFAULT '', downloaded_from TEXT,
  UNIQUE (index_url, project, filename, key)
);
CREATE INDEX IF NOT EXISTS files_by_key ON files (key, index_url);
CREATE INDEX IF NOT EXISTS files_by_hash ON files (sha256, index_url) WHERE key!=sha256;
CREATE TABLE IF NOT EXISTS archives (
  sha256 TEXT PRIMARY KEY, filename TEXT NOT NULL, size INTEGER NOT NULL, cid TEXT,
  origin TEXT NOT NULL, stored_at REAL NOT NULL
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS archives_without_cid ON archives (sha256) WHERE cid IS NULL;
CREATE TABLE IF NOT EXISTS metadata (
  index_url TEXT NOT NULL, key TEXT NOT NULL, body BLOB NOT NULL, PRIMARY KEY (index_url, key)
);
CREATE TABLE IF NOT EXISTS provenance (
  key TEXT NOT NULL, filename TEXT NOT NULL, body BLOB NOT NULL, PRIMARY KEY (key, filename)
);
CREATE TABLE IF NOT EXISTS changes (
  seq INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE
);
CREATE TABLE IF NOT EXISTS tombstones (
  index_url TEXT NOT NULL, project TEXT NOT NULL, filename TEXT NOT NULL, key TEXT NOT NULL,
  reason TEXT NOT NULL, detail TEXT NOT NULL, since REAL NOT NULL,
  PRIMARY KEY (index_url, project, filename)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS quarantined ON tombstones (project) WHERE reason='quarantined';
CREATE TABLE IF NOT EXISTS arrivals (
  index_url TEXT NOT NULL, project TEXT NOT NULL, filename TEXT NOT NULL, at REAL NOT NULL,
  PRIMARY KEY (index_url, project, filename)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS followed (
  name TEXT PRIMARY KEY, serial INTEGER, checked_at REAL NOT NULL, listed INTEGER NOT NULL,
  due_at REAL, failures INTEGER NOT NULL, problem TEXT NOT NULL
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS followed_due ON followed (due_at) WHERE due_at IS NOT NULL;
CREATE TABLE IF NOT EXISTS marks (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
"""


class CatalogTooOld(DpipError):
    """The catalog was written by a version of dpip that is too old to upgrade from."""

    slug = "catalog-too-old"
    exit_code = 3
    default_hint = (
        "move the file out of the home; stored packages stay, but routes may be lost, so check"
        " `dpip rules route list` before you install"
    )


def check_format(path: Path) -> None:
    """Raise CatalogTooOld, without changing the file, if a catalog cannot be upgraded."""
    if not path.exists():
        return
    # Other errors are reported, or repaired, when the catalog is opened.
    with suppress(sqlite3.Error), closing(sqlite3.connect(path)) as connection:
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        if 0 < version < OLDEST_VERSION:
            raise CatalogTooOld(
                f"{path} has format {version}, but this release reads formats from"
                f" {OLDEST_VERSION} on only"
            )


def open_catalog(path: Path) -> tuple[sqlite3.Connection, Path | None]:
    """Open or create the catalog; also return the new path of a damaged one that was replaced."""
    check_format(path)
    connection, aside = open_database(path, FORMAT, synchronous="NORMAL")
    # Savepoints would otherwise copy all changed pages to a temporary file.
    connection.execute("PRAGMA temp_store=MEMORY")
    triggers.enable_triggers(connection)
    return connection, aside


def _upgrade(connection: sqlite3.Connection, version: int) -> str:
    """Return the SQL that creates a catalog, or upgrades one of the last format."""
    made = f"{_DDL} {triggers.DDL}"
    if version:
        return upgrade.from_version_9(connection, made)
    return f"{made} PRAGMA application_id={secrets.randbelow(2**31)};"


FORMAT = DatabaseFormat(VERSION, _upgrade, TABLES)
