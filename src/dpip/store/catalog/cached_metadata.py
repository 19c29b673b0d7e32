"""The size of the metadata and the provenance in the catalog, and how to make it smaller.

Any client can have the node store the metadata of any public file, without the file itself. So
these rows count towards the size limit of the store, and the oldest can be removed: their index
sends them again. Pages are not removed, because they also record deletions and quarantines.
"""

from __future__ import annotations

import sqlite3
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.system.databases import open_existing
from dpip.store.catalog import metadata_keys, schema
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.sqlite import handle_sqlite_error

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from dpip.store.catalog.catalog import Catalog

ROWS_AT_ONCE = 500
"""Rows that are deleted in one transaction, so that the node's own writes need not wait long."""


class MetadataRow(NamedTuple):
    """A metadata file or a provenance object. `size` is in bytes, as it is stored."""

    table: str
    rowid: int
    key: str
    size: int


def rows_beyond(
    catalog: Catalog, limit: float, kept_files: Container[str], *, only_extra: bool
) -> list[MetadataRow]:
    """Return the oldest rows, without which the rest has at most `limit` bytes.

    The rows of `kept_files`, which are file keys, are neither returned nor counted. With
    `only_extra`, that also holds for all rows but the metadata of extra indexes.
    """
    beyond, size = [], 0
    # Metadata first, because an install needs it, and provenance is only asked for.
    for table in ("metadata",) if only_extra else schema.METADATA_TABLES:
        where = f"WHERE index_url!='{OWN_INDEX}'" if only_extra else ""
        query = f"SELECT rowid, key, length(body) FROM {table} {where} ORDER BY rowid DESC"
        for row in (MetadataRow(table, *values) for values in catalog.read(query)):
            if metadata_keys.file_key_in(row.key) not in kept_files:
                size += row.size
                if size > limit:
                    beyond.append(row)
    return beyond


def delete(catalog: Catalog, rows: list[MetadataRow]) -> None:
    """Delete rows. Raises the errors of the catalog."""
    for start in range(0, len(rows), ROWS_AT_ONCE):
        catalog.write(partial(_delete_rows, rows[start : start + ROWS_AT_ONCE])).result()


def shrink(catalog: Catalog) -> None:
    """Give the space of deleted rows and of the write-ahead log back to the disk."""
    try:
        # Not by the catalog's writer: a checkpoint cannot run inside its transactions. The file of
        # an older catalog does not shrink, but SQLite reuses its space.
        with open_existing(catalog.path) as connection:
            connection.executescript("PRAGMA incremental_vacuum; PRAGMA wal_checkpoint(TRUNCATE);")
    except sqlite3.Error as error:
        raise handle_sqlite_error(error, catalog.path) from None


def _delete_rows(rows: Iterable[MetadataRow], connection: sqlite3.Connection) -> None:
    for row in rows:
        # With the key, because the node may have given the number to another row meanwhile.
        connection.execute(f"DELETE FROM {row.table} WHERE rowid=? AND key=?", (row.rowid, row.key))
