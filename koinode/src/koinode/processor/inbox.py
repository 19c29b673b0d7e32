"""Incoming event queue: accepted objects that are not processed yet, first in, first out.

A message is accepted in one transaction, together with its signature or sequence numbers, so that
a copy is recognised. Each event is a row. It is deleted in the transaction that contains its
effects, or in a later one: after a crash, some events are processed again, which has no further
effect.
"""

from __future__ import annotations

import math
import time
from collections import Counter, deque
from typing import TYPE_CHECKING, Any, NamedTuple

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
    from collections.abc import Callable, Sequence

    from ..store import Store

MAX_QUEUED = 200_000
MAX_PER_SENDER = 50_000
MAX_QUEUED_BYTES = 256 << 20
"""The size of the queue, in bytes, that no message of another node may exceed."""
MAX_UNTRUSTED_BYTES = 16 << 20
"""The size of the queue, in bytes, that no message of an unknown sender may exceed."""
LOAD_BATCH_SIZE = 100
LOAD_BATCH_BYTES = 256 << 10
"""Decoded objects can take thirty times the size of their rows."""
MAX_SEQUENCE_LENGTH = 200
MAX_SEEN = 500_000
"""The number of stored signatures, which serve to recognise copies of messages."""


class SequenceRange(NamedTuple):
    """The sequence numbers of a batch of events, from the sender's queue for this node."""

    queue: str
    first: int
    last: int

    @classmethod
    def parse(cls, text: str) -> SequenceRange | None:
        """Parse the header `<queue>:<first>-<last>`; return None if it is invalid."""
        queue, _, span = text.rpartition(":")
        first, _, last = span.partition("-")
        is_numbered = queue and first.isdecimal() and last.isdecimal()
        if not is_numbered or len(text) > MAX_SEQUENCE_LENGTH:
            return None
        return cls(queue, int(first), int(last))


class Item(msgspec.Struct, eq=False, gc=False):
    """A queued object, its number, and whether its cache action is already done."""

    id: int
    kobj: KnowledgeObject
    stored: bool = False
    size: int = 0
    sender: KoiNetNode | None = None


class Inbox:
    """The queue; raises QueueFull if the sender should retry later. Thread-safe."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._loaded: deque[Item] = deque()
        self._taken: set[int] = set()
        self._of_sender: Counter[KoiNetNode] = Counter()
        self.is_stranger: Callable[[KoiNetNode | None], bool] = lambda _: False
        """Returns True for senders that share one quota, because anyone can create new keys."""
        self._seen: int = store.row("SELECT count(*) FROM seen")[0]
        self._count()

    def _count(self) -> None:
        """Initialise the counters from the database, after a start or a failed transaction."""
        self._rollbacks = self._store.rollbacks
        self._loaded.clear()
        self._after = 0
        count, size = self._store.row("SELECT count(*), total(length(knowledge)) FROM inbox")
        self.size, self._bytes = int(count), int(size)

    # Accepting

    def add(
        self,
        kobjs: Sequence[KnowledgeObject],
        *,
        token: bytes = b"",
        batch: SequenceRange | None = None,
        later: bool = False,
    ) -> bool:
        """Queue objects; they are durable when this returns, unless `later` is set.

        Returns False for a copy: the `token` of the signature, or all sequence numbers of the
        `batch`, were accepted before. Raises QueueFull.
        """
        with self._store.lock:
            if token and self.has_seen(token):
                return False
            if batch is not None:
                known = self._last_of(batch.queue)
                kobjs = kobjs[max(0, known - batch.first + 1) :]
                if known >= batch.last:
                    return False
            rows = self._encode_within_quota(kobjs) if kobjs else []
            with self._store.change(later=later) as connection:
                if token:
                    self._store_token(connection, token)
                if batch is not None:
                    row = (batch.queue, batch.last)
                    connection.execute("INSERT OR REPLACE INTO mark VALUES (?, ?)", row)
                connection.executemany(
                    "INSERT INTO inbox (knowledge) VALUES (?)", [(blob,) for blob, _ in rows]
                )
            self.size += len(rows)
            for blob, sender in rows:
                self._bytes += len(blob)
                if sender is not None:
                    self._of_sender[sender] += 1
        return True

    def _encode_within_quota(
        self, kobjs: Sequence[KnowledgeObject]
    ) -> list[tuple[bytes, KoiNetNode | None]]:
        """Return the row and the sender of each object of one message; raise QueueFull."""
        sender = kobjs[0].sender
        of_sender = self._of_sender[sender] + len(kobjs) if sender else 0
        if self.size + len(kobjs) > MAX_QUEUED or of_sender > MAX_PER_SENDER:
            raise QueueFull(f"{self.size} objects are queued; retry later")
        free = self._max_bytes(kobjs[0]) - self._bytes
        rows = []
        # Each row repeats the sender, so the rows can be many times as large as their message.
        for kobj in kobjs:
            blob = encode(kobj)
            free -= len(blob)
            if free < 0:
                raise QueueFull(f"{self._bytes} bytes are queued; retry later, or send less")
            rows.append((blob, kobj.sender))
        return rows

    def _max_bytes(self, kobj: KnowledgeObject) -> float:
        """Return the size up to which the sender of an object may fill the queue."""
        # The node's own objects have no sender, and neither have unsigned ones.
        if kobj.sender is None and kobj.source is KnowledgeSource.Internal:
            return math.inf
        return MAX_UNTRUSTED_BYTES if self.is_stranger(kobj.sender) else MAX_QUEUED_BYTES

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
        return self.size > len(self._taken)

    def take(self) -> Item | None:
        """Return the oldest object that has not been taken, or None."""
        with self._store.lock:
            item = self._next()
            if item is not None:
                self._loaded.popleft()
                self._taken.add(item.id)
            return item

    def next_rid(self) -> RID | None:
        """Return the RID of the next object."""
        with self._store.lock:
            item = self._next()
            return None if item is None else item.kobj.rid

    def _next(self) -> Item | None:
        if self._rollbacks != self._store.rollbacks:
            self._count()
        while not self._loaded and self.waiting:
            query = "SELECT id, knowledge FROM inbox WHERE id>? ORDER BY id LIMIT ?"
            rows = self._store.rows_up_to(LOAD_BATCH_BYTES, query, (self._after, LOAD_BATCH_SIZE))
            if not rows:
                return None
            self._after = rows[-1][0]
            self._loaded.extend(_item(*row) for row in rows if row[0] not in self._taken)
        return self._loaded[0] if self._loaded else None

    def update(self, item: Item, *, connection: sqlite3.Connection) -> None:
        """Record that the cache action of an object is done, in the same transaction."""
        item.stored = True
        row = (encode(item.kobj, stored=True), item.id)
        connection.execute("UPDATE inbox SET knowledge=? WHERE id=?", row)

    def finish(self, item: Item) -> None:
        """Delete a processed object from the queue, with the next commit."""
        with self._store.change(later=True) as connection:
            connection.execute("DELETE FROM inbox WHERE id=?", (item.id,))
            self._taken.discard(item.id)
            self.size -= 1
            self._bytes -= item.size
            if item.sender is not None:
                self._of_sender[item.sender] -= 1
                if self._of_sender[item.sender] <= 0:  # includes objects from before the last start
                    del self._of_sender[item.sender]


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
