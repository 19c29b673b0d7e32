"""What the guard stores: rule entries in `state.db`, and its history in a database of its own.

The rule entries are a log that only grows (the table has their earlier name, `rulings`): the latest
entry about a subject counts. The history has what the node observed. It changes all the time and
may be lost, but it cannot be fetched again either, so it is not discarded with `cache.db`.
"""

from __future__ import annotations

import contextlib
import sqlite3
import threading
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from dpip.base.system.databases import DatabaseFormat, Migration
from dpip.features.guard.rules import Action, Notice, RuleEntry
from dpip.features.guard.team_rules import TeamRules, decode_rules
from dpip.home import Home, prepare
from dpip.store.sqlite import handle_sqlite_error, open_database
from dpip.store.state.sql import in_parts, placeholders

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.store.databases import Databases
    from dpip.store.state.sql import SqlConnection
    from dpip.store.state.state import State

_INSTALLS = """
CREATE TABLE IF NOT EXISTS installs (
  project TEXT NOT NULL, version TEXT NOT NULL, place TEXT NOT NULL, since REAL NOT NULL,
  UNIQUE (project, version, place)
);
"""
_HISTORY = """
CREATE TABLE IF NOT EXISTS requests (name TEXT PRIMARY KEY, count INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS downloads (
  key TEXT NOT NULL, client TEXT NOT NULL, since REAL NOT NULL, UNIQUE (key, client)
);
CREATE TABLE IF NOT EXISTS alarms (
  project TEXT NOT NULL, topic TEXT NOT NULL, since REAL NOT NULL, body BLOB NOT NULL,
  PRIMARY KEY (project, topic)
);
CREATE INDEX IF NOT EXISTS alarms_by_time ON alarms (since);
"""
_LATEST_TIMES = """
ALTER TABLE downloads ADD COLUMN latest REAL NOT NULL DEFAULT 0;
ALTER TABLE installs ADD COLUMN latest REAL NOT NULL DEFAULT 0;
"""
_DISMISSALS = """
ALTER TABLE downloads RENAME TO earlier_downloads;
CREATE TABLE downloads (
  key TEXT NOT NULL, client TEXT NOT NULL, member TEXT NOT NULL DEFAULT '',
  command TEXT NOT NULL DEFAULT '', filename TEXT NOT NULL DEFAULT '', since REAL NOT NULL,
  is_dismissed INTEGER NOT NULL DEFAULT 0, UNIQUE (key, client, member, command)
);
INSERT INTO downloads (key, client, since)
  SELECT key, client, since FROM earlier_downloads ORDER BY rowid;
DROP TABLE earlier_downloads;
CREATE INDEX downloads_by_command ON downloads (command) WHERE command != '';
ALTER TABLE installs RENAME TO earlier_installs;
CREATE TABLE installs (
  project TEXT NOT NULL, version TEXT NOT NULL, place TEXT NOT NULL, since REAL NOT NULL,
  is_dismissed INTEGER NOT NULL DEFAULT 0, UNIQUE (project, version, place)
);
INSERT INTO installs (project, version, place, since)
  SELECT project, version, place, since FROM earlier_installs ORDER BY rowid;
DROP TABLE earlier_installs;
"""
_FORMAT = DatabaseFormat(
    4,
    lambda: _HISTORY + _INSTALLS + _DISMISSALS,
    ("requests", "downloads", "alarms", "installs"),
    synchronous="NORMAL",
    migrations={2: Migration(_INSTALLS), 3: Migration(_LATEST_TIMES), 4: Migration(_DISMISSALS)},
)
MAX_DOWNLOADS = 1_000_000
MAX_INSTALLS = 200_000
MAX_ALARMS = 1000
_COUNTS_AGAIN = "ON CONFLICT ({}) DO UPDATE SET is_dismissed = 0"
_DOWNLOAD_COUNTS_AGAIN = _COUNTS_AGAIN.format("key, client, member, command")
_LATEST = "SELECT body, max(at) FROM rulings {} GROUP BY topic"
_NAME = "json_extract(CAST(body AS TEXT), '$.subject.name')"


class SentFile(NamedTuple):
    """A file that the node has sent to a client."""

    key: str
    client: str
    member: str = ""
    """The machine of the team whose node has fetched it; empty for any other client."""
    command: str = ""
    """The process ID of the dpip command that has fetched it, until that has ended."""
    filename: str = ""


class Install(NamedTuple):
    """A release in an environment."""

    project: str
    version: str
    place: str


class EndedCommand(NamedTuple):
    """A dpip command that has downloaded files, with the `installs` that it has made of them."""

    command: str
    started_at: float
    installs: Mapping[str, Sequence[Install]]
    """By the name of the file."""


class RuleLog:
    """All rule entries of the owner and of trusted nodes. Methods raise the errors of `State`."""

    def __init__(self, state: State) -> None:
        self._state = state

    def add(self, *entries: RuleEntry) -> None:
        """Store entries durably, all or none.

        The owner's newest one about a subject wins, even if the clock was set back.
        """
        with self._state.transaction() as connection:
            for some in in_parts(entries):
                _insert(connection, some)

    def position(self) -> int:
        """Return a number that grows with each entry."""
        return sum(row[0] or 0 for row in self._state.read("SELECT max(rowid) FROM rulings"))

    def entries(self, after: int = 0) -> list[RuleEntry]:
        """Return the entries after a position, oldest first."""
        return self._rule_entries("SELECT body FROM rulings WHERE rowid>? ORDER BY rowid", after)

    def latest(self, names: Collection[str] | None = None) -> list[RuleEntry]:
        """Return the latest rule entry of each issuer about each subject.

        With `names`, leave out those about other projects, but none about a hash or a pattern.
        """
        if names is None:
            return self._rule_entries(_LATEST.format(""))
        where = f"WHERE {_NAME} IN (SELECT value FROM json_each(?)) OR {_NAME} GLOB '*[*?[]*'"
        return self._rule_entries(_LATEST.format(where), msgspec.json.encode(["", *names]).decode())

    def has_own_block(self) -> bool:
        """Return whether a block of the owner is in force."""
        # The topics of the owner's blocks sort together.
        own = _LATEST.format("WHERE topic GLOB ' block *'")
        query = f"SELECT 1 FROM ({own}) WHERE json_extract(CAST(body AS TEXT), '$.action')=?"
        return bool(self._state.read(f"{query} LIMIT 1", Action.BLOCK.value))

    def _rule_entries(self, query: str, *values: Any) -> list[RuleEntry]:
        rows = self._state.read(query, *values)
        return [msgspec.json.decode(row[0], type=RuleEntry) for row in rows]


def _topic_of_entry(entry: RuleEntry) -> str:
    kind = "allow" if entry.action is Action.ALLOW else "block"
    # "False" is a part of the topics that homes have stored.
    return f"{entry.issuer.rpartition('+')[2]} {kind} False {entry.subject.key}"


def _insert(connection: SqlConnection, entries: Sequence[RuleEntry]) -> None:
    topics, rows = list(map(_topic_of_entry, entries)), []
    query = f"SELECT topic, max(at) FROM rulings WHERE topic IN ({placeholders(topics)})"
    last = dict(connection.execute(f"{query} GROUP BY topic", topics).fetchall())
    for topic, entry in zip(topics, entries, strict=True):
        at = entry.at
        if not entry.issuer and at <= last.get(topic, 0):
            at = last.get(topic, 0) + 0.001
        last[topic] = at
        rows.append((topic, at, msgspec.json.encode(msgspec.structs.replace(entry, at=at))))
    connection.executemany(
        "INSERT INTO rulings (topic, at, body) VALUES (?,?,?) ON CONFLICT DO NOTHING", rows
    )


class GuardHistory:
    """Which pages were requested, who downloaded a file, what was installed, and the alarms.

    Thread-safe. The file is created by the first write.
    """

    def __init__(self, home: Path) -> None:
        self._home, self._path = home, Home(home).download_history
        self._connection: sqlite3.Connection | None = None
        self._lock = threading.Lock()

    def close(self) -> None:
        """Close the database."""
        with self._lock:
            if self._connection is not None:
                self._connection.close()

    def add(self, requests: Iterable[str], downloads: Mapping[SentFile, float]) -> None:
        """Add the names of requested projects, and downloads with their times."""
        with self._transaction() as connection:
            # Nothing reads the column `count`.
            connection.executemany("INSERT OR IGNORE INTO requests VALUES (?,0)", zip(requests))
            rows = [(*download, since) for download, since in downloads.items()]
            connection.executemany(
                f"INSERT INTO downloads VALUES (?,?,?,?,?,?,0) {_DOWNLOAD_COUNTS_AGAIN}", rows
            )
            connection.execute(
                "DELETE FROM downloads WHERE rowid <= (SELECT max(rowid) FROM downloads) - ?",
                (MAX_DOWNLOADS,),
            )

    def requested_among(self, names: Iterable[str]) -> set[str]:
        """Return those of the projects that a client has ever asked for, or has installed."""
        query = """SELECT value FROM json_each(?)
            WHERE value IN (SELECT name FROM requests)
            OR EXISTS (SELECT 1 FROM installs WHERE project = value)"""
        return {name for (name,) in self._read(query, msgspec.json.encode(list(names)).decode())}

    def downloads(self, keys: Iterable[str]) -> list[tuple[str, str, str, float, bool]]:
        """Return (file key, client, member, first time, is dismissed) of some files' downloads."""
        query = """SELECT key, client, member, min(since), min(is_dismissed) FROM downloads
            WHERE key IN (SELECT value FROM json_each(?)) GROUP BY key, client, member"""
        return self._read(query, msgspec.json.encode(list(keys)).decode())

    def end_command(self, ended: EndedCommand) -> None:
        """Replace the downloads of a command by its installs. Its other downloads stay."""
        installs = [install for of_file in ended.installs.values() for install in of_file]
        self.add_installs(dict.fromkeys(installs, ended.started_at))
        # The first condition selects the partial index.
        of_command = "FROM downloads WHERE command != '' AND command = ?"
        filenames = msgspec.json.encode(list(ended.installs)).decode()
        with self._transaction() as connection:
            # An earlier command may have had the same process ID.
            connection.execute(
                f"DELETE {of_command} AND since >= ?"
                " AND filename IN (SELECT value FROM json_each(?))",
                (ended.command, ended.started_at, filenames),
            )
            # One row for each command would soon push older downloads out of the table.
            connection.execute(
                "INSERT INTO downloads (key, client, since) SELECT key, client, since"
                f" {of_command} AND NOT is_dismissed {_DOWNLOAD_COUNTS_AGAIN}",
                (ended.command,),
            )
            connection.execute(f"DELETE {of_command} AND NOT is_dismissed", (ended.command,))

    def add_installs(self, installs: Mapping[Install, float]) -> None:
        """Add installed releases with their times. One that is known keeps its time."""
        if not installs:
            return
        rows = [(*install, since) for install, since in installs.items()]
        again = _COUNTS_AGAIN.format("project, version, place")
        with self._transaction() as connection:
            connection.executemany(f"INSERT INTO installs VALUES (?,?,?,?,0) {again}", rows)
            connection.execute(
                "DELETE FROM installs WHERE rowid <= (SELECT max(rowid) FROM installs) - ?",
                (MAX_INSTALLS,),
            )

    def installs(self, project: str) -> list[tuple[str, str, float, bool]]:
        """Return (version, environment, first time, is dismissed) of a project's known installs."""
        query = "SELECT version, place, since, is_dismissed FROM installs WHERE project=?"
        return self._read(query, project)

    def dismiss_copies(self, downloads: Iterable[SentFile], installs: Iterable[Install]) -> None:
        """Mark downloads and installs as dismissed, until the node sees them again."""
        with self._transaction() as connection:
            connection.executemany(
                "UPDATE downloads SET is_dismissed=1 WHERE key=? AND client=? AND member=?",
                [(download.key, download.client, download.member) for download in downloads],
            )
            connection.executemany(
                "UPDATE installs SET is_dismissed=1 WHERE project=? AND version=? AND place=?",
                installs,
            )

    def set_alarms(self, project: str, alarms: Sequence[Notice], now: float) -> list[Notice]:
        """Replace the alarms of a project, one of a kind for each release; return the new ones."""
        wanted = {_topic(alarm): alarm for alarm in alarms}
        known = {row[0] for row in self._read("SELECT topic FROM alarms WHERE project=?", project)}
        new = {topic: alarm for topic, alarm in wanted.items() if topic not in known}
        if known != wanted.keys():
            with self._transaction() as connection:
                gone = [(project, topic) for topic in known - wanted.keys()]
                connection.executemany("DELETE FROM alarms WHERE project=? AND topic=?", gone)
                rows = [(project, topic, now, msgspec.json.encode(new[topic])) for topic in new]
                connection.executemany("REPLACE INTO alarms VALUES (?,?,?,?)", rows)
        return list(new.values())

    def dismiss(self, alarms: Iterable[Notice]) -> None:
        """Make alarms too old to be shown. If they were deleted, a review would raise them."""
        rows = [(alarm.project, _topic(alarm)) for alarm in alarms]
        with self._transaction() as connection:
            connection.executemany("UPDATE alarms SET since=0 WHERE project=? AND topic=?", rows)

    def alarms(self, since: float) -> list[Notice]:
        """Return the alarms that were raised after a time, newest first."""
        query = "SELECT body FROM alarms WHERE since>? ORDER BY since DESC LIMIT ?"
        rows = self._read(query, since, MAX_ALARMS)
        return [msgspec.json.decode(body, type=Notice) for (body,) in rows]

    def _read(self, query: str, *values: Any) -> list[Any]:
        if self._connection is None and not self._path.exists():
            return []
        with self._transaction("DEFERRED") as connection:
            return connection.execute(query, values).fetchall()

    @contextlib.contextmanager
    def _transaction(self, mode: str = "IMMEDIATE") -> Iterator[sqlite3.Connection]:
        with self._lock:
            if self._connection is None:
                prepare(self._home)
                self._connection, _ = open_database(self._path, _FORMAT)
            try:
                with self._connection as connection:
                    connection.execute(f"BEGIN {mode}")
                    yield connection
            except sqlite3.Error as error:
                raise handle_sqlite_error(error, self._path) from None


def _topic(alarm: Notice) -> str:
    return f"{alarm.kind} {alarm.version}"


def add_rulings(databases: Databases, rulings: list[dict[str, Any]]) -> None:
    """Store blocks, their ends, or exceptions from the cooldown. See `client/node/changes.py`."""
    RuleLog(databases.state).add(*msgspec.convert(rulings, list[RuleEntry]))


def team_serial(state: State) -> int:
    """Return the serial of the rules that this home has from its team; 0 if it has none."""
    rows = state.read("SELECT serial FROM teams WHERE is_joined")
    return int(rows[0][0]) if rows else 0


def team_rules(state: State) -> TeamRules:
    """Return the rules that this home has from its team. `team/stored_rules.py` writes them."""
    rows = state.read("SELECT rules FROM teams WHERE is_joined")
    return decode_rules(bytes(rows[0][0])) if rows else TeamRules()
