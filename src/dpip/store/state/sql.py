"""What a change of the state may expect of its database, which is SQLite or PostgreSQL.

Such SQL must mean the same to both. Write `?` for values, name the columns of an INSERT, use
`ON CONFLICT` in place of `REPLACE`, and store and compare flags as the numbers 0 and 1.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol, TypeVar

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence, Sized

T = TypeVar("T")
AT_ONCE = 500
"""A statement costs a round trip to PostgreSQL, but its time and its values are limited."""


class Cursor(Protocol):
    """The result of a statement, as in PEP 249."""

    @property
    def rowcount(self) -> int:
        """The number of changed rows."""

    def fetchone(self) -> Any:
        """Return the next row, or None."""

    def fetchall(self) -> list[Any]:
        """Return the remaining rows."""


class SqlConnection(Protocol):
    """A connection inside a transaction."""

    def execute(self, sql: str, values: Sequence[Any] = (), /) -> Cursor:
        """Run a statement."""

    def executemany(self, sql: str, rows: Iterable[Sequence[Any]], /) -> object:
        """Run a statement for each row."""


def in_parts(items: Sequence[T]) -> Iterator[Sequence[T]]:
    """Yield as many items at a time as one statement should get."""
    return (items[start : start + AT_ONCE] for start in range(0, len(items), AT_ONCE))


def placeholders(values: Sized) -> str:
    """Return a `?` for each value, for `IN (…)` and `VALUES (…)`."""
    return ",".join("?" * len(values))


def insert_into(table: str, columns: Sequence[str]) -> str:
    """Return the statement that inserts a row with these columns."""
    names = ", ".join(f'"{name}"' for name in columns)
    return f"INSERT INTO {table} ({names}) VALUES ({placeholders(columns)})"


def upsert_into(table: str, key: str | Sequence[str], *others: str) -> str:
    """Return the statement that inserts a row, or updates the one that has the same `key`.

    That is one column or several.
    """
    keys = [key] if isinstance(key, str) else list(key)
    return insert_into(table, [*keys, *others]) + on_conflict_update(keys, others)


def on_conflict_update(key: Sequence[str], columns: Sequence[str]) -> str:
    """Return the clause by which an INSERT updates these columns of the row with the same key."""
    updates = ", ".join(f'"{name}"=excluded."{name}"' for name in columns)
    return f" ON CONFLICT ({', '.join(key)}) DO UPDATE SET {updates}"
