"""When each token was last used, for `dpip private token list`."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.store.state.notes import Note, Notes

if TYPE_CHECKING:
    from dpip.store.state.state import State

PRECISION = 600.0
"""Seconds by which the stored time may lag. A member uses its token every few seconds."""


class TokenUses:
    """The last uses by the ID of the token, in seconds since the epoch. Thread-safe."""

    def __init__(self, state: State) -> None:
        self._notes = Notes(state, "token use")
        self._latest: dict[str, float] = {}
        self._saved: dict[str, float] = {}

    def record(self, token_id: str) -> None:
        """Note in memory that a token is being used."""
        self._latest[token_id] = time.time()

    def save(self, precision: float = PRECISION) -> None:
        """Store the times that have moved on by more than `precision` seconds. Blocks."""
        latest = self._latest.copy()
        due = {key: at for key, at in latest.items() if at > self._saved.get(key, 0) + precision}
        # On a full disk, or without the database, the next call tries again.
        with contextlib.suppress(DpipError):
            self._notes.write(Note(token_id, at) for token_id, at in due.items())
            self._saved.update(due)

    def read(self) -> dict[str, float]:
        """Return the last uses on any server. Blocks. Raises the errors of `State`."""
        self.save(precision=0)
        return {note.subject: note.at for note in self._notes.read()}
