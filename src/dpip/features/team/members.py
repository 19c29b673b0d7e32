"""The members that a team server has heard from, and its queries to them.

Nothing can reach a member. So a query waits until the member next asks for the rules; the
node makes it do so by answering the `AwaitEvents` that the member has left open.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.times import moment
from dpip.features.guard.rules import DAY
from dpip.features.identity.rules import fixed_part_of
from dpip.features.team.membership import INTERVAL
from dpip.features.team.protocol import HOLD, MemberReport
from dpip.store.state.restores import MEMBERS_MARK

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.guard.inventory import Holding
    from dpip.store.catalog.catalog import Catalog

MAX_MACHINES = 500
"""Machines that are listed for one invitation. Whoever has it can make up any number of names."""
MAX_AGE = 30 * DAY
"""Seconds after which an inactive member is forgotten: at the next start, or to make room."""
SAVE_INTERVAL = 60.0
PATIENCE = INTERVAL + 10
"""Seconds in which a member that is connected asks for the rules."""
ALL_JOBS = "CI jobs"
"""Stands in the place of a machine, for all jobs of one invitation or trust rule."""
CHECK_INTERVAL = 0.1
"""Seconds between comparisons of the rules, which have many sources, while members wait."""


class Contact(msgspec.Struct, frozen=True):
    """When a member last asked (epoch), the serial of the rules that it had, and its report."""

    at: float = 0.0
    serial: int | None = None
    report: MemberReport = MemberReport()


@dataclass(eq=False)
class CopiesQuery:
    """A question of `dpip rules who-has`, and the members that are still `waiting` to answer."""

    subject: str
    waiting: set[str]
    answers: dict[str, list[Holding]] = field(default_factory=dict)
    is_answered: asyncio.Event = field(default_factory=asyncio.Event)
    id: str = field(default_factory=lambda: secrets.token_hex(8))
    is_own: bool = True
    """False if another server of the team has asked it."""
    time_for_jobs: float = 0.0
    """Seconds for which it stays open in any case, so that running CI jobs can answer."""

    def add_answer(self, member: str, copies: list[Holding]) -> None:
        """Take the copies that a member has."""
        self.answers[member] = copies
        self.waiting.discard(member)
        if not self.waiting:
            self.is_answered.set()


class Members:
    """Members by a label with the name of their invitation, which they cannot choose.

    They are kept in the catalog, so that those who are away are still missed after a restart.
    `stop` ends all waiting, for which a server that stops would wait.
    """

    def __init__(self, catalog: Catalog, stop: asyncio.Event) -> None:
        self._stop = stop
        self._catalog = catalog
        self._seen: dict[str, Contact] = {}
        """By label: the name of the invitation, a comma, and that of the machine."""
        self._queries: list[CopiesQuery] = []
        self._watching: asyncio.Task[None] | None = None
        self.waiting = 0
        """The number of members in `await_change`."""
        self._is_saved = True
        with contextlib.suppress(DpipError, msgspec.DecodeError):
            kept = catalog.get_mark(MEMBERS_MARK) or "{}"
            self._seen = _recent(msgspec.json.decode(kept, type=dict[str, Contact]))

    async def save(self) -> None:
        """Store who was seen when, unless nobody was since the last time."""
        if not self._is_saved:
            self._is_saved = True
            text = msgspec.json.encode(self._seen).decode()
            with contextlib.suppress(DpipError):  # as on a full disk; the next query tries again
                await asyncio.wrap_future(self._catalog.set_mark(MEMBERS_MARK, text))

    async def exchange(self) -> None:
        """Share contacts, queries and answers with the team's other servers, if it has any."""

    async def refresh(self) -> None:
        """Learn whom those have seen."""

    def note(self, member: str, serial: int | None, report: MemberReport | None) -> None:
        """Keep what a listed member says about itself. Without a report, its last one stays."""
        if (last := self._seen.get(member)) is not None:
            self._seen[member] = Contact(last.at, serial, report or last.report)

    def contacts(self) -> dict[str, Contact]:
        """Return the last contact of each member."""
        return dict(self._seen)

    async def await_change(self, version: Callable[[], object]) -> None:
        """Return when `version()` changes, at a new query, or after HOLD seconds."""
        # One task serves all who wait.
        if self._watching is None or self._watching.done():
            self._watching = asyncio.create_task(self._watch(version, self._state(version)))
        self.waiting += 1
        try:
            await asyncio.wait([self._watching], timeout=HOLD)
        finally:
            self.waiting -= 1

    async def _watch(self, version: Callable[[], object], known: object) -> None:
        with contextlib.suppress(DpipError):
            while self.waiting and not self._stop.is_set():
                if self._state(version) != known:
                    return
                await asyncio.sleep(CHECK_INTERVAL)

    def _state(self, version: Callable[[], object]) -> object:
        return version(), *self._queries

    def admit(self, invitation: str, member: str) -> bool:
        """Return whether a member is listed, or its invitation has room for one more.

        Newcomers never displace others, or made-up names could hide real machines from `who_has`.
        """
        if member in self._seen:
            return True
        self._seen = _recent(self._seen)
        # A person must not get more room by changing their user name.
        holder = fixed_part_of(invitation.partition(", ")[0])
        names = (label.partition(", ")[0] for label in self._seen)
        own = [name for name in names if fixed_part_of(name) == holder]
        if len(own) < MAX_MACHINES:
            return True
        # One line says that the list is incomplete. It counts as a machine that lacks the rules,
        # and is too old to be waited for.
        self._seen[f"{own[0]}, more than {MAX_MACHINES} machines"] = Contact(time.time() - PATIENCE)
        self._is_saved = False
        return False

    def wanted_from(self, member: str, listed_as: str | None = None) -> list[str]:
        """Note that a member is connected; return the subjects that it has to report on."""
        label = listed_as or member
        last = self._seen.get(label, Contact())
        self._seen[label] = msgspec.structs.replace(last, at=time.time())
        self._is_saved = False
        return [each.subject for each in self._queries if member not in each.answers]

    def report(self, member: str, subject: str, copies: list[Holding]) -> None:
        """Take the answer of a member that is listed."""
        for query in self._queries:
            # Jobs are not listed one by one, so only this limits their made-up names.
            has_room = member in self._seen or len(query.answers) < len(self._seen) + MAX_MACHINES
            if query.subject == subject and has_room:
                query.add_answer(member, copies)

    async def who_has(
        self, subject: str, time_for_jobs: float = 0.0
    ) -> dict[str, list[Holding] | str]:
        """Return each member's copies of a subject, or a string that says why it did not answer.

        Nobody knows which CI jobs have ended. If one was connected a moment ago, those that still
        run get `time_for_jobs` seconds to answer.
        """
        await self.refresh()
        recent = time.time() - PATIENCE
        connected = {name for name, contact in self._seen.items() if contact.at > recent}
        jobs = set(filter(_is_for_jobs, connected))
        query = CopiesQuery(subject, connected - jobs, time_for_jobs=time_for_jobs if jobs else 0.0)
        self._queries.append(query)
        try:
            if connected:
                await self._ask(query)
        finally:
            self._queries.remove(query)
        unanswered = {
            name: f"last seen {moment(c.at)}"
            for name, c in self._seen.items()
            if not _is_for_jobs(name)
        }
        return {**unanswered, **query.answers}

    async def _ask(self, query: CopiesQuery) -> None:
        await asyncio.sleep(query.time_for_jobs)
        if query.waiting:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(query.is_answered.wait(), PATIENCE)


def _is_for_jobs(label: str) -> bool:
    return label.endswith(f", {ALL_JOBS}")


def _recent(contacts: dict[str, Contact]) -> dict[str, Contact]:
    oldest = time.time() - MAX_AGE
    return {name: contact for name, contact in contacts.items() if contact.at > oldest}
