"""The version of the database, and the numbers of changes."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from typing import TYPE_CHECKING

import pytest

from koinode import RID, Bundle, Cache
from koinode.errors import UnreadableState
from koinode.schema import VERSION
from koinode.store import Store

if TYPE_CHECKING:
    from pathlib import Path


def note(number: int) -> Bundle:
    return Bundle.generate(RID.from_string(f"orn:test.note:{number}"), {"n": number})


@pytest.mark.parametrize(("version", "word"), [(3, "older"), (VERSION + 1, "newer")])
def test_database_of_another_version_is_refused(tmp_path: Path, version: int, word: str) -> None:
    path = tmp_path / "koi.sqlite3"
    with closing(sqlite3.connect(path)) as database:
        database.execute(f"PRAGMA user_version={version}")
    with pytest.raises(UnreadableState, match=word):
        Store(path)
    with closing(sqlite3.connect(path)) as database:
        assert database.execute("SELECT name FROM sqlite_schema").fetchall() == []


def test_version_4_is_upgraded_and_keeps_its_objects(tmp_path: Path) -> None:
    cache = Cache(tmp_path)
    stored = cache.write(note(1))
    layout = "SELECT name, sql FROM sqlite_schema ORDER BY name"
    tables = cache.store.rows(layout)
    cache.store.close()
    with closing(sqlite3.connect(tmp_path / "koi.sqlite3")) as database:
        database.executescript(
            "DROP INDEX change_of_type; DROP TABLE unlisted; DROP TABLE cursor;"
            "CREATE TABLE cursor (node TEXT PRIMARY KEY, types TEXT, cursor TEXT);"
            "PRAGMA user_version=4"
        )
    cache = Cache(tmp_path)
    assert cache.read(stored.rid) == stored
    assert cache.store.rows(layout) == tables


def test_change_numbers_are_not_reused() -> None:
    cache = Cache(store=Store(":memory:"))
    seen = []
    for turn in range(6):
        if turn % 3 == 2:
            cache.delete(note(turn - 1).rid)
        else:
            cache.write(note(turn))
        last = cache.store.row("SELECT seq FROM journal ORDER BY seq DESC LIMIT 1")
        seen.append(last[0])
    assert seen == sorted(set(seen))
