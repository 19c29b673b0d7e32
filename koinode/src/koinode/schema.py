"""Database schema of a node.

Each change of the cache has an increasing number; `sqlite_sequence` contains the last one of
`bundle`. A bundle is stored under the number of its last change, so this table is also the
journal of existing objects. Deleted objects are in `gone`, under the number of their deletion.
"""

from __future__ import annotations

from typing import Final

VERSION = 5
IMPORTED = "?"
"""The source of an object from the files of the original package, until a node changes it."""

_BUNDLE = """
CREATE TABLE bundle (
  id INTEGER PRIMARY KEY AUTOINCREMENT, -- number of the last change
  rid TEXT NOT NULL UNIQUE,
  type TEXT NOT NULL,
  source TEXT,            -- who introduced it; NULL: this node; '': a peer without a key
  verified INTEGER NOT NULL,
  manifest BLOB NOT NULL, -- JSON
  contents BLOB NOT NULL, -- JSON
  at INTEGER NOT NULL     -- time of the last change, seconds since 1970, for people
);
CREATE INDEX bundle_of_type ON bundle (type, rid);
CREATE TABLE gone (
  seq INTEGER PRIMARY KEY,
  rid TEXT NOT NULL UNIQUE, -- held again perhaps: then `bundle` counts
  at INTEGER NOT NULL,
  forgotten TEXT NOT NULL -- time of the manifest that was held last
);
CREATE VIEW journal (seq, rid, at, forgotten) AS
  SELECT id, rid, at, NULL FROM bundle
  UNION ALL
  SELECT seq, rid, at, forgotten FROM gone
  WHERE NOT EXISTS (SELECT 1 FROM bundle WHERE bundle.rid=gone.rid);
"""
_NUMBERED = """
INSERT INTO sqlite_sequence VALUES ('bundle', 0);
CREATE TRIGGER bundle_gone AFTER DELETE ON bundle BEGIN
  UPDATE sqlite_sequence SET seq=seq+1 WHERE name='bundle';
  INSERT INTO gone SELECT seq, OLD.rid, strftime('%s', 'now'),
    json_extract(CAST(OLD.manifest AS TEXT), '$.timestamp')
    FROM sqlite_sequence WHERE name='bundle'
  ON CONFLICT (rid) DO UPDATE SET seq=excluded.seq, at=excluded.at, forgotten=excluded.forgotten;
END;
"""
_READERS = """
CREATE TABLE era (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  name TEXT NOT NULL,
  first INTEGER NOT NULL  -- the number that its first change has
);
"""
_JOURNALS_BY_TYPE = """
CREATE INDEX change_of_type ON bundle (type); -- in the order of `id`, as every index is
CREATE TABLE cursor (     -- how far this node has read the journal of another
  node TEXT NOT NULL,
  type TEXT NOT NULL,
  cursor TEXT NOT NULL,
  PRIMARY KEY (node, type)
) WITHOUT ROWID;
CREATE TABLE unlisted (   -- objects of a node that its journal has not listed yet
  node TEXT NOT NULL,
  type TEXT NOT NULL,
  rid TEXT NOT NULL,
  timestamp TEXT NOT NULL,  -- of the version that was cached when the read began
  PRIMARY KEY (node, type, rid)
) WITHOUT ROWID;
"""
_QUEUES = """
CREATE TABLE tombstone (
  rid TEXT NOT NULL,
  sender TEXT NOT NULL,   -- '*': for everybody; else only what this node sends is stopped
  stamp TEXT NOT NULL,    -- manifests up to this time stay forgotten
  PRIMARY KEY (rid, sender)
) WITHOUT ROWID;
CREATE TABLE inbox (
  id INTEGER PRIMARY KEY AUTOINCREMENT,  -- negative for the events of strangers
  knowledge BLOB NOT NULL
);
CREATE TABLE outbox (
  target TEXT NOT NULL,
  seq INTEGER NOT NULL,
  event BLOB NOT NULL,    -- JSON, signed form
  PRIMARY KEY (target, seq)
) WITHOUT ROWID;
CREATE TABLE lane (
  target TEXT PRIMARY KEY,
  last INTEGER NOT NULL,            -- sequence number of the newest event ever queued
  handed INTEGER NOT NULL DEFAULT 0,-- up to here a batch is on its way, unconfirmed
  token TEXT NOT NULL DEFAULT '',   -- signature of that batch, to send the same bytes again
  failing INTEGER NOT NULL DEFAULT 0-- since when the target cannot be reached, seconds since 1970
) WITHOUT ROWID;
CREATE TABLE seen (token BLOB PRIMARY KEY, at INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE mark (source TEXT PRIMARY KEY, seq INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
"""

TABLES: Final = f"{_BUNDLE} {_NUMBERED} {_READERS} {_JOURNALS_BY_TYPE} {_QUEUES}"
"""The statements that set up an empty database."""

UPGRADES: Final = {0: TABLES, 4: f"DROP TABLE cursor; {_JOURNALS_BY_TYPE}"}
"""The statements that bring a database to `VERSION`, by its present version; 0 is an empty one."""

SOURCE_TABLE: Final = """
CREATE TABLE IF NOT EXISTS source (rid TEXT PRIMARY KEY, node TEXT) WITHOUT ROWID
"""
"""Replaces `bundle.source` for a node whose objects are in another database."""
