"""Read the KOI state of a home from its database, whether or not the node is running.

Rows are dictionaries, ready for `--json`.
"""

from __future__ import annotations

import json
import sqlite3
import sys
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NotRequired, TypedDict

from dpip.base.errors import DpipError
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

LAST_CHANGE = "SELECT ifnull((SELECT seq FROM journal ORDER BY seq DESC LIMIT 1), 0)"
NODE, EDGE = "orn:koi-net.node", "orn:koi-net.edge"
PAGE = 1000


class NoNetworkState(DpipError):
    """The node has never taken part in a network."""

    slug = "no-network-state"
    exit_code = 6
    default_hint = "start a node with `dpip node start`"


class PeerEvents(TypedDict):
    """The subscriptions of a peer. `waiting` is the number of events that are queued for it."""

    type: str | None
    tells_us: str | None
    we_tell: str | None
    waiting: int
    journal: NotRequired[bool]


class KoiPeer(PeerEvents):
    """Another node of the KOI network."""

    rid: str | None
    url: str | None


class KoiState:
    """Reads the KOI state in `directory`, the home's `koi/`. Raises NoNetworkState."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    @property
    def rid(self) -> str:
        """The node's own RID."""
        try:
            return str(json.loads((self._directory / "identity.json").read_bytes())["rid"])
        except (OSError, ValueError, KeyError):
            raise NoNetworkState(f"no node identity in {self._directory}") from None

    def status(self) -> dict[str, Any]:
        """Return the node's RID, the number of objects by type, and the number of queued events."""
        with self._database() as database:
            counts = database.execute("SELECT type, count(*) FROM bundle GROUP BY type ORDER BY 1")
            held = dict(counts.fetchall())
            [waiting] = database.execute("SELECT count(*) FROM outbox").fetchone()
            [last] = database.execute(LAST_CHANGE).fetchone()
        return {"rid": self.rid, "held": held, "waiting": waiting, "last": last}

    def peers(self) -> list[KoiPeer]:
        """Return all other nodes with URL, subscriptions in both directions, and queued events."""
        with self._database() as database:
            nodes = _bundles(database, NODE)
            edges = list(_bundles(database, EDGE).values())
            waiting = dict(
                database.execute("SELECT target, count(*) FROM outbox GROUP BY target").fetchall()
            )
            read = {row[0] for row in database.execute("SELECT node FROM cursor")}
        me = self.rid
        return [
            {
                "rid": rid,
                "url": profile.get("base_url"),
                "type": profile.get("node_type"),
                "tells_us": _edge(edges, rid, me),
                "we_tell": _edge(edges, me, rid),
                "waiting": waiting.get(rid, 0),
                "journal": rid in read,
            }
            for rid, profile in nodes.items()
            if rid != me
        ]

    def before_latest(self, count: int) -> int:
        """Return the number after which the latest `count` changes begin. Numbers have gaps."""
        query = "SELECT seq FROM journal ORDER BY seq DESC LIMIT 1 OFFSET ?"
        with self._database() as database:
            row = database.execute(query, (min(max(count, 0), sys.maxsize),)).fetchone()
        return 0 if row is None else int(row[0])

    def events(self, since: int) -> list[dict[str, Any]]:
        """Return the changes after number `since`, oldest first.

        Each RID appears once, with its latest change.
        """
        with self._database() as database:
            rows = database.execute(
                "SELECT seq, at, forgotten, rid FROM journal WHERE seq>? ORDER BY seq LIMIT ?",
                (since, PAGE),
            ).fetchall()
        return [
            {
                "number": seq,
                "at": datetime.fromtimestamp(at, UTC).isoformat() if at else None,
                "what": "kept" if forgotten is None else "forgotten",
                "rid": rid,
            }
            for seq, at, forgotten, rid in rows
        ]

    @contextmanager
    def _database(self) -> Iterator[sqlite3.Connection]:
        path = self._directory.resolve() / Home.koi_database.name
        if not path.is_file():
            raise NoNetworkState(f"no peers are known: no node has run on {self._directory.parent}")
        try:
            with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as database:
                yield database
        except sqlite3.Error as error:
            raise NoNetworkState(f"cannot read {path}: {error}") from None


def _bundles(database: sqlite3.Connection, kind: str) -> dict[str, dict[str, Any]]:
    rows = database.execute("SELECT rid, contents FROM bundle WHERE type=? ORDER BY rid", (kind,))
    return {rid: json.loads(contents) for rid, contents in rows}


def _edge(edges: list[dict[str, Any]], source: str, target: str) -> str | None:
    """Return the status of the subscription through which `source` sends events to `target`."""
    for edge in edges:
        if (edge.get("source"), edge.get("target")) == (source, target):
            return str(edge.get("status")).lower()
    return None
