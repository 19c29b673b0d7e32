"""New rows are found, or the caller is told that they are unknown."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from dpip.base.system.added_rows import Row, added_rows


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("", []),
        ("INSERT INTO t VALUES ('c')", [(3, "c")]),
        ("DELETE FROM t WHERE name='a'", []),
        ("DELETE FROM t WHERE name='b'; INSERT INTO t VALUES ('c')", None),
        ("DELETE FROM t", None),
        ("INSERT INTO t VALUES ('c'), ('d'), ('e')", None),
    ],
)
def test_no_row_is_missed(
    monkeypatch: pytest.MonkeyPatch, change: str, expected: list[Row] | None
) -> None:
    monkeypatch.setattr("dpip.base.system.added_rows.MAX_ROWS", 3)
    with closing(sqlite3.connect(":memory:")) as database:

        def read(query: str, *values: object) -> list[Row]:
            return database.execute(query, values).fetchall()

        database.execute("CREATE TABLE t (name)")
        assert added_rows(read, "t", "name", None) == (None, ())
        database.execute("INSERT INTO t VALUES ('a'), ('b')")
        first = added_rows(read, "t", "name", ())
        assert first.rows == [(1, "a"), (2, "b")]
        database.executescript(change)
        second = added_rows(read, "t", "name", first.last)
        assert second.rows == expected
        assert added_rows(read, "t", "name", second.last).rows == []
