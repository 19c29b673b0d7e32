"""Outgoing event queue, with one lane per target.

Events are delivered in order, and at least once unless a quota is full. While a batch is being
sent, its range and its signature are in the database. After a crash, the same bytes are sent again,
so that the receiver recognises the copy. Events returned to a poll stay queued until the next poll
confirms them.

Each lane has its own copy of an event, so a few messages and many subscribers could fill the disk.
The lanes therefore share a quota. When it is full, the longest lanes are emptied, and the others
lose nothing.
"""

from __future__ import annotations

import logging
import time
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING
from uuid import uuid4

from .rid import RID, KoiNetNode

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Iterable

    from .store import Store

logger = logging.getLogger(__name__)

_MAX_SKIP = 10**15
MAX_PER_LANE = 100_000
BATCH_EVENTS = 200
BATCH_BYTES = 1 << 20
"""The size of the events in one delivery, or in the response to one poll."""
MAX_QUEUED_BYTES = 256 << 20
"""The disk space for all lanes together, except those of strangers."""
MAX_QUEUED_FOR_STRANGERS = 16 << 20
PAUSE_SECONDS = 60.0
"""How long an emptied lane gets no events, unless its target polls. Otherwise a node under attack
would do nothing but write and delete them."""


@dataclass(frozen=True, slots=True)
class Batch:
    """Events `first` to `last` of a lane, as signed JSON; `token` is from an earlier attempt."""

    first: int
    last: int
    events: list[bytes]
    token: str = ""


@dataclass(slots=True)
class _Quota:
    """The disk space that a group of lanes may take and does take, in bytes."""

    limit: int
    used: int = 0
    by_target: Counter[str] = field(default_factory=Counter)

    def add(self, target: str, size: int) -> None:
        self.used += size
        self.by_target[target] += size
        if self.by_target[target] <= 0:
            del self.by_target[target]


class Outbox:
    """The queues. Sequence numbers in each lane increase by one and are never reused."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.is_stranger: Callable[[KoiNetNode | None], bool] = lambda _: False
        """Returns True for the targets that share the smaller quota. Set it before the start."""
        self._overflowed: set[str] = set()
        self._paused_until: dict[str, float] = {}
        self._quotas: dict[bool, _Quota] = {}
        self._counted_at_rollback: int | None = None
        with store.change() as connection:
            # Polls of an earlier run may not have arrived, so their events are returned again.
            connection.execute("UPDATE lane SET handed=0 WHERE token=''")
            connection.execute("INSERT OR IGNORE INTO meta VALUES ('epoch', ?)", (uuid4().hex,))
        self.epoch: str = store.row("SELECT value FROM meta WHERE key='epoch'")[0]

    def push(self, event: bytes, targets: Iterable[RID], *, later: bool = False) -> None:
        """Queue an event (as signed JSON) for each target."""
        with self._store.change(later=later) as connection:
            now = time.monotonic()
            for target in targets:
                if self._paused_until.get(str(target), now) <= now:
                    self._append(connection, str(target), event)

    def _append(self, connection: sqlite3.Connection, target: str, event: bytes) -> None:
        quota = self._quota_of(target)
        connection.execute(_NEXT, (target,))
        (seq,) = connection.execute("SELECT last FROM lane WHERE target=?", (target,)).fetchone()
        connection.execute("INSERT INTO outbox VALUES (?, ?, ?)", (target, seq, event))
        quota.add(target, _space(target, len(event)))
        if seq % 1000 == 0:
            dropped = self._delete(connection, target, seq - MAX_PER_LANE)
            if dropped and target not in self._overflowed:
                self._overflowed.add(target)
                logger.warning("the queue for %s is full, dropping its oldest events", target)
        if quota.used > quota.limit:
            self._make_room(connection, quota)

    def _make_room(self, connection: sqlite3.Connection, quota: _Quota) -> None:
        """Empty the longest lanes, until a quarter of the quota is free."""
        now = time.monotonic()
        self._paused_until = {lane: end for lane, end in self._paused_until.items() if end > now}
        emptied = []
        for target, _ in quota.by_target.most_common():
            if quota.used <= quota.limit * 3 // 4:
                break
            self._empty(connection, target)
            self._paused_until[target] = now + PAUSE_SECONDS
            emptied.append(target)
        logger.warning(
            "the outgoing queues are full: emptied %d of them; the longest was for %.200s",
            len(emptied),
            emptied[0],
        )

    def _quota_of(self, target: str) -> _Quota:
        """Return the quota of a lane. Call it before changing the lane, inside the transaction."""
        if self._counted_at_rollback != self._store.rollbacks:
            # At the first use, and whenever a transaction has failed.
            self._counted_at_rollback = self._store.rollbacks
            self._quotas = {False: _Quota(MAX_QUEUED_BYTES), True: _Quota(MAX_QUEUED_FOR_STRANGERS)}
            for lane, length, count in self._store.rows(_LENGTHS):
                self._quota_of(lane).add(lane, count * _space(lane, length))
        for quota in self._quotas.values():
            if target in quota.by_target:
                return quota
        node = RID.from_string(target)
        return self._quotas[self.is_stranger(node if isinstance(node, KoiNetNode) else None)]

    def _delete(self, connection: sqlite3.Connection, target: str, last: int) -> int:
        """Delete the events of a lane up to `last`, and return their number."""
        quota, values = self._quota_of(target), (target, last)
        query = "SELECT length(event) FROM outbox WHERE target=? AND seq<=?"
        sizes = [_space(target, length) for (length,) in connection.execute(query, values)]
        connection.execute("DELETE FROM outbox WHERE target=? AND seq<=?", values)
        quota.add(target, -sum(sizes))
        return len(sizes)

    def _empty(self, connection: sqlite3.Connection, target: str) -> None:
        self._delete(connection, target, _ALL)
        connection.execute("UPDATE lane SET handed=0, token='' WHERE target=?", (target,))

    def targets(self) -> list[str]:
        """Return all targets with queued events."""
        return [row[0] for row in self._store.rows(_WAITING)]

    def batch(self, target: RID, *, limit: int = BATCH_EVENTS) -> Batch | None:
        """Return the next batch: the one already being sent, or else the oldest events."""
        sent_up_to, token = self._lane(target)
        rows = []
        if sent_up_to:
            query = "SELECT seq, event FROM outbox WHERE target=? AND seq<=? ORDER BY seq"
            rows = self._store.rows(query, (str(target), sent_up_to))
        if not rows:
            # If a batch was being sent, it has been dropped, and its signature is of no use.
            rows, token = self._store.rows_up_to(BATCH_BYTES, _AFTER, (str(target), 0, limit)), ""
        if not rows:
            return None
        return Batch(rows[0][0], rows[-1][0], [event for _, event in rows], token)

    def _lane(self, target: RID) -> tuple[int, str]:
        row = self._store.row("SELECT handed, token FROM lane WHERE target=?", (str(target),))
        return (0, "") if row is None else row

    def attempt(self, target: RID, last: int, token: str) -> None:
        """Record that a batch up to `last` is being sent, signed with `token`."""
        with self._store.change() as connection:
            connection.execute(
                "UPDATE lane SET handed=?, token=? WHERE target=?", (last, token, str(target))
            )

    def confirm(self, target: RID, last: int) -> None:
        """Delete the events up to `last`, which the target has received."""
        with self._store.change() as connection:
            self._confirm(connection, str(target), last)

    def _confirm(
        self, connection: sqlite3.Connection, target: str, last: int, sent_up_to: int = 0
    ) -> None:
        self._delete(connection, target, last)
        values = (sent_up_to, target)
        connection.execute("UPDATE lane SET handed=?, token='', failing=0 WHERE target=?", values)

    def poll(self, target: RID, limit: int = 0, *, received: int | None = None) -> Batch | None:
        """Return the events for a poll, at most `limit` (0: as many as fit into one response).

        A poll confirms the events returned before; if the client reports the last event that it
        `received`, the poll confirms only the events up to that one.
        """
        max_events = min(limit, MAX_PER_LANE) if limit > 0 else MAX_PER_LANE
        with self._store.lock:
            if received and self._is_ahead(str(target), received):
                if received < _MAX_SKIP:
                    self._renumber_above(str(target), received)
                else:
                    received = 0  # No lane has got so far, and its numbers must fit into 18 digits.
            sent_up_to, _ = self._lane(target)
            confirmed = sent_up_to if received is None else received
            self._paused_until.pop(str(target), None)
            rows = self._store.rows_up_to(BATCH_BYTES, _AFTER, (str(target), confirmed, max_events))
            if confirmed or rows:  # most polls find no events, and should not write
                with self._store.change() as connection:
                    self._confirm(connection, str(target), confirmed, rows[-1][0] if rows else 0)
        return Batch(rows[0][0], rows[-1][0], [event for _, event in rows]) if rows else None

    def _is_ahead(self, target: str, received: int) -> bool:
        query = "SELECT 1 FROM lane WHERE last<? AND target=?"
        return self._store.row(query, (received, target)) is not None

    def _renumber_above(self, target: str, received: int) -> None:
        """Skip the numbers that the target has seen before a backup of this node was restored."""
        with self._store.change() as connection:
            connection.execute("UPDATE outbox SET seq=seq+? WHERE target=?", (received, target))
            connection.execute("UPDATE lane SET last=last+? WHERE target=?", (received, target))

    def take_back_poll(self, target: RID) -> None:
        """Note that the answer to a poll was not sent. The next poll must not confirm it."""
        with self._store.change() as connection:
            connection.execute("UPDATE lane SET handed=0 WHERE target=?", (str(target),))

    def failed(self, target: RID, now: datetime) -> timedelta:
        """Record that a target is unreachable; return for how long it has been."""
        moment = int(now.timestamp())
        with self._store.change() as connection:
            connection.execute(
                "UPDATE lane SET failing=? WHERE target=? AND failing=0", (moment, str(target))
            )
        row = self._store.row("SELECT failing FROM lane WHERE target=?", (str(target),))
        return timedelta(seconds=max(0, moment - row[0]) if row else 0)

    def unreachable(self) -> dict[str, tuple[datetime, int]]:
        """Return the unreachable targets: since when, and the number of queued events."""
        rows = self._store.rows(
            "SELECT target, failing, (SELECT count(*) FROM outbox WHERE outbox.target=lane.target)"
            " FROM lane WHERE failing>0"
        )
        return {target: (datetime.fromtimestamp(at, UTC), count) for target, at, count in rows}

    def drop(self, target: RID) -> None:
        """Delete all events for a target that no longer exists."""
        with self._store.change() as connection:
            self._empty(connection, str(target))
            connection.execute("UPDATE lane SET failing=0 WHERE target=?", (str(target),))

    def size(self, target: RID) -> int:
        """Return the number of events queued for a target."""
        count: int = self._store.row("SELECT count(*) FROM outbox WHERE target=?", (str(target),))[
            0
        ]
        return count


def _space(target: str, length: int) -> int:
    """Return the disk space of a queued event with `length` bytes."""
    size = len(target.encode()) + length + 50
    # SQLite gives a row of this table whole pages of its own if it exceeds a quarter of one.
    return size + 4096 if size > 1000 else size


_ALL = 1 << 62
_AFTER = "SELECT seq, event FROM outbox WHERE target=? AND seq>? ORDER BY seq LIMIT ?"
_LENGTHS = "SELECT target, length(event), count(*) FROM outbox GROUP BY 1, 2"
_WAITING = """
SELECT target FROM lane WHERE EXISTS (SELECT 1 FROM outbox WHERE outbox.target=lane.target)
"""
_NEXT = """
INSERT INTO lane (target, last) VALUES (?, 1)
ON CONFLICT (target) DO UPDATE SET last=last+1
"""
