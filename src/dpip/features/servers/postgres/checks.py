"""Whether a database is whole, and whether a server's copy has the same rows.

The number of the last change shows neither. PostgreSQL's tools restore a dump in many transactions:
the tables, then the rows of one after the other, then the counter of changes, then keys and
triggers. `dpip_changes` is among the first, so the last change is there long before its row.
All functions raise the errors of psycopg or sqlite3.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Any

from dpip.features.servers.postgres.model import incomplete
from dpip.features.servers.postgres.schema import CACHED_TABLES
from dpip.store.state.schema import tables_of
from dpip.store.state.tables import OnServers, on_servers

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.features.servers.postgres.model import Position
    from dpip.store.state.sql import SqlConnection

BATCH = 500
"""Rows in one statement, so that even a large table stays within the time limit of each."""
_BOOKKEEPING = ("dpip_team", "dpip_changes", "dpip_copied_from")
_UNFINISHED = """
SELECT name FROM unnest(?::text[]) AS name WHERE NOT EXISTS (
  SELECT FROM pg_trigger
  WHERE tgrelid=to_regclass(name) AND tgname='note_change' AND tgenabled<>'D'
) UNION ALL SELECT name FROM unnest(?::text[]) AS name WHERE NOT EXISTS (
  SELECT FROM pg_index WHERE indrelid=to_regclass(name) AND indisprimary
) LIMIT 1
"""
_READ_ONLY = """
SELECT name FROM unnest(?::text[]) AS name WHERE EXISTS (
  SELECT FROM unnest(ARRAY['INSERT', 'UPDATE', 'DELETE']) AS privilege
  WHERE NOT has_table_privilege(to_regclass(name), privilege)
)
"""
_LAST_WRITTEN = """
SELECT table_name FROM dpip_changes WHERE table_name=ANY(?) GROUP BY table_name
HAVING max(change_number) > COALESCE(max(change_number) FILTER (WHERE is_deletion), 0) LIMIT 1
"""


def require_complete(database: SqlConnection, position: Position) -> None:
    """Raise DatabaseIncomplete unless a restore of the database, if there was one, has ended."""
    # The database may have yet to be upgraded.
    of_format = tables_of(position.format)
    tables = [name for name in of_format if name in CACHED_TABLES]
    # These have no trigger, but their primary key too is restored after their rows.
    with_key = [*_BOOKKEEPING, *sorted(set(of_format).intersection(on_servers(OnServers.UNCACHED)))]
    # This also locks the tables, so no restore can drop one before the transaction ends.
    has_rows = ", ".join(f"EXISTS (SELECT FROM {table})" for table in tables)
    query = f"SELECT last_value, {has_rows} FROM dpip_changes_change_number_seq"
    counter, *filled = database.execute(query).fetchone()
    if row := database.execute(_UNFINISHED, (tables, with_key)).fetchone():
        raise incomplete(f"the table {row[0]} lacks its trigger or its key")
    # The other two signs are for tools that create the whole schema first, and then copy the rows.
    empty = [table for table, is_filled in zip(tables, filled, strict=True) if not is_filled]
    if row := database.execute(_LAST_WRITTEN, (empty,)).fetchone():
        raise incomplete(f"the table {row[0]} has lost its rows")
    if counter < position.change_number:
        raise incomplete("the sequence dpip_changes_change_number_seq is behind its table")


def read_only_tables(database: SqlConnection) -> list[str]:
    """Return the tables that the user of this connection may not change."""
    rows = database.execute(_READ_ONLY, (["dpip_team", "dpip_changes", *CACHED_TABLES],))
    return [name for (name,) in rows.fetchall()]


def count_rows(database: SqlConnection) -> int:
    """Return how many rows the cached tables have together, in the database or in a copy."""
    counts = " + ".join(f"(SELECT count(*) FROM {table})" for table in CACHED_TABLES)
    return int(database.execute(f"SELECT {counts}").fetchone()[0])


def batches(
    database: SqlConnection, table: str, selected: Iterable[str], after: int = 0
) -> Iterator[list[tuple[Any, ...]]]:
    """Yield some expressions for each row of PostgreSQL that was written after a change."""
    query = f"SELECT change_number, {', '.join(selected)} FROM {table} WHERE change_number>?"
    while rows := database.execute(f"{query} ORDER BY 1 LIMIT {BATCH}", (after,)).fetchall():
        yield [row[1:] for row in rows]
        after = rows[-1][0]


def differing_tables(database: SqlConnection, copy: sqlite3.Connection) -> list[str]:
    """Return the tables in which a copy has other rows than a database at the same position.

    This ends the transaction of `copy` as early as it can, because it keeps out writers.
    """
    selected, digests = {}, {}
    for table in CACHED_TABLES:
        # The feeds and the metadata of uploads are large, so PostgreSQL sends only their hashes.
        selected[table] = [
            f'sha256("{name}")' if kind == "BLOB" else f'"{name}"'
            for _, name, kind, *_ in copy.execute(f"PRAGMA table_info({table})")
        ]
        digests[table] = _digest(map(_with_hashes, copy.execute(f"SELECT * FROM {table}")))
    copy.rollback()
    return [
        table
        for table, digest in digests.items()
        if digest != sum(map(_digest, batches(database, table, selected[table])))
    ]


def _with_hashes(row: Sequence[object]) -> tuple[object, ...]:
    return tuple(hashlib.sha256(each).digest() if isinstance(each, bytes) else each for each in row)


def _digest(rows: Iterable[tuple[object, ...]]) -> int:
    """Return a sum, because the two engines sort rows differently."""
    return sum(int.from_bytes(hashlib.sha256(repr(row).encode()).digest()) for row in rows)
