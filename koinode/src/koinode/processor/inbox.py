"""Incoming event queue: accepted objects that are not processed yet, in the order of arrival.

A message is accepted in one transaction, together with its signature or sequence numbers, so that
a copy is recognised. Each event is a row. It is deleted in the transaction that contains its
effects, or in a later one: after a crash, some events are processed again, which has no further
effect.

There are two lanes: one for strangers, and one for all other nodes and this node itself. Each has
its own quota and its own order, and they take turns. So whatever strangers send, it takes no room
from the others, and at most half of the processing time. Any node forwards the profiles and edges
of the strangers that it meets, so those go into the lane of strangers too.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections import Counter, deque
from typing import TYPE_CHECKING, Any

import msgspec

from ..bundle import Manifest
from ..canonical import to_json_value
from ..errors import QueueFull
from ..knowledge import KnowledgeObject, KnowledgeSource
from ..model import decode
from ..protocol.event import EventType
from ..rid import RID, KoiNetNode

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Iterable, Sequence

    from ..protocol.wire import SequenceRange
    from ..store import Store

MAX_QUEUED = 200_000
"""The number of objects in one lane."""
MAX_PER_SENDER = 50_000
MAX_QUEUED_BYTES = 256 << 20
"""The size of the main lane, in bytes, that no message of another node may exceed."""
MAX_UNTRUSTED_BYTES = 16 << 20
"""The same for the lane of strangers."""
LOAD_BATCH_SIZE = 100
LOAD_BATCH_BYTES = 256 << 10
"""Decoded objects can take thirty times the size of their rows."""
MAX_SEEN = 500_000
"""The number of stored signatures, which serve to recognise copies of messages."""


class Item(msgspec.Struct, eq=False, gc=False):
    """A queued object, its number, and whether its cache action is already done."""

    id: int
    kobj: KnowledgeObject
    stored: bool = False
    size: int = 0
    sender: KoiNetNode | None = None

    @property
    def is_of_stranger(self) -> bool:
        """Whether it is in the lane of strangers."""
        return self.id < 0


class _Lane:
    """The rows of one lane. Their ids count up from 1, or for strangers down from -1."""

    def __init__(self, store: Store, *, is_for_strangers: bool) -> None:
        self._store = store
        self.is_for_strangers = is_for_strangers
        self._rows_after = "id<? ORDER BY id DESC" if is_for_strangers else "id>? ORDER BY id"
        self.loaded: deque[Item] = deque()
        self.taken: set[int] = set()
        self.of_sender: Counter[KoiNetNode] = Counter()
        self._last_id = 0
        self.count()

    def count(self) -> None:
        """Initialise the counters from the database, after a start or a failed transaction."""
        self.loaded.clear()
        self._loaded_id = 0
        totals = "count(*), total(length(knowledge)), ifnull(max(abs(id)), 0)"
        row = self._store.row(f"SELECT {totals} FROM inbox WHERE {self._rows_after}", (0,))
        self.size, self.bytes = int(row[0]), int(row[1])
        self._last_id = max(self._last_id, row[2])

    def insert(self, connection: sqlite3.Connection, blobs: Sequence[bytes]) -> None:
        """Write the rows of some objects; the caller counts them once that has succeeded."""
        sign = -1 if self.is_for_strangers else 1
        rows = [(sign * number, blob) for number, blob in enumerate(blobs, self._last_id + 1)]
        connection.executemany("INSERT INTO inbox (id, knowledge) VALUES (?, ?)", rows)
        self._last_id += len(rows)

    @property
    def waiting(self) -> bool:
        """Whether there is an object that has not been taken."""
        return self.size > len(self.taken)

    def first(self) -> Item | None:
        """Return the oldest object that has not been taken, or None."""
        while not self.loaded and self.waiting:
            query = f"SELECT id, knowledge FROM inbox WHERE {self._rows_after} LIMIT ?"
            values = (self._loaded_id, LOAD_BATCH_SIZE)
            rows = self._store.rows_up_to(LOAD_BATCH_BYTES, query, values)
            if not rows:
                # They were counted while another node still ran in this directory, and it has
                # processed them since. With the old count, the queue would never become idle.
                self.count()
                return None
            self._loaded_id = rows[-1][0]
            self.loaded.extend(_item(*row) for row in rows if row[0] not in self.taken)
        return self.loaded[0] if self.loaded else None


class Inbox:
    """The queue; raises QueueFull if the sender should retry later. Thread-safe."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._main = _Lane(store, is_for_strangers=False)
        self._strangers = _Lane(store, is_for_strangers=True)
        self._turns = [self._main, self._strangers]
        """The lane that is asked first for the next object, and then the other one."""
        self._rollbacks = store.rollbacks
        self.is_stranger: Callable[[KoiNetNode | None], bool] = lambda _: False
        """Returns True for senders that share one quota, because anyone can create new keys."""
        self.is_forwarded: Callable[[KnowledgeObject], bool] = lambda _: False
        """Returns True for objects that may be a stranger's, although another node sends them."""
        self._seen: int = store.row("SELECT count(*) FROM seen")[0]

    @property
    def size(self) -> int:
        """The number of objects that are not processed yet."""
        return self._main.size + self._strangers.size

    @property
    def size_without_strangers(self) -> int:
        """The same for the main lane."""
        return self._main.size

    def size_from(self, sender: KoiNetNode) -> int:
        """Return the number of queued objects that a node has sent since this one started."""
        return self._main.of_sender[sender] + self._strangers.of_sender[sender]

    # Accepting

    def add(
        self,
        kobjs: Sequence[KnowledgeObject],
        *,
        token: bytes = b"",
        batch: SequenceRange | None = None,
        later: bool = False,
        caused_by: Item | None = None,
    ) -> bool:
        """Queue objects; they are durable when this returns, unless `later` is set.

        Returns False for a copy: the `token` of the signature, or all sequence numbers of the
        `batch`, were accepted before. Raises QueueFull.

        `caused_by` is the object whose handlers have made these. They join its lane, so that they
        keep their order, and a stranger cannot fill the main lane with this node's reactions.
        """
        with self._store.lock:
            if token and self.has_seen(token):
                return False
            if batch is not None:
                if kobjs and kobjs[0].sender is not None:
                    # Anybody can learn the name of a node's queue, and use it with high numbers.
                    batch = batch._replace(queue=f"{kobjs[0].sender}\n{batch.queue}")
                known = self._last_of(batch.queue)
                kobjs = kobjs[max(0, known - batch.first + 1) :]
                if known >= batch.last:
                    return False
            lane, forwarded = self._lane_for(kobjs, caused_by), []
            if lane is self._main:
                forwarded = [kobj for kobj in kobjs if self.is_forwarded(kobj)]
                kobjs = [kobj for kobj in kobjs if not self.is_forwarded(kobj)]
            rows = [(lane, kobjs, self._encode_within_quota(kobjs, lane))]
            # Without room they are dropped, or their sender could not deliver its own events.
            with contextlib.suppress(QueueFull):
                blobs = self._encode_within_quota(forwarded, self._strangers)
                rows.append((self._strangers, forwarded, blobs))
            with self._store.change(later=later) as connection:
                if token:
                    self._store_token(connection, token)
                if batch is not None:
                    row = (batch.queue, batch.last)
                    connection.execute("INSERT OR REPLACE INTO mark VALUES (?, ?)", row)
                for lane, _, blobs in rows:
                    lane.insert(connection, blobs)
            for lane, added, blobs in rows:
                lane.size += len(blobs)
                lane.bytes += sum(map(len, blobs))
                lane.of_sender.update(kobj.sender for kobj in added if kobj.sender is not None)
        return True

    def _lane_for(self, kobjs: Sequence[KnowledgeObject], caused_by: Item | None) -> _Lane:
        if caused_by is not None:
            return self._lane_of(caused_by)
        if kobjs and not _is_own(kobjs[0]) and self.is_stranger(kobjs[0].sender):
            return self._strangers
        return self._main

    def _lane_of(self, item: Item) -> _Lane:
        return self._strangers if item.is_of_stranger else self._main

    def _encode_within_quota(self, kobjs: Sequence[KnowledgeObject], lane: _Lane) -> list[bytes]:
        """Return the row of each object of one message; raise QueueFull."""
        if not kobjs:
            return []
        sender = kobjs[0].sender
        of_sender = lane.of_sender[sender] + len(kobjs) if sender else 0
        if lane.size + len(kobjs) > MAX_QUEUED or of_sender > MAX_PER_SENDER:
            raise QueueFull(f"{lane.size} objects are queued; retry later")
        max_bytes = MAX_UNTRUSTED_BYTES if lane.is_for_strangers else MAX_QUEUED_BYTES
        free = math.inf if _is_own(kobjs[0]) else max_bytes - lane.bytes
        blobs = []
        # Each row repeats the sender, so the rows can be many times as large as their message.
        for kobj in kobjs:
            blobs.append(encode(kobj))
            free -= len(blobs[-1])
            if free < 0:
                raise QueueFull(f"{lane.bytes} bytes are queued; retry later, or send less")
        return blobs

    def accept_token(self, token: bytes) -> bool:
        """Store the signature of a message without events; return False for a copy."""
        return self.add([], token=token)

    def has_seen(self, token: bytes) -> bool:
        """Return True if a message with this signature was accepted before."""
        return self._store.row("SELECT 1 FROM seen WHERE token=?", (token,)) is not None

    def _last_of(self, queue: str) -> int:
        """Return the number of the last accepted event from a sender's queue."""
        row = self._store.row("SELECT seq FROM mark WHERE source=?", (queue,))
        return 0 if row is None else int(row[0])

    def _store_token(self, connection: sqlite3.Connection, token: bytes) -> None:
        connection.execute("INSERT INTO seen VALUES (?, ?)", (token, int(time.time())))
        self._seen += 1
        if self._seen > MAX_SEEN:
            oldest = "SELECT token FROM seen ORDER BY at LIMIT ?"
            connection.execute(f"DELETE FROM seen WHERE token IN ({oldest})", (MAX_SEEN // 10,))
            self._seen = connection.execute("SELECT count(*) FROM seen").fetchone()[0]

    # Processing

    @property
    def waiting(self) -> bool:
        """Whether there is an object that has not been taken."""
        return self._main.waiting or self._strangers.waiting

    def take(self) -> Item | None:
        """Return the oldest object that has not been taken from the lane whose turn it is."""
        with self._store.lock:
            for lane in self._turns:
                if (item := self._first(lane)) is not None:
                    lane.loaded.popleft()
                    lane.taken.add(item.id)
                    if lane is self._turns[0]:
                        self._turns.reverse()
                    return item
            return None

    def put_back(self, items: Iterable[Item]) -> None:
        """Let objects whose processing was rolled back be taken again."""
        with self._store.lock:
            for item in items:
                self._lane_of(item).taken.discard(item.id)
            self._rollbacks = -1  # the lanes are read again from their start

    def rid_after(self, item: Item) -> RID | None:
        """Return the RID of the next object in the lane of one that has been taken."""
        with self._store.lock:
            following = self._first(self._lane_of(item))
            return None if following is None else following.kobj.rid

    def _first(self, lane: _Lane) -> Item | None:
        if self._rollbacks != self._store.rollbacks:
            self._rollbacks = self._store.rollbacks
            self._main.count()
            self._strangers.count()
        return lane.first()

    def update(self, item: Item, *, connection: sqlite3.Connection) -> None:
        """Record that the cache action of an object is done, in the same transaction."""
        item.stored = True
        row = (encode(item.kobj, stored=True), item.id)
        connection.execute("UPDATE inbox SET knowledge=? WHERE id=?", row)

    def finish(self, item: Item) -> None:
        """Delete a processed object from the queue, with the next commit."""
        with self._store.change(later=True) as connection:
            connection.execute("DELETE FROM inbox WHERE id=?", (item.id,))
            lane = self._lane_of(item)
            lane.taken.discard(item.id)
            lane.size -= 1
            lane.bytes -= item.size
            if item.sender is not None:
                lane.of_sender[item.sender] -= 1
                if lane.of_sender[item.sender] <= 0:  # includes objects from before the last start
                    del lane.of_sender[item.sender]


def _is_own(kobj: KnowledgeObject) -> bool:
    # The node's own objects have no sender, and neither have unsigned ones.
    return kobj.sender is None and kobj.source is KnowledgeSource.Internal


class _Row(msgspec.Struct, omit_defaults=True):
    rid: RID
    source: KnowledgeSource
    event_type: EventType | None = None
    manifest: Manifest | None = None
    contents: dict[str, Any] | None = None
    sender: KoiNetNode | None = None
    normalized: EventType | None = None
    verified: bool = True
    stored: bool = False


def encode(kobj: KnowledgeObject, *, stored: bool = False) -> bytes:
    """Return an object as JSON for the queue."""
    return msgspec.json.encode(
        _Row(
            kobj.rid,
            kobj.source,
            kobj.event_type,
            kobj.manifest,
            kobj.contents,
            kobj.sender,
            kobj.normalized_event_type,
            kobj.verified,
            stored,
        ),
        enc_hook=to_json_value,
    )


def _item(number: int, blob: bytes) -> Item:
    row = decode(blob, _Row)
    kobj = KnowledgeObject(
        row.rid,
        row.manifest,
        row.contents,
        row.event_type,
        row.source,
        row.normalized,
        sender=row.sender,
        verified=row.verified,
    )
    return Item(number, kobj, row.stored, len(blob), row.sender)
