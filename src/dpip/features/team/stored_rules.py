"""What `state.db` has about teams: a member's copy of the rules, and the serial of a node's own."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.store.state import State


class KeptRules(NamedTuple):
    """The version of a member's rules, and when the team's node last confirmed it (epoch)."""

    serial: int
    confirmed_at: float


class Teams:
    """Teams by the hash of their node's key. At most one is joined, and only its rules hold.

    Methods raise the errors of `State`.
    """

    def __init__(self, state: State) -> None:
        self._state = state

    def choose(self, key: str) -> None:
        """Let the rules of one team hold, or of none for "". Those of others are kept."""
        if self._state.read("SELECT 1 FROM teams WHERE is_joined != (key=?)", key):
            self._state.write("UPDATE teams SET is_joined = (key=?)", key)

    def forget(self) -> None:
        """Delete the rules of all teams."""
        self._state.write("DELETE FROM teams")

    def kept(self) -> KeptRules | None:
        """Return the version of the rules that hold; None if there are none."""
        rows = self._state.read("SELECT serial, confirmed_at FROM teams WHERE is_joined")
        return KeptRules(*rows[0]) if rows else None

    def of(self, key: str) -> tuple[KeptRules, bytes] | None:
        """Return the version and the rules of a team, joined or not; None if there are none."""
        rows = self._state.read("SELECT serial, confirmed_at, rules FROM teams WHERE key=?", key)
        return (KeptRules(*rows[0][:2]), bytes(rows[0][2])) if rows else None

    def keep(
        self, key: str, serial: int, routes: Mapping[str, str], rules: bytes, now: float
    ) -> bool:
        """Store a team's rules, and let them hold. Returns False if newer ones are stored."""

        def write() -> bool:
            with self._state.transaction() as database:
                newer = "SELECT 1 FROM teams WHERE key=? AND serial>?"
                if database.execute(newer, (key, serial)).fetchall():
                    return False
                database.execute("UPDATE teams SET is_joined=0")
                row = (key, serial, now, json.dumps(routes), rules)
                database.execute("REPLACE INTO teams VALUES (?,1,?,?,?,?)", row)
            return True

        return self._state.even_if_full(write)

    def confirm(self, now: float) -> None:
        """Store that the rules that hold are current."""
        self._state.write("UPDATE teams SET confirmed_at=? WHERE is_joined", now)

    def own_serial(self, digest: str, now: float) -> int:
        """Return the serial of this node's own rules, which grows whenever their digest changes.

        It is at least the time in milliseconds, so it also grows past a restored backup.
        """
        return self._state.even_if_full(lambda: self._own_serial(digest, now))

    def _own_serial(self, digest: str, now: float) -> int:
        with self._state.transaction() as database:
            last = database.execute("SELECT digest, serial FROM own_rules").fetchone() or ("", 0)
            if last[0] == digest:
                return int(last[1])
            serial: int = max(last[1] + 1, int(now * 1000))
            database.execute("DELETE FROM own_rules")
            database.execute("INSERT INTO own_rules VALUES (?,?)", (digest, serial))
        return serial
