"""What servers observe and tell each other, such as when a token was last used.

Unlike the rest of the state, notes change all the time and are no rules. So with PostgreSQL they
take no lock, make no server reload its rules, and cannot be read during an outage.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.store.state.sql import insert_into

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.store.state.state import State

_COLUMNS = ("kind", "subject", "at", "body")
_INSERT = f"{insert_into('notes', _COLUMNS)} ON CONFLICT (kind, subject)"


class Note(NamedTuple):
    """One observation. `at` is in seconds since the epoch."""

    subject: str
    at: float
    body: str = ""


class Notes:
    """The notes of one kind, one for each subject. Methods block, and raise as `State` does."""

    def __init__(self, state: State, kind: str) -> None:
        self._state = state
        self._kind = kind

    def write(self, notes: Iterable[Note]) -> None:
        """Store notes. Of two about one subject, the later one stays."""
        update = "DO UPDATE SET at=excluded.at, body=excluded.body WHERE notes.at<=excluded.at"
        # In a fixed order, or two servers could each wait for a row that the other has locked.
        if rows := [(self._kind, *note) for note in sorted(notes)]:
            with self._state.transaction_for_notes() as database:
                database.executemany(f"{_INSERT} {update}", rows)

    def add_if_new(self, note: Note) -> bool:
        """Store a note unless its subject has one, and return whether it had none."""
        with self._state.transaction_for_notes() as database:
            return bool(database.execute(f"{_INSERT} DO NOTHING", (self._kind, *note)).rowcount)

    def read(self, since: float = 0.0, containing: str = "") -> list[Note]:
        """Return the notes after a time whose subject contains a name or a hash."""
        query = "SELECT subject, at, body FROM notes WHERE kind=? AND at>? AND subject LIKE ?"
        with self._state.transaction_for_notes() as database:
            rows = database.execute(query, (self._kind, since, f"%{containing}%")).fetchall()
        return [Note(*row) for row in rows]

    def forget(self, before: float) -> None:
        """Delete the notes from before a time."""
        with self._state.transaction_for_notes() as database:
            database.execute("DELETE FROM notes WHERE kind=? AND at<?", (self._kind, before))
