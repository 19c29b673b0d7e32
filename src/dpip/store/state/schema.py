"""The tables of `state.db`, and the migrations from each of its formats to the next.

A new database gets the tables of the oldest format and then the SQL of every migration. So a new
home and an upgraded one cannot differ.

To change a table, add a migration under the next number, and never edit one that was released. Then
keep a home and a backup of the new format for the tests: see `tests/contract/make_home.py`. A new
table also needs an entry in `tables.py`.

PostgreSQL runs the same SQL (`features/servers/postgres/`), but not the functions in `then`.
"""

from __future__ import annotations

import re

from dpip.base.system.databases import DatabaseFormat, Migration
from dpip.home import OLDEST_STATE_FORMAT

# PostgreSQL can publish the changes of a table only if it has a primary key, so each needs one.
_OLDEST_TABLES = """
CREATE TABLE uploads (
  filename TEXT PRIMARY KEY, project TEXT NOT NULL, version TEXT NOT NULL,
  sha256 TEXT NOT NULL, size INTEGER NOT NULL, requires_python TEXT, metadata BLOB NOT NULL,
  is_wheel INTEGER NOT NULL, uploaded TEXT NOT NULL, owner TEXT NOT NULL, yanked TEXT,
  attestations TEXT, deleted INTEGER NOT NULL DEFAULT 0,
  is_yanked_by_token INTEGER NOT NULL DEFAULT 0
) WITHOUT ROWID;
CREATE INDEX uploads_by_project ON uploads (project, filename);
CREATE INDEX uploads_by_hash ON uploads (sha256);
CREATE TABLE upload_log (
  filename TEXT NOT NULL, at TEXT NOT NULL, action TEXT NOT NULL, user TEXT NOT NULL,
  reason TEXT NOT NULL, number INTEGER NOT NULL, PRIMARY KEY (filename, number)
);
CREATE TABLE lost_uploads (sha256 TEXT PRIMARY KEY, problem TEXT NOT NULL);

CREATE TABLE tokens (
  id TEXT PRIMARY KEY, name TEXT NOT NULL, digest TEXT NOT NULL UNIQUE, projects TEXT,
  created TEXT NOT NULL, expires TEXT
) WITHOUT ROWID;
CREATE TABLE trust_rules (
  id TEXT PRIMARY KEY, name TEXT NOT NULL, issuer TEXT NOT NULL, client_id TEXT NOT NULL,
  claims TEXT NOT NULL, projects TEXT NOT NULL
);
CREATE TABLE identity_tokens (
  digest TEXT PRIMARY KEY, holder TEXT NOT NULL, expires BIGINT NOT NULL, body TEXT NOT NULL
);

CREATE TABLE routes (pattern TEXT PRIMARY KEY, source TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE rulings (
  topic TEXT NOT NULL, at REAL NOT NULL, body BLOB NOT NULL, PRIMARY KEY (topic, at)
);
CREATE TABLE quarantines (
  source TEXT NOT NULL, project TEXT NOT NULL, body TEXT NOT NULL, PRIMARY KEY (source, project)
);
CREATE TABLE blocked_nodes (node TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE owner_log (
  at DOUBLE PRECISION NOT NULL, step TEXT NOT NULL, subject TEXT NOT NULL, author TEXT NOT NULL,
  detail TEXT NOT NULL, PRIMARY KEY (step, subject, at)
);

CREATE TABLE teams (
  key TEXT PRIMARY KEY, is_joined INTEGER NOT NULL, serial INTEGER NOT NULL,
  confirmed_at REAL NOT NULL, routes TEXT NOT NULL, rules BLOB NOT NULL
);
CREATE TABLE own_rules (digest TEXT NOT NULL, serial INTEGER PRIMARY KEY, body BLOB);
CREATE TABLE known_serials (highest BIGINT PRIMARY KEY, lowest BIGINT NOT NULL);
CREATE TABLE team_recovery (
  id INTEGER PRIMARY KEY, is_waiting INTEGER NOT NULL, backup_created DOUBLE PRECISION,
  resumed_at DOUBLE PRECISION NOT NULL, lost_cooldown DOUBLE PRECISION NOT NULL
);
INSERT INTO team_recovery (id, is_waiting, resumed_at, lost_cooldown) VALUES (1, 0, 0, 0);
CREATE TABLE lost_changes (description TEXT PRIMARY KEY, is_taken_back INTEGER NOT NULL);

CREATE TABLE team_settings (name TEXT PRIMARY KEY, value TEXT NOT NULL);
CREATE TABLE team_files (path TEXT PRIMARY KEY, sha256 TEXT NOT NULL, content BLOB NOT NULL);
CREATE TABLE team_pins (
  cid TEXT NOT NULL, name TEXT NOT NULL, at DOUBLE PRECISION NOT NULL,
  is_withdrawn INTEGER NOT NULL, body BLOB, PRIMARY KEY (cid, name)
);
CREATE TABLE cached_database (
  database_id TEXT PRIMARY KEY, team_id TEXT NOT NULL, created DOUBLE PRECISION NOT NULL,
  format INTEGER NOT NULL, bucket TEXT NOT NULL, change_number BIGINT NOT NULL,
  change_id TEXT NOT NULL, rules_number BIGINT NOT NULL
);

CREATE TABLE prefetches (install TEXT PRIMARY KEY, path TEXT NOT NULL, filenames TEXT NOT NULL);
CREATE TABLE prefetch_trials (install TEXT PRIMARY KEY, result TEXT NOT NULL);
CREATE TABLE kept_pages (project TEXT PRIMARY KEY, excerpts BLOB NOT NULL);
CREATE TABLE findings (
  kind TEXT NOT NULL, name TEXT NOT NULL, sha256 TEXT NOT NULL, detail TEXT NOT NULL,
  fingerprint TEXT NOT NULL, at DOUBLE PRECISION NOT NULL, PRIMARY KEY (kind, name, sha256)
);
CREATE TABLE notes (
  kind TEXT NOT NULL, subject TEXT NOT NULL, at DOUBLE PRECISION NOT NULL, body TEXT NOT NULL,
  PRIMARY KEY (kind, subject)
);
"""

_FORMAT_8 = """
ALTER TABLE trust_rules ADD COLUMN callback_port INTEGER NOT NULL DEFAULT 0;
"""


def tables_of(format_: int) -> tuple[str, ...]:
    """Return the names of the tables that a format has."""
    script = "".join(sql for number, sql in SQL_BY_FORMAT.items() if number <= format_)
    # A migration may make a table anew.
    return tuple(dict.fromkeys(re.findall(r"CREATE TABLE (\w+)", script)))


MIGRATIONS = {
    8: Migration(_FORMAT_8),
}
"""By the format that each leads to."""

SQL_BY_FORMAT = {OLDEST_STATE_FORMAT: _OLDEST_TABLES}
SQL_BY_FORMAT |= {number: each.sql for number, each in MIGRATIONS.items()}
_SCHEMA = "".join(SQL_BY_FORMAT.values())
FORMAT = DatabaseFormat(
    version=max(MIGRATIONS),
    schema=lambda: _SCHEMA,
    tables=tables_of(max(MIGRATIONS)),
    journal_mode="DELETE",
    # With FULL, SQLite does not sync the deletion of its rollback journal, and a power cut undoes
    # the last commit.
    synchronous="EXTRA",
    migrations=MIGRATIONS,
    keeps_copy=True,
)
