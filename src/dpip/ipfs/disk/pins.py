"""Pins: roots whose DAGs garbage collection keeps."""

from __future__ import annotations

from dataclasses import dataclass
from heapq import merge
from operator import attrgetter
from typing import TYPE_CHECKING

from ..cid import CID
from .journal import Pinned, Unpinned

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .store import DiskBlockstore

PARTIAL = "followed "
"""Prefix of the names of partial pins: they keep those blocks below a root that are stored, but no
archive. Their DAG need not be complete."""
AT_ONCE = 500
"""Number of automatic pins that one query reads."""

# The condition matches that of the partial index, so that SQLite uses it.
_DROP_NAMED = "DELETE FROM pins WHERE name = ? AND name <> 'archive'"


@dataclass(frozen=True, slots=True)
class ContentPin:
    """A pinned root. It can be pinned under several names, each of which says who needs it."""

    cid: CID
    name: str


class Pins:
    """The pins of a store. All pins are recursive.

    They are in the store's index, so all processes that open it see the same ones.
    """

    def __init__(self, store: DiskBlockstore) -> None:
        self._store = store

    def add(self, cid: CID, name: str = "") -> None:
        """Pin `cid` and everything below it. Adding a pin again has no effect.

        `name` says who needs it. A root may have several.
        """
        with self._store.index.write() as db:
            added = db.execute("INSERT OR IGNORE INTO pins VALUES (?, ?)", (cid.raw, name))
            if added.rowcount:
                self._store.journal.write(Pinned(str(cid), name))

    def remove(self, cid: CID, name: str | None = None) -> bool:
        """Remove the pin of `cid` with this name, or with None all its pins.

        Returns whether there was one.
        """
        with self._store.index.write() as db:
            query = "DELETE FROM pins WHERE cid = ? AND name = ifnull(?, name)"
            gone = db.execute(query, (cid.raw, name))
            if gone.rowcount:
                self._store.journal.write(Unpinned(str(cid), name))
            return gone.rowcount > 0

    def replace(self, name: str, cid: CID) -> None:
        """Pin `cid` under `name`, and remove other roots with this name, in one transaction."""
        with self._store.index.write() as db:
            db.execute(_DROP_NAMED, (name,))
            db.execute("INSERT INTO pins VALUES (?, ?)", (cid.raw, name))
            self._store.journal.write(Unpinned(None, name), Pinned(str(cid), name))

    def clear(self, name: str) -> None:
        """Remove all pins with a name."""
        with self._store.index.write() as db:
            if db.execute(_DROP_NAMED, (name,)).rowcount:
                self._store.journal.write(Unpinned(None, name))

    def named(self, name: str) -> list[CID]:
        """Return the roots that are pinned under a name, which is not that of automatic pins."""
        query = "SELECT cid FROM pins WHERE name = ? AND name <> 'archive' ORDER BY cid"
        return [CID(raw) for (raw,) in self._store.index.read(query, name)]

    def names_of(self, cid: CID) -> set[str]:
        """Return the names under which a root is pinned with this very version and codec."""
        rows = self._store.index.read("SELECT name FROM pins WHERE cid = ?", cid.raw)
        return {name for (name,) in rows}

    def except_automatic(self) -> list[ContentPin]:
        """Return all pins but the one that each archive has, without reading those."""
        rows = self._store.index.read("SELECT cid, name FROM pins WHERE name <> 'archive'")
        return [ContentPin(CID(raw), name) for raw, name in rows]

    def __iter__(self) -> Iterator[ContentPin]:
        """Iterate in the order of name and CID. The automatic pins are read a few at a time."""
        named = sorted(self.except_automatic(), key=lambda pin: (pin.name, pin.cid.raw))
        return merge(named, self._automatic(), key=attrgetter("name"))

    def _automatic(self) -> Iterator[ContentPin]:
        query = "SELECT cid, name FROM pins WHERE cid > ? AND name = 'archive' ORDER BY cid LIMIT ?"
        last = b""
        while rows := self._store.index.read(query, last, AT_ONCE):
            yield from (ContentPin(CID(raw), name) for raw, name in rows)
            last = rows[-1][0]
