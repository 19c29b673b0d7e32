"""What `state.db` has about teams: a member's copy of the rules, and the serial of a node's own."""

from __future__ import annotations

import json
import secrets
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import UsageError
from dpip.simple.routing import TEAM
from dpip.store.state import owner_log
from dpip.store.state.owner_log import Step
from dpip.store.state.sql import insert_into, upsert_into

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.store.databases import Databases
    from dpip.store.state.state import State

SETTING_LOST = "this node has the rules of a team, but the setting team is missing"
SETTING_LOST_HINT = (
    "run `dpip join` with your invitation, or in CI give this step the variable DPIP_TEAM;"
    " a job that is to have no team needs another DPIP_HOME, or `dpip leave`, which ends the"
    " rules, and makes the team's names public here"
)
REFUSED = -1.0
"""In place of the time at which rules were confirmed: they no longer count as the team's."""
_KEEP_RULES = upsert_into("teams", "key", "is_joined", "serial", "confirmed_at", "routes", "rules")
_ADD_SERIAL = "INSERT INTO known_serials (highest, lowest) VALUES (?,?) ON CONFLICT DO NOTHING"
_OF_LAST_RULES = "FROM own_rules WHERE serial=(SELECT MAX(highest) FROM known_serials)"
_LAST_ISSUED = f"SELECT digest, serial {_OF_LAST_RULES}"


class RulesOutdated(Exception):
    """Another server has made a change. With a new serial, these rules would undo it on members."""


class KeptRules(NamedTuple):
    """The version of a member's rules, and when the team server last confirmed it (epoch)."""

    serial: int
    confirmed_at: float

    @property
    def is_refused(self) -> bool:
        """Whether the server has refused the member since it last confirmed the rules."""
        return self.confirmed_at == REFUSED


class Teams:
    """Teams by the hash of their node's key. At most one is joined, and only its rules hold.

    Methods raise the errors of `State`.
    """

    def __init__(self, state: State) -> None:
        self._state = state

    def choose(self, key: str) -> None:
        """Let the rules of one team hold. Those of others are kept.

        `key` is "" if the setting `team` is missing. That alone ends no rules, because the file
        with the setting may just be lost. They end if `dpip leave` was run, which may have been on
        another machine that shares the home.
        """
        if not self._state.read("SELECT 1 FROM teams WHERE is_joined != (key=?)", key):
            return
        if key or self.has_left():
            self._state.write_locally("UPDATE teams SET is_joined = (key=?)", key)

    def has_left(self) -> bool:
        """Return whether the log says that the home has left its team, and joined none since."""
        entries = self._state.logged(Step.JOIN, Step.LEAVE)
        return bool(entries) and entries[-1].step == Step.LEAVE

    def forget(self) -> None:
        """Delete the rules of all teams."""
        self._state.write_locally("DELETE FROM teams")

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
            with self._state.local_transaction() as database:
                newer = "SELECT 1 FROM teams WHERE key=? AND serial>?"
                if database.execute(newer, (key, serial)).fetchall():
                    return False
                database.execute("UPDATE teams SET is_joined=0")
                database.execute(_KEEP_RULES, (key, 1, serial, now, json.dumps(routes), rules))
            return True

        return self._state.even_if_full(write)

    def confirm(self, now: float) -> None:
        """Store that the rules that hold are current, or with REFUSED, that they will not be."""
        self._state.write_locally("UPDATE teams SET confirmed_at=? WHERE is_joined", now)

    def last_issued(self) -> tuple[str, int] | None:
        """Return digest and serial of the last rules; None if members have returned later ones."""
        rows = self._state.read(_LAST_ISSUED)
        return rows[0] if rows else None

    def last_body(self) -> tuple[int, bytes] | None:
        """Return serial and `body` of the last rules, if they have one."""
        rows = self._state.read(f"SELECT serial, body {_OF_LAST_RULES}")
        return rows[0] if rows and rows[0][1] is not None else None

    def stored_body(self) -> bytes | None:
        """Return the `body` of the rules that were built last, even if members have later ones."""
        rows = self._state.read("SELECT body FROM own_rules WHERE body IS NOT NULL")
        return bytes(rows[0][0]) if rows else None

    def own_serial(
        self, digest: str, now: float, built_from: object = None, body: bytes | None = None
    ) -> int:
        """Return the serial of this node's own rules, which grows whenever their digest changes.

        It is at least the time in milliseconds, and higher than all that members have returned.
        `built_from` is the `State.version` from before the rules were built, and `body` is the
        rules themselves, for other servers and for a restart. Raises RulesOutdated.
        """
        # Unchanged rules need no transaction, so that they can be sent while PostgreSQL is down.
        if (last := self.last_issued()) and last[0] == digest:
            return last[1]
        return self._state.even_if_full(lambda: self._own_serial(digest, now, built_from, body))

    def _own_serial(self, digest: str, now: float, built_from: object, body: bytes | None) -> int:
        with self._state.transaction() as database:
            if (last := database.execute(_LAST_ISSUED).fetchone()) and last[0] == digest:
                return int(last[1])
            if self._state.is_in_postgres and self._state.version != built_from:
                raise RulesOutdated
            query = "SELECT COALESCE(MAX(highest), 0) FROM known_serials"
            highest: int = database.execute(query).fetchone()[0]
            serial = int(now * 1000)
            if serial <= highest:
                # The clock was set back. With a fixed step, a server that is then restored would
                # give the serial of lost rules to other ones.
                serial = highest + 1 + secrets.randbelow(2**20)
            database.execute("DELETE FROM own_rules")
            statement = insert_into("own_rules", ["digest", "serial", "body"])
            database.execute(statement, (digest, serial, body))
            database.execute(_ADD_SERIAL, (serial, serial))
        return serial

    def knows_serial(self, serial: int) -> bool:
        """Return whether this node has issued the rules with a serial, or has taken them back.

        A row of `known_serials` is a range. Only one has more than one serial: that for the time
        before dpip kept this list.
        """
        if not 0 <= serial < 2**63:
            return False  # a member can name any number
        query = "SELECT lowest FROM known_serials WHERE highest>=? ORDER BY highest LIMIT 1"
        return any(lowest <= serial for (lowest,) in self._state.read(query, serial))

    def add_known_serial(self, serial: int) -> None:
        """Store that this node has taken back the rules with a serial."""
        self._state.write(_ADD_SERIAL, serial, serial)


def log_joining(databases: Databases, url: str, user: str) -> None:
    """Log that the home has joined a team. See `client/node/changes.py`."""
    with databases.state.transaction() as database:
        owner_log.add(database, Step.JOIN, TEAM, user, url)


def leave_team(databases: Databases, user: str) -> None:
    """End the rules of the team, and log that. See `client/node/changes.py`."""
    with databases.state.transaction() as database:
        owner_log.add(database, Step.LEAVE, TEAM, user, "its names are no longer private here")
    Teams(databases.state).forget()


def forget_server(databases: Databases, name: str) -> None:
    """Take a server that has missed changes off the list. See `client/node/changes.py`."""
    named = [each for each in databases.state.listed_servers() if each.name == name]
    if not named:
        raise UsageError(f"the team has no server {name!r}", hint="`dpip team` lists them")
    gone = [each for each in named if not each.is_answering]
    if not gone:
        raise UsageError(f"the server {name} is running", hint="it leaves the list when it stops")
    databases.state.configured_database().remove_servers(server.id for server in gone)
