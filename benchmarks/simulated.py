"""A synthetic mirror: its catalog as a finished sync leaves it, and an upstream in memory.

Hashes are those of random-looking bytes, as real ones are: rows that belong together lie far
apart in tables that are ordered by hash. To fill such tables at all, rows are staged as they
come and copied over in the order of the table, and indexes are made last.
"""

from __future__ import annotations

import hashlib
import sqlite3
from dataclasses import replace
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.simple.client import Fetched
from dpip.simple.model import File, Project, ProjectEntry
from dpip.simple.page import Validators
from dpip.store.catalog import schema
from dpip.store.catalog.file_records import key_prefix
from dpip.store.catalog.page_values import encode_value

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

FILES = 10
SERIAL = 1_000_000
CHUNK = 20_000
_MADE_LAST = "SELECT type, name, sql FROM sqlite_master WHERE type!='table' AND sql IS NOT NULL"
_STAGED = """
CREATE TABLE staged.listings (prefix, page);
CREATE TABLE staged.archives (sha256, filename);
"""
_COPY = """
INSERT INTO listings SELECT prefix, page, 100000 FROM staged.listings ORDER BY prefix;
INSERT INTO archives
  SELECT sha256, filename, 100000, 'cid', 'upstream', 1 FROM staged.archives ORDER BY sha256;
"""


def name_of(number: int) -> str:
    """Return a project's name."""
    return f"project-{number:07d}"


def sha256_of(number: int, version: int) -> str:
    """Return a file's hash."""
    return hashlib.sha256(b"%d-%d" % (number, version)).hexdigest()


def filename_of(number: int, version: int) -> str:
    """Return a file's name."""
    return f"project_{number:07d}-{version}.0-py3-none-any.whl"


def project_of(number: int, serial: int = SERIAL) -> Project:
    """Return a project's page as upstream has it."""
    name = name_of(number)
    files = tuple(
        File(
            filename_of(number, version),
            f"http://upstream.invalid/{name}/{version}",
            {"sha256": sha256_of(number, version)},
            size=100_000,
            upload_time="2026-01-02T03:04:05Z",
            core_metadata={},
        )
        for version in range(FILES)
    )
    return Project(name, files, last_serial=serial)


def make(home: Path, projects: int) -> None:
    """Fill the catalog of a home."""
    database, _ = schema.open_catalog(home / "cache.db")
    later = database.execute(_MADE_LAST).fetchall()
    for kind, name, _ in later:
        database.execute(f"DROP {kind} {name}")
    database.execute("PRAGMA journal_mode=OFF")
    database.execute("PRAGMA synchronous=OFF")
    database.execute("PRAGMA cache_size=-200000")
    _fill(database, home / "staged", projects)
    database.executescript(";".join([*(definition for *_, definition in later), schema.COUNT]))
    database.close()


def _fill(database: sqlite3.Connection, staged: Path, projects: int) -> None:
    sqlite3.connect(staged).close()
    database.execute("ATTACH ? AS staged", (str(staged),))
    database.execute("PRAGMA staged.journal_mode=OFF")
    database.executescript(_STAGED)
    for start in range(0, projects, CHUNK):
        numbers = range(start, min(start + CHUNK, projects))
        database.execute("BEGIN")
        _put(database, numbers)
        database.execute("COMMIT")
    database.executescript(f"BEGIN; {_COPY} COMMIT;")
    database.execute("DETACH staged")
    staged.unlink()


def _put(database: sqlite3.Connection, numbers: range) -> None:
    database.executemany(
        "INSERT INTO projects (index_url, name, absent, confirmed_at, etag, serial)"
        " VALUES ('',?,0,1,'\"e\"',?)",
        ((name_of(n), SERIAL) for n in numbers),
    )
    database.executemany(
        "INSERT INTO pages VALUES (?,'',?,?,?)",
        ((n + 1, name_of(n), n, encode_value(project_of(n))) for n in numbers),
    )
    database.executemany(
        "INSERT INTO followed VALUES (?,?,1,1,NULL,0,'')", ((name_of(n), SERIAL) for n in numbers)
    )
    files = [(sha256_of(n, v), filename_of(n, v), n, v) for n in numbers for v in range(FILES)]
    database.executemany(
        "INSERT INTO staged.listings VALUES (?,?)",
        ((key_prefix(key), n + 1) for key, _, n, _ in files),
    )
    database.executemany("INSERT INTO staged.archives VALUES (?,?)", (row[:2] for row in files))


class MemoryUpstream:
    """An index whose pages are computed; `changed` numbers have a newer serial and a yank."""

    def __init__(self, projects: int, changed: frozenset[int]) -> None:
        self._projects = projects
        self._changed = changed

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page that changed."""
        del known
        page = project_of(int(name.rpartition("-")[2]), SERIAL + 1)
        files = (structs.replace(page.files[0], yanked="broken"), *page.files[1:])
        return Fetched(replace(page, files=files), Validators('"n"'))

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the root list."""
        for number in range(self._projects):
            yield ProjectEntry(name_of(number), SERIAL + (number in self._changed))
