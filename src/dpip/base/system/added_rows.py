"""Finds the rows that any process has added to a table of SQLite, without reading the others."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

Row = tuple[Any, ...]
MAX_ROWS = 10_000


class AddedRows(NamedTuple):
    """Each row starts with its number."""

    rows: list[Row] | None
    """None if they are unknown or too many: the caller then takes the whole table as new."""
    last: Row
    """For the next call. Empty if the table is."""


def added_rows(
    read: Callable[..., list[Row]], table: str, columns: str, last: Row | None
) -> AddedRows:
    """Return the rows after `last`, which is None at first. Updates and deletions are not found.

    Without AUTOINCREMENT, `columns` must tell a row from any that gets its number later.
    """
    query = f"SELECT rowid, {columns} FROM {table}"
    if last is not None:
        start = last[0] if last else 0
        rows = read(f"{query} WHERE rowid>=? ORDER BY rowid LIMIT {MAX_ROWS}", start)
        # Numbers are used again once the last row is deleted, or the database is made anew.
        if len(rows) < MAX_ROWS and (not last or rows[:1] == [last]):
            return AddedRows(rows[1:] if last else rows, rows[-1] if rows else ())
    return AddedRows(None, next(iter(read(f"{query} ORDER BY rowid DESC LIMIT 1")), ()))
