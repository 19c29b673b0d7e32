"""Outgoing event queue, with one lane per target.

Events are delivered at least once, in order. While a batch is being sent, its range and its
signature are in the database. After a crash, the same bytes are sent again, so that the receiver
recognises the copy. Events returned to a poll stay queued until the next poll confirms them.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING
from uuid import uuid4

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable

    from .rid import RID
    from .store import Store

logger = logging.getLogger(__name__)

MAX_PER_LANE = 100_000
BATCH_EVENTS = 200
BATCH_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Batch:
    """Events `first` to `last` of a lane, as signed JSON; `token` is from an earlier attempt."""

    first: int
    last: int
    events: list[bytes]
    token: str = ""


class Outbox:
    """The queues. Sequence numbers in each lane increase by one and are never reused."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._overflowed: set[str] = set()
        with store.change() as connection:
            # Polls of an earlier run may not have arrived, so their events are returned again.
            connection.execute("UPDATE lane SET handed=0 WHERE token=''")
            connection.execute("INSERT OR IGNORE INTO meta VALUES ('epoch', ?)", (uuid4().hex,))
        self.epoch: str = store.row("SELECT value FROM meta WHERE key='epoch'")[0]

    def push(self, event: bytes, targets: Iterable[RID], *, later: bool = False) -> None:
        """Queue an event (as signed JSON) for each target."""
        with self._store.change(later=later) as connection:
            for target in targets:
                self._append(connection, str(target), event)

    def _append(self, connection: sqlite3.Connection, target: str, event: bytes) -> None:
        connection.execute(_NEXT, (target,))
        (seq,) = connection.execute("SELECT last FROM lane WHERE target=?", (target,)).fetchone()
        connection.execute("INSERT INTO outbox VALUES (?, ?, ?)", (target, seq, event))
        if seq % 1000 == 0:
            oldest = (target, seq - MAX_PER_LANE)
            dropped = connection.execute("DELETE FROM outbox WHERE target=? AND seq<=?", oldest)
            if dropped.rowcount and target not in self._overflowed:
                self._overflowed.add(target)
                logger.warning("the queue for %s is full, dropping its oldest events", target)

    def targets(self) -> list[str]:
        """Return all targets with queued events."""
        return [row[0] for row in self._store.rows(_WAITING)]

    def batch(self, target: RID, *, limit: int = BATCH_EVENTS) -> Batch | None:
        """Return the next batch: the one already being sent, or else the oldest events."""
        sent_up_to, token = self._lane(target)
        last = sent_up_to or 1 << 62
        rows = self._store.rows(
            "SELECT seq, event FROM outbox WHERE target=? AND seq<=? ORDER BY seq LIMIT ?",
            (str(target), last, 1 << 30 if sent_up_to else limit),
        )
        if not rows:
            return None
        if not sent_up_to:
            rows = rows[: _count_that_fit(rows)]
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
        connection.execute("DELETE FROM outbox WHERE target=? AND seq<=?", (target, last))
        values = (sent_up_to, target)
        connection.execute("UPDATE lane SET handed=?, token='', failing=0 WHERE target=?", values)

    def poll(self, target: RID, limit: int = 0, *, received: int | None = None) -> Batch | None:
        """Return the events for a poll, at most `limit` (0: as many as fit into one response).

        A poll confirms the events returned before; if the client reports the last event that it
        `received`, the poll confirms only the events up to that one.
        """
        max_events = min(limit, MAX_PER_LANE) if limit > 0 else MAX_PER_LANE
        with self._store.lock:
            sent_up_to, _ = self._lane(target)
            confirmed = sent_up_to if received is None else received
            rows = self._waiting(target, confirmed, max_events)
            if confirmed or rows:  # most polls find no events, and should not write
                with self._store.change() as connection:
                    self._confirm(connection, str(target), confirmed, rows[-1][0] if rows else 0)
        return Batch(rows[0][0], rows[-1][0], [event for _, event in rows]) if rows else None

    def _waiting(self, target: RID, after: int, limit: int) -> list[tuple[int, bytes]]:
        rows: list[tuple[int, bytes]] = self._store.rows(
            "SELECT seq, event FROM outbox WHERE target=? AND seq>? ORDER BY seq LIMIT ?",
            (str(target), after, limit),
        )
        return rows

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
            connection.execute("DELETE FROM outbox WHERE target=?", (str(target),))
            connection.execute("UPDATE lane SET failing=0 WHERE target=?", (str(target),))

    def size(self, target: RID) -> int:
        """Return the number of events queued for a target."""
        count: int = self._store.row("SELECT count(*) FROM outbox WHERE target=?", (str(target),))[
            0
        ]
        return count


def _count_that_fit(rows: list[tuple[int, bytes]]) -> int:
    room = BATCH_BYTES
    for count, (_, event) in enumerate(rows):
        room -= len(event)
        if room < 0:
            return max(count, 1)
    return len(rows)


_WAITING = """
SELECT target FROM lane WHERE EXISTS (SELECT 1 FROM outbox WHERE outbox.target=lane.target)
"""
_NEXT = """
INSERT INTO lane (target, last) VALUES (?, 1)
ON CONFLICT (target) DO UPDATE SET last=last+1
"""
