"""How a database that has gone back in time learns of that, and gets its private names back.

Nothing inside a database shows that it is from an earlier dump. So after each change, its writer
leaves a *marker* in the bucket, which a restore of the database does not touch. The name of a
marker says how far the database had come, and its content is a `StateSummary`: all private names.
A database that has the change in that name is not behind, and nobody reads the content.

Otherwise the summary is merged into the database, as a member's receipt would be
(docs/design.md#restored-servers): the names stay private, the loss is listed, and the team waits
for `dpip team resume`. A server's own copy is merged in the same way, which needs no bucket.

A bucket has no locks, and a slow request may arrive after a later one. So no marker is ever
overwritten by another. A writer adds its own, and only then deletes those which the database has
or has merged. After a race or a crash there are several for a moment, and each of them is true.

`database.py` decides when all this runs. Functions raise the errors of psycopg or sqlite3.
"""

from __future__ import annotations

import json
import logging
import time
from typing import TYPE_CHECKING

import msgspec

from dpip.archives import RemoteStoreError
from dpip.base.errors import UsageError
from dpip.base.times import moment
from dpip.features.servers.postgres.checks import count_rows
from dpip.features.servers.postgres.markers import Marker
from dpip.features.servers.postgres.model import incomplete
from dpip.simple.routing import DEFAULT_SOURCE, TEAM, Routes, project_of
from dpip.store.quarantine import Quarantine
from dpip.store.state import lost_changes, owner_log, revocations
from dpip.store.state.lost_names import lost_names
from dpip.store.state.owner_log import MAKING_PUBLIC, Step

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager

    from dpip.features.servers.postgres.markers import Markers
    from dpip.features.servers.postgres.model import Position
    from dpip.store.state.sql import SqlConnection

log = logging.getLogger(__name__)
MAX_QUARANTINES = 1000
"""A mirror knows of many more, and each change writes a marker."""


class StateSummary(msgspec.Struct, frozen=True):
    """What a state had at one time. The first three fields are those of `KnownNames`."""

    issued_at: float
    routes: dict[str, str]
    made_public: dict[str, float]
    rules: dict[str, float] = {}
    """The time of the last rule entry for each topic."""
    revoked: list[str] = []
    """The IDs of tokens, trust rules and removals of people."""
    followed: list[str] = []
    """The followed indexes and snapshots, without their gateways, which may have passwords."""
    pins: dict[str, float] = {}
    """When each pin, by its CID and name, was last made or withdrawn."""
    quarantines: list[Quarantine] = []
    """The newest of upstream's. After it has deleted such a project, nobody can ask it again."""


class RestoreDetector:
    """Writes markers, and merges those that the database lacks. Thread-safe; methods block.

    `snapshot` reads the complete database and gives its position, and `locked` writes to it.
    Methods raise DatabaseUnavailable.
    """

    def __init__(
        self,
        markers: Markers,
        snapshot: Callable[[], AbstractContextManager[tuple[SqlConnection, Position]]],
        locked: Callable[[], AbstractContextManager[SqlConnection]],
    ) -> None:
        self._markers = markers
        self._snapshot = snapshot
        self._locked = locked
        self._counted: Marker | None = None
        """The marker whose rows were last counted, which takes a while in a large database."""
        self.failure = ""
        """Why the bucket has failed in the last `update`."""

    def update(self, *, is_thorough: bool = False) -> bool:
        """Merge the markers that the database is behind, and leave one for its position.

        Returns False if the bucket has failed. `is_thorough` counts the rows even if nothing seems
        to have changed.
        """
        try:
            while not self._try_to_update(is_thorough=is_thorough):
                pass
        except RemoteStoreError as error:
            self.failure = str(error.strerror)
            return False
        self.failure = ""
        return True

    def update_unless_down(self) -> None:
        """Like `update`, but no block waits for a bucket that is down. Servers catch up later."""
        if self.failure or not self.update():
            log.warning("the bucket has no record of this change yet: %s", self.failure)

    def _try_to_update(self, *, is_thorough: bool) -> bool:
        # The bucket comes first. A marker is written after its commit, so the snapshot has its
        # change unless that was lost.
        found = self._markers.find()
        with self._snapshot() as (database, current):
            is_counted = not is_thorough and found == [self._counted]
            if is_counted and found[0].change_id == current.change_id:
                return True
            own = Marker.of(current, count_rows(database))
            if _has_more_rows(found, own):
                raise incomplete("it has fewer rows than its marker in the bucket says")
            unknown = {
                marker: _proves_loss(database, marker, own)
                for marker in found
                if not (has_change(database, marker) or has_merged(database, marker))
            }
            summary = None if own in found else summarize(database, time.time())
        for marker, is_loss in unknown.items():
            content = self._markers.read(marker)
            if content is None or self.merge(current, marker, _decode(content), is_loss=is_loss):
                return False
        if summary is not None:
            self._markers.write(own, msgspec.json.encode(summary))
        for marker in found:
            # That of a newer database is not this one's to delete.
            if marker != own and marker.created <= own.created:
                self._markers.delete(marker)
        self._counted = own
        return True

    def merge(
        self,
        current: Position,
        change: Position | Marker,
        summary: StateSummary | None,
        *,
        is_loss: bool,
    ) -> bool:
        """Record that the database at `current` lacks a change; return whether it does.

        Unless the change `is_loss` for certain, only a missing private name shows that. `summary`
        is None for a damaged marker.
        """
        if not is_loss:
            with self._snapshot() as (database, _):
                own = summarize(database, time.time())
            if summary is None or not lost_names(summary, own).names:
                return False
        who = "the marker in the bucket" if isinstance(change, Marker) else "a server's copy"
        with self._locked() as database:
            # Another server may have been faster, or there was another restore.
            if has_change(database, current) and not has_merged(database, change):
                _record_loss(database, change.change_id, summary, who)
        return True

    def knows_of_more_rows(self, copy: Marker) -> bool:
        """Return whether the bucket shows that a copy lacks rows which its position stands for."""
        try:
            return _has_more_rows(self._markers.find(), copy)
        except RemoteStoreError:
            return False  # If the bucket is down too, this copy may be all that is left.


def _has_more_rows(found: list[Marker], own: Marker) -> bool:
    return any(marker.change_id == own.change_id and marker.rows > own.rows for marker in found)


def _proves_loss(database: SqlConnection, marker: Marker, own: Marker) -> bool:
    """Return whether a marker whose change a database lacks is from the database's lost future."""
    if marker.database_id == own.database_id:
        return True
    # A newer database may be a trial of a backup, whose mere existence must not stop the team.
    if marker.created > own.created:
        return False
    return marker.change_number > (copied_until(database, marker.database_id) or 0)


def summarize(database: SqlConnection, at: float) -> StateSummary:
    """Return what a database or a copy has. `at` is when it was last known to be current."""

    def rows(query: str, *values: object) -> list[tuple[str, ...]]:
        return database.execute(query, values).fetchall()

    # As in the team's rules, the URL of another index is left out: it may hold a password.
    routes = {
        pattern: source if source == DEFAULT_SOURCE else TEAM
        for pattern, source in rows("SELECT pattern, source FROM routes")
    }
    pages = rows("SELECT DISTINCT project FROM uploads")
    steps = ",".join("?" * len(MAKING_PUBLIC))
    made_public = f"SELECT subject, max(at) FROM owner_log WHERE step IN ({steps}) GROUP BY subject"
    rules = rows("SELECT topic, max(at) FROM rulings GROUP BY topic")
    revoked = rows("SELECT subject FROM owner_log WHERE step=?", Step.REVOKE)
    followed = rows("SELECT value FROM team_settings WHERE name='followed_indexes'")
    pins = rows("SELECT cid, name, at FROM team_pins")
    bodies = rows("SELECT body FROM quarantines WHERE source=?", DEFAULT_SOURCE)
    quarantines = (msgspec.json.decode(body, type=Quarantine) for (body,) in bodies)
    in_force = sorted((x for x in quarantines if x.blocks_anything), key=lambda x: -x.since)
    return StateSummary(
        issued_at=at,
        routes=routes | {page: TEAM for (page,) in pages if page == project_of(page)},
        made_public={name: float(at) for name, at in rows(made_public, *MAKING_PUBLIC)},
        rules={topic: float(at) for topic, at in rules},
        revoked=[token_id for (token_id,) in revoked],
        followed=[x.partition("@")[0] for (value,) in followed for x in json.loads(value)],
        pins={f"{cid} ({name})": float(at) for cid, name, at in pins},
        # With their files: those that the index deletes stay covered after the end.
        quarantines=in_force[:MAX_QUARANTINES],
    )


def _decode(content: bytes) -> StateSummary | None:
    """Return the content of a marker; None if it is damaged."""
    try:
        summary = msgspec.json.decode(content, type=StateSummary)
        # One invalid route in the database would stop all servers.
        routes = Routes.from_patterns(summary.routes).patterns()
        Routes.from_patterns(dict.fromkeys(summary.made_public, DEFAULT_SOURCE))
    except (msgspec.DecodeError, UsageError):
        return None
    return msgspec.structs.replace(summary, routes=routes)


def has_change(database: SqlConnection, change: Position | Marker) -> bool:
    """Return whether a database has a change."""
    query = "SELECT 1 FROM dpip_changes WHERE change_number=? AND change_id=?"
    return bool(database.execute(query, (change.change_number, change.change_id)).fetchone())


def has_merged(database: SqlConnection, change: Position | Marker) -> bool:
    """Return whether a database knows already that it has lost a change."""
    query = "SELECT 1 FROM owner_log WHERE step=? AND subject=?"
    return bool(database.execute(query, (Step.RESTORE, change.change_id)).fetchone())


def copied_until(database: SqlConnection, database_id: str) -> int | None:
    """Return the last change of an earlier database, if this one was filled from a copy of that."""
    query = "SELECT change_number FROM dpip_copied_from WHERE database_id=?"
    row = database.execute(query, (database_id,)).fetchone()
    return row[0] if row else None


def is_waiting_since(database: SqlConnection, at: float) -> bool:
    """Return whether the owner has yet to give up the changes until a time."""
    query = "SELECT 1 FROM team_recovery WHERE is_waiting=1 AND resumed_at<?"
    return bool(database.execute(query, (at,)).fetchone())


def _record_loss(
    database: SqlConnection, change_id: str, summary: StateSummary | None, who: str
) -> None:
    """Record in a locked database that it lacks a change, and what was known at that change."""
    own = summarize(database, time.time())
    if summary is None:
        lost_changes.note(database, f"any private names that are newer, because {who} is damaged")
        summary = StateSummary(own.issued_at, {}, {})
    if lost_changes.start_waiting(database, summary.issued_at):
        log.warning(
            "the team's database has gone back in time, as %s shows: see what it has lost with"
            " `dpip team`, and then run `dpip team resume`",
            who,
        )
        lost_changes.note(database, "the last changes before the restore, such as new uploads")
    lost_changes.take_back_names(database, summary, own, who)
    lost_changes.take_back_quarantines(database, summary.quarantines)
    # These are only listed. Unlike a receipt, a marker is not signed, and a block may have been
    # lifted: whoever can write to the bucket must not be able to make rules.
    for topic, at in summary.rules.items():
        if at > own.rules.get(topic, 0.0):
            subject = topic.partition(" False ")[2]
            lost_changes.note(database, f"the rule about {subject} of {moment(at)}")
    for index in set(summary.followed) - set(own.followed):
        lost_changes.note(database, f"using the snapshot or index {index}")
    for pin, at in summary.pins.items():
        if at > own.pins.get(pin, 0.0):
            lost_changes.note(
                database, f"the change of the pin {pin.partition(' ')[0]} of {moment(at)}"
            )
    for revoked_id in set(summary.revoked) - set(own.revoked):
        if found := revocations.find(database, revoked_id):
            lost_changes.note(database, f"revoking {' '.join(found)} ({revoked_id})")
    detail = f"changes until {moment(summary.issued_at)} were lost"
    owner_log.add(database, Step.RESTORE, change_id, who, detail)
