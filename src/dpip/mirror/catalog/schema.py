"""Tables of the catalog.

All data can be restored: pages from upstream, archives from their directory. See
`mirror/check/rebuild.py`.
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING

from dpip.ipfs.database import DatabaseFormat, columns
from dpip.mirror.catalog import totals
from dpip.mirror.catalog.database import open_database

if TYPE_CHECKING:
    import sqlite3
    from pathlib import Path

VERSION = 10
TABLES = (
    "projects", "pages", "files", "archives", "metadata", "changes",
    "tombstones", "followed", "marks", "provenance", "arrivals", "journal",
)  # fmt: skip

# `html_gzip` is empty since version 7, because HTML is made from the JSON. Without the column, the
# table would have to be written anew.
# Keys of `files` are random. With row IDs, the rows of a page stay together, and are written in
# two thirds of the time. Catalogs that were created before version 9 have none.
_DDL = """
CREATE TABLE IF NOT EXISTS projects (
  name TEXT PRIMARY KEY, absent INTEGER NOT NULL, confirmed_at REAL NOT NULL,
  etag TEXT, last_modified TEXT, serial INTEGER, status TEXT NOT NULL,
  source TEXT NOT NULL DEFAULT 'upstream', renderer INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS pages (
  name TEXT PRIMARY KEY, etag TEXT NOT NULL, serial INTEGER,
  html_gzip BLOB NOT NULL, json_gzip BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS files (
  key TEXT NOT NULL, filename TEXT NOT NULL, project TEXT NOT NULL, sha256 TEXT, size INTEGER,
  url TEXT NOT NULL, metadata_sha256 TEXT, sidecar INTEGER NOT NULL, listed INTEGER NOT NULL,
  provenance TEXT, PRIMARY KEY (key, filename)
);
CREATE INDEX IF NOT EXISTS files_by_project ON files (project);
CREATE TABLE IF NOT EXISTS archives (
  sha256 TEXT PRIMARY KEY, filename TEXT NOT NULL, size INTEGER NOT NULL, cid TEXT,
  origin TEXT NOT NULL, stored_at REAL NOT NULL
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS archives_without_cid ON archives (sha256) WHERE cid IS NULL;
CREATE TABLE IF NOT EXISTS metadata (sha256 TEXT PRIMARY KEY, body BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS provenance (
  key TEXT NOT NULL, filename TEXT NOT NULL, body BLOB NOT NULL, PRIMARY KEY (key, filename)
);
CREATE TABLE IF NOT EXISTS changes (
  seq INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE
);
CREATE TABLE IF NOT EXISTS tombstones (
  project TEXT NOT NULL, filename TEXT NOT NULL, key TEXT NOT NULL, reason TEXT NOT NULL,
  detail TEXT NOT NULL, since REAL NOT NULL, PRIMARY KEY (project, filename)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS quarantined ON tombstones (project) WHERE reason='quarantined';
CREATE TABLE IF NOT EXISTS arrivals (
  project TEXT NOT NULL, filename TEXT NOT NULL, at REAL NOT NULL, PRIMARY KEY (project, filename)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS followed (
  name TEXT PRIMARY KEY, serial INTEGER, checked_at REAL NOT NULL, listed INTEGER NOT NULL,
  due_at REAL, failures INTEGER NOT NULL, problem TEXT NOT NULL
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS followed_due ON followed (due_at) WHERE due_at IS NOT NULL;
CREATE TABLE IF NOT EXISTS journal (name TEXT PRIMARY KEY, entry BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS marks (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
"""


_LATER = {
    ("projects", "source"): "TEXT NOT NULL DEFAULT 'upstream'",
    ("files", "provenance"): "TEXT",
    ("projects", "renderer"): "INTEGER NOT NULL DEFAULT 0",
}
"""Columns that were added after the first version."""


def open_catalog(path: Path) -> tuple[sqlite3.Connection, Path | None]:
    """Open or create the catalog; also return the new path of a damaged one that was replaced."""
    connection, aside = open_database(path, FORMAT, synchronous="NORMAL")
    # Savepoints would otherwise copy all changed pages to a temporary file.
    connection.execute("PRAGMA temp_store=MEMORY")
    totals.enable_triggers(connection)
    return connection, aside


def _upgrade(connection: sqlite3.Connection, version: int) -> str:
    """Return the SQL that upgrades a catalog."""
    made = f"{_DDL} {_added(connection)} {totals.DDL} DROP TABLE IF EXISTS routes;"
    if version == 0:
        made += f"PRAGMA application_id={secrets.randbelow(2**31)};"
    return made


def _added(connection: sqlite3.Connection) -> str:
    """Return SQL that adds missing columns to existing tables."""
    statements = ""
    for (table, column), kind in _LATER.items():
        there = columns(connection, table)
        if there and column not in there:
            statements += f"ALTER TABLE {table} ADD COLUMN {column} {kind};"
    return statements


FORMAT = DatabaseFormat(VERSION, _upgrade, TABLES)
