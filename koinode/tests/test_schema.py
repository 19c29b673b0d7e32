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


@pytest.mark.parametrize(("version", "word"), [(VERSION - 1, "older"), (VERSION + 1, "newer")])
def test_database_of_another_version_is_refused(tmp_path: Path, version: int, word: str) -> None:
    path = tmp_path / "koi.sqlite3"
    with closing(sqlite3.connect(path)) as database:
        database.execute(f"PRAGMA user_version={version}")
    with pytest.raises(UnreadableState, match=word):
        Store(path)
    with closing(sqlite3.connect(path)) as database:
        assert database.execute("SELECT name FROM sqlite_schema").fetchall() == []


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
