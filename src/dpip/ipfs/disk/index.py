"""Index of the store (SQLite): positions of blocks, pins, archives.

Only one process writes at a time. A write transaction takes SQLite's lock, which is released if the
process dies, and pack files are written only inside a write transaction. Readers see the last
commit and never wait (WAL mode).
"""

from __future__ import annotations

import errno
import os
import sqlite3
import threading
from contextlib import ExitStack, closing, contextmanager
from typing import TYPE_CHECKING, Any

from dpip.base.system.databases import (
    BUSY_SECONDS,
    DatabaseFormat,
    FormatTooNew,
    FormatTooOld,
    Migration,
    connect,
    is_busy,
    is_damage,
    is_full,
    is_unwritable,
)
from dpip.base.system.files import NO_SPACE
from dpip.base.system.read_pool import ReadPool

from ..errors import Damaged, NewerFormat, OlderFormat, OutOfSpace, Unavailable, Unwritable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from ..blockstore import Block
    from .frames import Frame


# The tables of the index.
#
# packs     valid size of each pack file
# frames    position of each frame; `live` is the number of its blocks that are still used, `wanted`
#           their size, `plain` the uncompressed size of all, `touched` the time of the last write
# blocks    multihash, frame, offset in the uncompressed frame, size
# pins      pinned roots by name; `pinned` counts added pins, for garbage collection
# archives  archives and their recipes; `proof` identifies the encoders that rebuilt it
# aliases   the CIDs of an archive's further layouts (`layouts.py`), as version 1
# leaves    leaves of all layouts: `layouts.leaf_key`, position in the archive
# proved    cache of the encoder for each compressed stream, see `recipes.importer`


VERSION = 2
SCHEMA = """
CREATE TABLE packs (id INTEGER PRIMARY KEY AUTOINCREMENT, size INTEGER NOT NULL);
CREATE TABLE frames (
  id INTEGER PRIMARY KEY AUTOINCREMENT, pack INTEGER NOT NULL, at INTEGER NOT NULL,
  length INTEGER NOT NULL, data_at INTEGER NOT NULL, plain INTEGER NOT NULL,
  zstd INTEGER NOT NULL, live INTEGER NOT NULL, wanted INTEGER NOT NULL,
  touched INTEGER NOT NULL);
CREATE INDEX frames_of_pack ON frames (pack);
CREATE TABLE blocks (
  hash BLOB PRIMARY KEY, codec INTEGER NOT NULL, frame INTEGER NOT NULL,
  start INTEGER NOT NULL, size INTEGER NOT NULL) WITHOUT ROWID;
CREATE INDEX blocks_of_frame ON blocks (frame);
CREATE TABLE pins (
  cid BLOB NOT NULL, name TEXT NOT NULL, PRIMARY KEY (cid, name)) WITHOUT ROWID;
-- Without the automatic pins, of which there can be millions.
CREATE INDEX named_pins ON pins (name) WHERE name <> 'archive';
CREATE TABLE pinned (changes INTEGER NOT NULL);
INSERT INTO pinned VALUES (0);
CREATE TRIGGER pin_added AFTER INSERT ON pins
BEGIN UPDATE pinned SET changes = changes + 1; END;
CREATE TABLE archives (
  id INTEGER PRIMARY KEY AUTOINCREMENT, sha256 BLOB NOT NULL UNIQUE,
  filename TEXT NOT NULL, size INTEGER NOT NULL, root BLOB NOT NULL,
  profile BLOB NOT NULL, recipe BLOB, proof BLOB, used INTEGER NOT NULL);
CREATE INDEX archives_by_root ON archives (root);
CREATE INDEX archives_by_recipe ON archives (recipe);
CREATE INDEX archives_by_filename ON archives (filename);
CREATE TABLE leaves (
  hash BLOB NOT NULL, archive INTEGER NOT NULL, at INTEGER NOT NULL,
  size INTEGER NOT NULL, PRIMARY KEY (hash, archive, at)) WITHOUT ROWID;
CREATE TABLE proved (key BLOB PRIMARY KEY, encoder TEXT NOT NULL) WITHOUT ROWID;
"""
ALIASES = """
CREATE TABLE aliases (
  number INTEGER PRIMARY KEY AUTOINCREMENT, cid BLOB NOT NULL UNIQUE, archive INTEGER NOT NULL);
CREATE INDEX aliases_of_archive ON aliases (archive);
"""


FORMAT = DatabaseFormat(VERSION, lambda: SCHEMA + ALIASES, migrations={2: Migration(ALIASES)})


class BlockIndex:
    """Connections to an index file: a pool for reading, and one for writing."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._writing = threading.RLock()
        with store_errors(path), ExitStack() as unfinished:
            self._writer = unfinished.enter_context(closing(connect(path, FORMAT)))
            self._file = path.stat()
            self._readers = ReadPool(path, BUSY_SECONDS)
            unfinished.pop_all()

    def is_deleted(self) -> bool:
        """Return whether the file that was opened is no longer at its path."""
        try:
            return not os.path.samestat(self._file, self._path.stat())
        except FileNotFoundError:
            return True

    def read(self, query: str, *values: Any) -> list[Any]:
        """Return the rows of a query, which runs outside any transaction."""
        with store_errors(self._path):
            return self._readers.all(query, values)

    def read_one(self, query: str, *values: Any) -> Any:
        """Return the row of a query that has at most one, or None."""
        return next(iter(self.read(query, *values)), None)

    @contextmanager
    def write(self) -> Iterator[sqlite3.Connection]:
        """Run a write transaction, which is exclusive among all processes.

        Commits unless it raises. The commit is synced, so a power failure does not undo it.
        """
        with self._writing, store_errors(self._path):
            if self._writer.in_transaction:
                yield self._writer
                return
            self._writer.execute("BEGIN IMMEDIATE")
            with self._writer:  # commits, or rolls back
                yield self._writer

    def close(self) -> None:
        """Close every connection. Other threads may finish their query or transaction.

        That is needed after an import or a rebuild has failed: its threads are not waited for.
        """
        self._readers.close()
        with self._writing:
            self._writer.close()


@contextmanager
def store_errors(where: Path) -> Iterator[None]:
    """Convert errors of SQLite and the file system to exceptions of this package."""
    try:
        yield
    except FormatTooNew as error:
        raise NewerFormat(str(error)) from None
    except FormatTooOld as error:
        raise OlderFormat(str(error)) from None
    except sqlite3.DatabaseError as error:
        raise _of_sqlite(error, where) from None
    except OSError as error:
        if error.errno == errno.ENOENT:
            raise
        kind = OutOfSpace if error.errno in NO_SPACE else Unwritable
        raise kind(f"{where}: {error.strerror or error}") from None


def _of_sqlite(error: sqlite3.DatabaseError, where: Path) -> Damaged | Unavailable | Unwritable:
    if is_full(error, where):
        return OutOfSpace(f"{where}: no space left on device")
    if is_busy(error):
        return Unavailable(f"{where} is in use by another process")
    if is_unwritable(error):
        return Unwritable(f"{where}: {error}")
    if is_damage(error):
        return Damaged(f"{where}: {error}")
    # The statement is at fault, or this SQLite. A repair of the store would not help.
    return Unwritable(f"{where}: SQLite {sqlite3.sqlite_version} failed: {error}")


def add_frame(db: sqlite3.Connection, place: tuple[int, int], frame: Frame, now: int) -> None:
    """Add a frame at `place` (pack, offset) and its blocks to the index."""
    pack, at = place
    made = db.execute(
        "INSERT INTO frames (pack, at, length, data_at, plain, zstd, live, wanted, touched)"
        " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (pack, at, frame.length, frame.data_at, frame.plain_size, frame.compressed,
         len(frame.cids), frame.plain_size, now),
    )  # fmt: skip
    start, rows = 0, []
    for cid, size in zip(frame.cids, frame.sizes, strict=True):
        rows.append((cid.multihash, cid.codec, made.lastrowid, start, size))
        start += size
    db.executemany("INSERT OR REPLACE INTO blocks VALUES (?, ?, ?, ?, ?)", rows)


def touch_block(db: sqlite3.Connection, block: Block, now: int) -> bool:
    """Return whether the block is stored, and update its time of writing."""
    row = db.execute("SELECT frame FROM blocks WHERE hash = ?", (block.cid.multihash,)).fetchone()
    if row is None:
        return False
    db.execute("UPDATE frames SET touched = ? WHERE id = ? AND touched < ?", (now, row[0], now))
    return True


def remove_block(db: sqlite3.Connection, multihash: bytes) -> None:
    """Remove a block from the index, if it is there."""
    row = db.execute("SELECT frame, size FROM blocks WHERE hash = ?", (multihash,)).fetchone()
    if row is None:
        return
    frame, size = row
    db.execute("DELETE FROM blocks WHERE hash = ?", (multihash,))
    change = "UPDATE frames SET live = live - 1, wanted = wanted - ? WHERE id = ?"
    db.execute(change, (size, frame))
    db.execute("DELETE FROM frames WHERE id = ? AND live = 0", (frame,))
