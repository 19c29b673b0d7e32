"""Change journal: lets a node that was offline read only the changes that it missed.

The protocol has no request for changes, and listing a type costs time for every object. So nodes
of this library answer an additional kind of RID: the bundle of `orn:koi.journal:<cursor>`
contains the manifests that changed since the cursor, the RIDs that were forgotten, and the next
cursor. Other implementations report this RID as not found, and are then queried with listings.
A reader may ask for some types only, as in `orn:koi.journal:<cursor>?type=orn:example.note`, so
that it need not go through a million other objects to find a few urgent ones.

There is no separate log: every change of a bundle has a number, and the bundle is stored under
the number of its last change (`schema.py`). So the journal has at most one row for each RID, and
a reader gets each RID once, in its current state.

Numbers can be reused: a crash can undo a change that was already read, and a restored backup has
older numbers. So each start of the process begins an *era* with a unique name, and a cursor
consists of an era and a number. A cursor beyond the end of its era is invalid, and its owner has
to read the journal again from its beginning.
"""

from __future__ import annotations

from datetime import datetime
from hashlib import sha256
from itertools import islice
from typing import TYPE_CHECKING, Any, ClassVar
from urllib.parse import parse_qs, urlencode
from uuid import uuid4

import msgspec

from .bundle import Manifest, in_utc
from .errors import InvalidContents
from .model import convert, decode
from .rid import ORN, RID

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from .rid import KoiNetNode, RIDType
    from .store import Store

NO_CURSOR = "-"
ROWS = 500
"""Rows in one page."""
MAX_ERAS = 1000
MAX_TYPES = 20
"""Each type takes a query. A request for more is answered with all types."""
MAX_CURSOR_LENGTH = 100
_LAST = "(SELECT seq FROM sqlite_sequence WHERE name='bundle')"
_BEGIN = f"INSERT INTO era (name, first) VALUES (?, {_LAST} + 1)"
_REWIND = "UPDATE cursor SET cursor=substr(cursor, 1, instr(cursor, ':')) || '0'"


def number_of(cursor: str) -> int:
    """Return the number of the change in a cursor, or -1 if it has none."""
    digits = cursor.partition(":")[2]
    return int(digits) if digits.isdecimal() and len(digits) <= 18 else -1


class JournalRid(ORN):
    """The changes since a cursor: `orn:koi.journal:<era>:<number>`, or `-` for no cursor."""

    namespace: ClassVar[str | None] = "koi.journal"

    @classmethod
    def since(cls, cursor: str, rid_types: Iterable[RIDType]) -> JournalRid:
        """Return the RID for the changes of some types only."""
        query = urlencode([("type", str(kind)) for kind in rid_types], safe=":")
        return cls(f"{cursor}?{query}")


class Forgotten(msgspec.Struct, frozen=True):
    """A RID that was forgotten; `timestamp` is that of the last manifest."""

    rid: RID
    timestamp: datetime

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "timestamp", in_utc(self.timestamp))


class Page(msgspec.Struct, frozen=True):
    """The contents of a `JournalRid`.

    `known` is False if the cursor is invalid: nothing is listed then, and `cursor` is the
    present end of the journal. `more`: there are further pages.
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
        if len(page.cursor) > MAX_CURSOR_LENGTH:
            raise InvalidContents("the cursor of the journal is too long")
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

    def page(self, reference: str, hides: Callable[[str], bool] | None = None) -> Page:
        """Return the page for the reference of a `JournalRid`: a cursor, and perhaps types.

        The RIDs for which `hides` returns True are left out.
        """
        cursor, _, query = reference.partition("?")
        types = set(parse_qs(query).get("type", ())) if query.count("&") < MAX_TYPES else set()
        with self._store.lock:
            self._store.commit()
            since, end = self._position(cursor), self._last
            if since is None:
                return Page(f"{self.era}:{end}", known=False)
            if types:
                rows = self._changes_of(types, since, end)
            else:
                rows = self._store.rows(_SINCE, (since, since, ROWS))
        changed, forgotten = [], []
        for _, rid, stamp, manifest, verified in rows:
            if hides is not None and hides(rid):
                continue
            if manifest is None:
                forgotten.append(convert({"rid": rid, "timestamp": stamp}, Forgotten))
            elif verified:
                changed.append(decode(manifest, Manifest))
        more = len(rows) == ROWS
        return Page(f"{self.era}:{rows[-1][0] if more else end}", True, more, changed, forgotten)

    def _changes_of(self, types: set[str], since: int, end: int) -> list[Any]:
        """Return the first `ROWS` changes of some types, with numbers from `since` to `end`."""
        rows: list[Any] = []
        for query in (_CHANGED_OF_TYPE, _FORGOTTEN_OF_TYPE):
            for kind in types:
                rows = sorted(rows + self._store.rows(query, (kind, since, end, ROWS)))[:ROWS]
                if len(rows) == ROWS:
                    end = rows[-1][0]  # later changes cannot get into this page any more
        return rows

    def _position(self, cursor: str) -> int | None:
        """Return the number of a cursor, None if the cursor is invalid."""
        name, number = cursor.partition(":")[0], number_of(cursor)
        era = self._store.row("SELECT id FROM era WHERE name=?", (name,))
        if era is None:
            return None
        end = self._store.row("SELECT first FROM era WHERE id>? ORDER BY id LIMIT 1", era)
        # A second process that was refused as AlreadyRunning has begun an era, but not ended ours.
        known = min(self._last, end[0] - 1) if end and name != self.era else self._last
        return number if 0 <= number <= known else None

    @property
    def _last(self) -> int:
        """The number of the last change."""
        return int(self._store.row(f"SELECT {_LAST}")[0])


class Cursors:
    """The position of this node in the journals of other nodes, for each type.

    A journal does not show what its node has lost by a restore, or hides now. So before a journal
    is read from its beginning, the objects that its node has introduced here are noted as
    *unlisted*. Each page strikes out those that it lists, and the rest count as deleted. These
    notes are in the database, so they take no memory, and a read continues after a restart.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self.resets = 0
        """How often cursors were set back or deleted."""

    def get(self, node: KoiNetNode, kind: RIDType) -> str:
        """Return the cursor for a type at a node, or `-` if there is none."""
        query = "SELECT cursor FROM cursor WHERE node=? AND type=?"
        row = self._store.row(query, (str(node), str(kind)))
        return row[0] if row else NO_CURSOR

    def has_journal(self, node: KoiNetNode) -> bool:
        """Return whether there is a cursor for any type at a node."""
        return self._store.row("SELECT 1 FROM cursor WHERE node=?", (str(node),)) is not None

    def put(self, node: KoiNetNode, types: Sequence[RIDType], cursor: str) -> None:
        """Store the cursor for some types at a node."""
        rows = [(str(node), str(kind), cursor) for kind in types]
        with self._store.change() as connection:
            connection.executemany("REPLACE INTO cursor VALUES (?, ?, ?)", rows)

    def advance(self, node: KoiNetNode, types: Sequence[RIDType], cursor: str, resets: int) -> bool:
        """Store the cursor of a read that began at `resets`; return False if that is outdated."""
        with self._store.lock:
            if resets != self.resets:
                return False
            self.put(node, types, cursor)
            return True

    def add_unlisted(self, node: KoiNetNode, objects: Iterable[Forgotten]) -> None:
        """Note objects that count as deleted unless the journal of a node lists them."""
        rows = (
            (str(node), str(type(one.rid)), str(one.rid), one.timestamp.isoformat())
            for one in objects
        )
        self._in_portions("REPLACE INTO unlisted VALUES (?, ?, ?, ?)", rows)

    def remove_unlisted(self, node: KoiNetNode, rids: Iterable[RID]) -> None:
        """Strike out objects that the journal has listed, or that have been dealt with."""
        rows = ((str(node), str(type(rid)), str(rid)) for rid in rids)
        self._in_portions("DELETE FROM unlisted WHERE node=? AND type=? AND rid=?", rows)

    def _in_portions(self, statement: str, rows: Iterator[tuple[str, ...]]) -> None:
        """Run a statement for many rows, and let other threads use the database in between."""
        while portion := list(islice(rows, ROWS)):
            with self._store.change() as connection:
                connection.executemany(statement, portion)

    def unlisted(self, node: KoiNetNode, kind: RIDType) -> list[Forgotten]:
        """Return up to `ROWS` of the objects that the journal of a node has not listed."""
        query = "SELECT rid, timestamp FROM unlisted WHERE node=? AND type=? LIMIT ?"
        rows = self._store.rows(query, (str(node), str(kind), ROWS))
        return [Forgotten(RID.from_string(rid), datetime.fromisoformat(at)) for rid, at in rows]

    def rewind(self) -> None:
        """Set all cursors to the beginning of their journals."""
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
        """Delete the cursors for a node, so that all its objects are compared again."""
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


_SINCE = """
SELECT id, rid, NULL, manifest, verified FROM bundle WHERE id>?
UNION ALL
SELECT seq, rid, forgotten, NULL, NULL FROM gone
  WHERE seq>? AND NOT EXISTS (SELECT 1 FROM bundle WHERE bundle.rid=gone.rid)
ORDER BY 1 LIMIT ?
"""
_CHANGED_OF_TYPE = """
SELECT id, rid, NULL, manifest, verified FROM bundle INDEXED BY change_of_type
WHERE type=? AND id>? AND id<=? ORDER BY id LIMIT ?
"""
_FORGOTTEN_OF_TYPE = """
SELECT seq, rid, forgotten, NULL, NULL FROM gone
WHERE instr(rid, ? || ':')=1 AND seq>? AND seq<=?
  AND NOT EXISTS (SELECT 1 FROM bundle WHERE bundle.rid=gone.rid)
ORDER BY seq LIMIT ?
"""
