"""Upgrade a catalog of format 9, which had one index, rendered pages and a row for each file."""

from __future__ import annotations

import gzip
import json
import zlib
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.simple.json_codec import decode_project
from dpip.simple.model import Project
from dpip.simple.render import file_keys
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog import triggers
from dpip.store.catalog.file_records import key_prefix
from dpip.store.catalog.page_values import encode_value, project_in

if TYPE_CHECKING:
    import sqlite3

_CHANGED = ("projects", "pages", "files", "metadata", "tombstones", "arrivals")
_COPY = """
INSERT INTO projects
  (index_url, name, absent, confirmed_at, etag, last_modified, serial, status, source)
  SELECT '', name, absent, confirmed_at, etag, last_modified, serial, status, source
  FROM old_projects;
INSERT OR IGNORE INTO pages (index_url, name, revision, value)
  SELECT '', name, abs(random() / 2), from_rendered(json_gzip, (
    SELECT json_group_object(filename, json_array(url, sidecar)) FROM old_files
    WHERE project=name AND listed
  )) FROM old_pages;
INSERT OR IGNORE INTO projects (index_url, name, absent, confirmed_at)
  SELECT '', name, 0, 0 FROM journal;
INSERT OR IGNORE INTO pages (index_url, name, revision, value)
  SELECT '', name, abs(random() / 2), from_journal(entry) FROM journal WHERE true
  ON CONFLICT (name, index_url) DO UPDATE SET value=excluded.value;
REPLACE INTO listings
  SELECT json_extract(file.value, '$[0]'), pages.id, json_extract(file.value, '$[1]')
  FROM pages, json_each(listings_in(pages.value, name)) AS file;
INSERT INTO files
  (index_url, project, filename, key, sha256, size, url, metadata_sha256, sidecar, provenance)
  SELECT '', project, filename, key, sha256, size, url, metadata_sha256, sidecar, provenance
  FROM old_files
  WHERE NOT listed OR metadata_sha256='' OR sha256 IN (SELECT sha256 FROM archives);
INSERT INTO metadata SELECT '', * FROM old_metadata;
INSERT INTO tombstones SELECT '', * FROM old_tombstones;
INSERT INTO arrivals SELECT '', * FROM old_arrivals;
DROP TABLE journal;
DROP TABLE routes;
"""


def from_version_9(connection: sqlite3.Connection, create: str) -> str:
    """Return the SQL of the upgrade. `create` is the SQL that creates missing tables."""
    connection.create_function("from_rendered", 2, _from_rendered)
    connection.create_function("from_journal", 1, _from_journal)
    connection.create_function("listings_in", 2, _listings_in)
    before = [f"DROP TRIGGER {name};" for name in triggers.TRIGGERS] + ["DROP INDEX quarantined;"]
    before += [f"ALTER TABLE {name} RENAME TO old_{name};" for name in _CHANGED]
    return "".join([*before, create, _COPY, *(f"DROP TABLE old_{name};" for name in _CHANGED)])


def _from_rendered(json_gzip: bytes, rows: str) -> bytes | None:
    """Return the value of a rendered page; None if it is damaged, since its index still has it."""
    try:
        project, known = decode_project(gzip.decompress(json_gzip)), json.loads(rows)
    except (OSError, EOFError, zlib.error, UpstreamInvalid):
        return None
    files = []
    for file in project.files:
        url, has_metadata = known.get(file.filename, ("", False))
        metadata = file.core_metadata if has_metadata else None
        files.append(msgspec.structs.replace(file, url=url, core_metadata=metadata))
    return encode_value(replace(project, files=tuple(files)))


def _from_journal(entry: bytes) -> bytes | None:
    try:
        return encode_value(msgspec.msgpack.decode(entry, type=tuple[Any, Project, Any])[1])
    except msgspec.DecodeError:
        return None


def _listings_in(value: bytes, name: str) -> str:
    files = (project_in(value, name) or Project(name)).files
    pairs = zip(file_keys(files), files, strict=True)
    return json.dumps([(key_prefix(key), file.size or 0) for key, file in pairs])
