"""Tables of the catalog.

All data can be restored: pages from upstream or `store/kept_pages.py`, and archives from their
directory (`store/checks/rebuild.py`). Nothing may be kept only here if its loss would allow
anything.
"""

from __future__ import annotations

import secrets
import sqlite3
from typing import TYPE_CHECKING

from dpip.base.system.databases import DatabaseFormat, Migration
from dpip.store.catalog.tombstones import CIRCUMSTANCE_OF_DETAIL
from dpip.store.sqlite import from_sqlite, open_database

if TYPE_CHECKING:
    from pathlib import Path

TABLES = (
    "projects", "pages", "listings", "files", "archives", "metadata", "changes",
    "tombstones", "followed", "marks", "provenance", "arrivals",
)  # fmt: skip
IS_NEW = "archives not recorded"
"""A mark that a new catalog has until a node has recorded the archives that are on disk."""
NEW_ARCHIVE = "new archive "
"""With a SHA-256, the mark of an archive that maintenance has not seen: see `new_archives.py`."""

_DDL = """
CREATE TABLE IF NOT EXISTS projects (
  index_url TEXT NOT NULL, name TEXT NOT NULL, absent INTEGER NOT NULL, confirmed_at REAL NOT NULL,
  etag TEXT, last_modified TEXT, serial INTEGER, status TEXT NOT NULL DEFAULT 'active',
  source TEXT NOT NULL DEFAULT 'upstream', origin TEXT NOT NULL DEFAULT '',
  http_status INTEGER NOT NULL DEFAULT 404, location TEXT NOT NULL DEFAULT '',
  sender TEXT NOT NULL DEFAULT '', PRIMARY KEY (index_url, name)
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
  sender TEXT NOT NULL DEFAULT '', UNIQUE (index_url, project, filename, key)
);
CREATE INDEX IF NOT EXISTS files_by_key ON files (key, index_url);
CREATE INDEX IF NOT EXISTS files_by_hash ON files (sha256, index_url) WHERE key!=sha256;
CREATE INDEX IF NOT EXISTS projects_by_sender ON projects (sender) WHERE sender!='';
CREATE INDEX IF NOT EXISTS files_by_sender ON files (sender) WHERE sender!='';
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
_TOMBSTONES = """
CREATE TABLE IF NOT EXISTS tombstones (
  index_url TEXT NOT NULL, project TEXT NOT NULL, filename TEXT NOT NULL, key TEXT NOT NULL,
  reason TEXT NOT NULL, detail TEXT NOT NULL, since REAL NOT NULL,
  circumstance TEXT NOT NULL DEFAULT '', PRIMARY KEY (index_url, project, filename, key)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS quarantined ON tombstones (project) WHERE reason='quarantined';
"""
COUNT = """
REPLACE INTO totals SELECT 'pages', count(*) FROM pages;
REPLACE INTO totals SELECT 'archives', count(*) FROM archives;
REPLACE INTO totals SELECT 'archive_bytes', coalesce(sum(size), 0) FROM archives;
"""
# The table of totals, and the triggers that keep it up to date. `Catalog.totals` reads it.
_TOTALS = f"""
CREATE TABLE IF NOT EXISTS totals (key TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
{COUNT}
CREATE TRIGGER IF NOT EXISTS page_came AFTER INSERT ON pages BEGIN
  UPDATE totals SET value=value+1 WHERE key='pages';
END;
CREATE TRIGGER IF NOT EXISTS page_went AFTER DELETE ON pages BEGIN
  UPDATE totals SET value=value-1 WHERE key='pages';
END;
CREATE TRIGGER IF NOT EXISTS archive_came AFTER INSERT ON archives BEGIN
  UPDATE totals SET value=value+1 WHERE key='archives';
  UPDATE totals SET value=value+new.size WHERE key='archive_bytes';
END;
CREATE TRIGGER IF NOT EXISTS archive_went AFTER DELETE ON archives BEGIN
  UPDATE totals SET value=value-1 WHERE key='archives';
  UPDATE totals SET value=value-old.size WHERE key='archive_bytes';
END;
"""
# Made by each connection that writes, so it is no part of the file's format.
_MARK_NEW_ARCHIVES = f"""
CREATE TEMP TRIGGER archive_is_new AFTER INSERT ON main.archives BEGIN
  INSERT INTO marks VALUES ('{NEW_ARCHIVE}' || new.sha256, '') ON CONFLICT DO NOTHING;
END;
"""
METADATA_TABLES = ("metadata", "provenance")
_METADATA_TOTAL = (
    """REPLACE INTO totals SELECT 'metadata_bytes', coalesce(sum(size), 0) FROM (
      SELECT length(body) AS size FROM metadata UNION ALL SELECT length(body) FROM provenance);""",
    *(
        f"CREATE TRIGGER IF NOT EXISTS {table}_{name} AFTER {event} ON {table} BEGIN"
        f" UPDATE totals SET value=value{change} WHERE key='metadata_bytes'; END;"
        for table in METADATA_TABLES
        for name, event, change in (
            ("came", "INSERT", "+length(new.body)"),
            ("went", "DELETE", "-length(old.body)"),
        )
    ),
)
# Each table of a damaged catalog is rescued as far as it is readable. Only its record says whether
# a page is public, so neither counts without the other. All pages are sent again.
_AFTER_RESCUE = """
DELETE FROM pages WHERE (index_url, name) NOT IN (SELECT index_url, name FROM projects);
DELETE FROM projects
  WHERE NOT absent AND (index_url, name) NOT IN (SELECT index_url, name FROM pages);
DELETE FROM listings WHERE page NOT IN (SELECT id FROM pages);
UPDATE projects SET confirmed_at=0, etag=NULL, last_modified=NULL;
"""


def open_catalog(path: Path) -> tuple[sqlite3.Connection, Path | None]:
    """Open or create the catalog; also return the new path of a damaged one that was replaced."""
    connection, aside = open_database(path, FORMAT)
    # Savepoints would otherwise copy all changed pages to a temporary file.
    connection.execute("PRAGMA temp_store=MEMORY")
    # Otherwise REPLACE would not fire the triggers for deletions.
    connection.execute("PRAGMA recursive_triggers=ON")
    try:
        connection.execute(_MARK_NEW_ARCHIVES)
        if aside is not None:
            connection.executescript(_AFTER_RESCUE)
    except sqlite3.Error as error:
        connection.close()
        raise from_sqlite(error, path) from None
    return connection, aside


def _schema() -> str:
    """Return the SQL that creates a catalog, with a random number that tells it from others."""
    return (
        f"{_DDL} {_TOMBSTONES} {_TOTALS} {' '.join(_METADATA_TOTAL)}"
        f" INSERT INTO marks VALUES ('{IS_NEW}', '');"
        f" PRAGMA application_id={secrets.randbelow(2**31)};"
    )


def _read_circumstances(connection: sqlite3.Connection) -> None:
    connection.executemany(
        "UPDATE tombstones SET detail='', circumstance=?"
        " WHERE detail=? AND reason IN ('deleted', 'replaced')",
        [(circumstance, detail) for detail, circumstance in CIRCUMSTANCE_OF_DETAIL.items()],
    )


_TO_12 = f"""
DROP INDEX quarantined;
ALTER TABLE tombstones RENAME TO tombstones_by_name;
{_TOMBSTONES}
INSERT INTO tombstones SELECT *, '' FROM tombstones_by_name;
DROP TABLE tombstones_by_name;
{" ".join(_METADATA_TOTAL)}
"""
"""Format 11 had one tombstone for each file name, and may lack the size of the metadata."""
FORMAT = DatabaseFormat(
    12,
    _schema,
    TABLES,
    synchronous="NORMAL",
    migrations={12: Migration(_TO_12, then=(_read_circumstances,))},
    can_shrink=True,
)
