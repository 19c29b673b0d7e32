"""Change journal: lets a node that was offline read only the changes that it missed.

The protocol has no request for changes, and listing a type costs time for every object. So nodes
of this library answer an additional kind of RID: the bundle of `orn:koi.journal:<cursor>`
contains the manifests that changed since the cursor, the RIDs that were forgotten, and the next
cursor. Other implementations report this RID as not found, and are then queried with listings.

There is no separate log: every change of a bundle has a number, and the bundle is stored under
the number of its last change (`schema.py`). So the journal has at most one row for each RID, and
a reader gets each RID once, in its current state.

Numbers can be reused: a crash can undo a change that was already read, and a restored backup has
older numbers. So each start of the process begins an *era* with a unique name, and a cursor
consists of an era and a number. A cursor beyond the end of its era is invalid, and its owner has
to do one full comparison.
"""

from __future__ import annotations

from datetime import datetime
from hashlib import sha256
from typing import TYPE_CHECKING, Any, ClassVar
from uuid import uuid4

import msgspec

from .bundle import Manifest
from .errors import InvalidContents
from .model import convert, decode
from .rid import ORN, RID

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from .rid import KoiNetNode, RIDType
    from .store import Store

NO_CURSOR = "-"
ROWS = 500
"""Rows in one page."""
MAX_ERAS = 1000
_LAST = "(SELECT seq FROM sqlite_sequence WHERE name='bundle')"
_BEGIN = f"INSERT INTO era (name, first) VALUES (?, {_LAST} + 1)"
_REWIND = "UPDATE cursor SET cursor=substr(cursor, 1, instr(cursor, ':')) || '0'"


class JournalRid(ORN):
    """The changes since a cursor: `orn:koi.journal:<era>:<number>`, or `-` for no cursor."""

    namespace: ClassVar[str | None] = "koi.journal"


class Forgotten(msgspec.Struct, frozen=True):
    """A RID that was forgotten; `timestamp` is that of the last manifest."""

    rid: RID
    timestamp: datetime


class Page(msgspec.Struct, frozen=True):
    """The contents of a `JournalRid`.

    `known` is False if the cursor is invalid: nothing is listed then, and `cursor` is the
    position from which to continue after a full comparison. `more`: there are further pages.
    """

    cursor: str
    known: bool
    more: bool = False
    changed: list[Manifest] = []
    forgotten: list[Forgotten] = []

    @property
    def first_cursor(self) -> str:
        """The cursor for the beginning of the same journal."""
        return f"{self.cursor.partition(':')[0]}:0"

    @classmethod
    def read(cls, contents: dict[str, Any]) -> Page:
        """Parse the contents that a peer sent. Raises InvalidContents."""
        page = convert(contents, cls)
        if len(page.changed) + len(page.forgotten) > 10 * ROWS:
            raise InvalidContents("the journal page is too long")
        return page


class Journal:
    """The journal of one node. Each instance begins a new era."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.era = uuid4().hex
        with store.change() as connection:
            connection.execute(_BEGIN, (self.era,))
            connection.execute(
                "DELETE FROM era WHERE id <= (SELECT max(id) FROM era) - ?", (MAX_ERAS,)
            )

    def invalidate_cursors(self) -> None:
        """Invalidate all cursors, because the objects that peers may see have changed."""
        with self._store.change() as connection:
            connection.execute("DELETE FROM era")
            self.era = uuid4().hex
            connection.execute(_BEGIN, (self.era,))

    def page(self, cursor: str, hides: Callable[[str], bool] | None = None) -> Page:
        """Return the changes since a cursor, without the RIDs for which `hides` returns True."""
        with self._store.lock:
            self._store.commit()
            since = self._position(cursor)
            if since is None:
                return Page(f"{self.era}:{self._last}", known=False)
            rows = self._store.rows(_SINCE, (since, since, ROWS))
        changed, forgotten = [], []
        for _, rid, stamp, manifest, verified in rows:
            if hides is not None and hides(rid):
                continue
            if manifest is None:
                forgotten.append(convert({"rid": rid, "timestamp": stamp}, Forgotten))
            elif verified:
                changed.append(decode(manifest, Manifest))
        last = rows[-1][0] if rows else since
        more = len(rows) == ROWS
        return Page(f"{self.era}:{last}", True, more, changed, forgotten)

    def _position(self, cursor: str) -> int | None:
        """Return the number of a cursor, None if the cursor is invalid."""
        name, _, digits = cursor.partition(":")
        if not digits.isdecimal() or len(digits) > 18:
            return None
        era = self._store.row("SELECT id FROM era WHERE name=?", (name,))
        if era is None:
            return None
        end = self._store.row("SELECT first FROM era WHERE id>? ORDER BY id LIMIT 1", era)
        # A second process that was refused as AlreadyRunning has begun an era, but not ended ours.
        known = min(self._last, end[0] - 1) if end and name != self.era else self._last
        return int(digits) if int(digits) <= known else None

    @property
    def _last(self) -> int:
        """The number of the last change."""
        return int(self._store.row(f"SELECT {_LAST}")[0])


class Cursors:
    """The position of this node in the journals of other nodes, and for which types."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.resets = 0
        """How often cursors were set back or deleted."""

    def get(self, node: KoiNetNode, types: Sequence[RIDType]) -> str:
        """Return the cursor for a node, `-` if it does not cover all the types."""
        row = self._store.row("SELECT types, cursor FROM cursor WHERE node=?", (str(node),))
        return row[1] if row and _strings(types) <= set(row[0].split()) else NO_CURSOR

    def put(self, node: KoiNetNode, types: Sequence[RIDType], cursor: str) -> None:
        """Store the cursor for a node, unless the stored one covers more types."""
        row = self._store.row("SELECT types FROM cursor WHERE node=?", (str(node),))
        if row and _strings(types) < set(row[0].split()):
            return
        with self._store.change() as connection:
            connection.execute(
                "REPLACE INTO cursor VALUES (?, ?, ?)",
                (str(node), " ".join(sorted(_strings(types))), cursor),
            )

    def advance(self, node: KoiNetNode, types: Sequence[RIDType], cursor: str, resets: int) -> bool:
        """Store the cursor of a read that began at `resets`; return False if that is outdated."""
        with self._store.lock:
            if resets != self.resets:
                return False
            self.put(node, types, cursor)
            return True

    def rewind(self) -> None:
        """Set all cursors to the beginning of their journals.

        Unlike a comparison, a journal also shows the forgotten objects that other nodes introduced.
        """
        self._reset(_REWIND)

    def rewind_at_next_start(self, node: KoiNetNode) -> None:
        """Note that a node's journal has to be read again, with the next commit."""
        with self._store.change(later=True) as connection:
            connection.execute("INSERT OR IGNORE INTO meta VALUES (?, 'rewind')", (str(node),))

    def start(self) -> None:
        """Rewind the cursors that were noted for it."""
        noted = "FROM meta WHERE value='rewind'"
        if self._store.row(f"SELECT 1 {noted}"):
            with self._store.change() as connection:
                connection.execute(f"{_REWIND} WHERE node IN (SELECT key {noted})")
                connection.execute(f"DELETE {noted}")

    def remove(self, node: KoiNetNode) -> None:
        """Delete the cursor for a node, so that all its objects are compared again."""
        self._reset("DELETE FROM cursor WHERE node=?", str(node))

    def clear(self) -> None:
        """Delete all cursors, because the types or rules of this node have changed."""
        self._reset("DELETE FROM cursor")

    def _reset(self, statement: str, *values: str) -> None:
        with self._store.change() as connection:
            connection.execute(statement, values)
            self.resets += 1

    def note_token(self, token: str) -> None:
        """Delete all cursors if the token is new: they may be past objects that were hidden.

        Only a hash is stored. Without a token they stay, or hidden objects would count as deleted.
        """
        digest = sha256(token.encode()).hexdigest()
        if self._store.row("SELECT value FROM meta WHERE key='token'") == (digest,):
            return  # the usual start, which must also work on a full disk
        with self._store.change() as connection:
            if token:
                self.clear()
            connection.execute("REPLACE INTO meta VALUES ('token', ?)", (digest,))


def _strings(types: Iterable[RIDType]) -> set[str]:
    return {str(kind) for kind in types}


_SINCE = """
SELECT id, rid, NULL, manifest, verified FROM bundle WHERE id>?
UNION ALL
SELECT seq, rid, forgotten, NULL, NULL FROM gone
  WHERE seq>? AND NOT EXISTS (SELECT 1 FROM bundle WHERE bundle.rid=gone.rid)
ORDER BY 1 LIMIT ?
"""
