"""The members of a team with several servers. Each request of a member may go to another server.

So the servers exchange notes in their database: who was seen when, the open queries of
`dpip rules who-has`, and the answers to those. During an outage, each knows only what it has seen.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING

import msgspec

from dpip.features.guard.inventory import Holding
from dpip.features.team.members import MAX_AGE, PATIENCE, Contact, CopiesQuery, Members
from dpip.features.team.protocol import MemberReport
from dpip.store.state.notes import Note, Notes
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from dpip.store.databases import Databases


class SharedMembers(Members):
    """The members that any server of the team has heard from."""

    def __init__(self, databases: Databases, stop: asyncio.Event) -> None:
        super().__init__(databases.catalog, stop)
        self._contact_notes = Notes(databases.state, "member")
        # Apart from the contacts, because only some requests of a member have a report.
        self._report_notes = Notes(databases.state, "member report")
        self._query_notes = Notes(databases.state, "who-has")
        self._answer_notes = Notes(databases.state, "who-has answer")
        self._in_database: dict[str, Contact] = {}
        self._exchanging = asyncio.Lock()

    async def exchange(self) -> None:
        """Tell the other servers who was seen, and share the open queries and their answers."""
        with contextlib.suppress(DatabaseUnavailable):
            async with self._exchanging:
                await asyncio.to_thread(self._write_contacts, self.contacts())
                await self._adopt_queries()
                for query in list(self._queries):
                    answers = await asyncio.to_thread(self._share, query.id, dict(query.answers))
                    for member, copies in answers.items():
                        query.add_answer(member, copies)

    async def refresh(self) -> None:
        """Learn whom the other servers have seen."""
        with contextlib.suppress(DatabaseUnavailable):
            async with self._exchanging:
                await asyncio.to_thread(self._write_contacts, self.contacts())
                for member, contact in (await asyncio.to_thread(self._read_contacts)).items():
                    # Otherwise the member has asked here in the meantime.
                    if self._seen.get(member) == self._in_database.get(member):
                        self._seen[member] = self._in_database[member] = contact

    async def save(self) -> None:
        """Also delete the notes that have expired."""
        await self.refresh()
        await super().save()
        with contextlib.suppress(DatabaseUnavailable):
            await asyncio.to_thread(self._forget_old_notes)

    async def _ask(self, query: CopiesQuery) -> None:
        note = Note(query.id, time.time(), query.subject)
        # This may fail: half an answer must not pass for the whole team's.
        await asyncio.to_thread(self._query_notes.write, [note])
        try:
            await super()._ask(query)
        finally:
            with contextlib.suppress(DatabaseUnavailable):
                await asyncio.to_thread(self._query_notes.write, [note._replace(body="")])

    async def _adopt_queries(self) -> None:
        """Ask the members that come here what other servers want to know."""
        # A query without a subject has ended. If its server was killed, it expires.
        notes = await asyncio.to_thread(self._query_notes.read, time.time() - 2 * PATIENCE)
        subjects = {note.subject: note.body for note in notes if note.body}
        self._queries = [each for each in self._queries if each.is_own or each.id in subjects]
        for query_id in subjects.keys() - {each.id for each in self._queries}:
            self._queries.append(CopiesQuery(subjects[query_id], set(), id=query_id, is_own=False))

    def _share(self, query_id: str, own: dict[str, list[Holding]]) -> dict[str, list[Holding]]:
        """Write the answers that have come here, and return those of the other servers."""
        prefix = f"{query_id} "
        notes = self._answer_notes.read(containing=prefix)
        bodies = {note.subject.removeprefix(prefix): note.body for note in notes}
        self._answer_notes.write(
            Note(prefix + member, time.time(), _as_json(own[member]))
            for member in own.keys() - bodies.keys()
        )
        return {
            member: msgspec.json.decode(bodies[member], type=list[Holding])
            for member in bodies.keys() - own.keys()
        }

    def _write_contacts(self, contacts: dict[str, Contact]) -> None:
        changed = {key: new for key, new in contacts.items() if new != self._in_database.get(key)}
        self._contact_notes.write(
            Note(member, contact.at, _as_json(contact.serial))
            for member, contact in changed.items()
        )
        self._report_notes.write(
            Note(member, contact.at, _as_json(contact.report))
            for member, contact in changed.items()
            if contact.report != self._in_database.get(member, Contact()).report
        )
        self._in_database = contacts

    def _read_contacts(self) -> dict[str, Contact]:
        reports = {note.subject: note.body for note in self._report_notes.read()}
        return {
            note.subject: Contact(
                note.at,
                msgspec.json.decode(note.body),
                msgspec.json.decode(reports.get(note.subject, "{}"), type=MemberReport),
            )
            for note in self._contact_notes.read(time.time() - MAX_AGE)
        }

    def _forget_old_notes(self) -> None:
        now = time.time()
        for notes in (self._contact_notes, self._report_notes):
            notes.forget(now - MAX_AGE)
        for notes in (self._query_notes, self._answer_notes):
            notes.forget(now - 10 * PATIENCE)


def _as_json(value: object) -> str:
    return msgspec.json.encode(value).decode()
