"""`dpip peers`: the other nodes that this one knows, and what it learnt from them.

What only reads also works while no node runs; the rest is done by the running node.
"""

from __future__ import annotations

import contextlib
import sys
import time
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import NotRunning
from dpip.base.units import counted, format_size
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.client.node import queries
from dpip.features.peers.answers import ADD_PEER, REMOVE_PEER, PeerJson, peer_health, peer_json
from dpip.features.peers.events.trust import is_listed, key_hashes
from dpip.features.peers.peer import PeerStatus
from dpip.features.peers.status import PAGE, KoiState, NoNetworkState, PeerEvents
from dpip.home import Home, check_format
from dpip.ipc.process import read_record
from dpip.ipc.starting import started_node
from dpip.store.team_config import settings_in_force
from koinode import RID

if TYPE_CHECKING:
    import argparse

    from dpip.settings import Settings

POLL_INTERVAL = 0.2


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", metavar="COMMAND")
    actions.add_parser("list", help="List the known peers (default)")
    add = actions.add_parser("add", help="Connect to a peer")
    add.add_argument(
        "argument", metavar="URL|RID@URL", help="The peer's address; an RID fixes its key"
    )
    remove = actions.add_parser(
        "remove", help="Disconnect from a peer and ignore it until it is added again"
    )
    remove.add_argument("argument", metavar="PEER", help="RID, the hash at its end, or URL")
    actions.add_parser("status", help="Show this node's identity and what it stores")
    events = actions.add_parser("events", help="Show the latest changes")
    events.add_argument("--follow", action="store_true", help="Print new changes until Ctrl-C")
    events.add_argument(
        "-n", type=int, default=20, metavar="N", help="Number of changes to show (default: 20)"
    )
    add_json(parser, *actions.choices.values())


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    config = settings.load()
    match args.action:
        case "add":
            rid = queries.admin(config.home).post(ADD_PEER, argument=args.argument)
            print_result({"added": rid}, f"Added {rid}", as_json=args.json)
        case "remove":
            rid = queries.admin(config.home).post(REMOVE_PEER, argument=args.argument)
            print_result({"removed": rid}, f"Removed {rid}", as_json=args.json)
        case "status":
            _status(settings_in_force(config), _state(config), args)
        case "events":
            _print_events(config, args)
        case _:
            _list(settings_in_force(config), _state(config), args)
    return 0


def _state(config: Settings) -> KoiState:
    """Return the state of the home. A new node creates it only after it has begun to answer."""
    check_format(config.home)  # reading the database would create files beside it
    state = KoiState(Home(config.home).koi)
    deadline = time.monotonic() + config.timeouts.node_settling
    while read_record(config.home) is not None and time.monotonic() < deadline:
        with contextlib.suppress(NoNetworkState):
            if state.rid:
                break
        time.sleep(POLL_INTERVAL)
    return state


def _status(config: Settings, inspection: KoiState, args: argparse.Namespace) -> None:
    status = inspection.status()
    node = started_node(config.home)
    status["peers"] = len(_peers(config, inspection))
    status["running"] = None if node is None else node.url
    status["trusted_nodes"] = list(config.trusted_nodes)
    print_result(
        status,
        status["rid"],
        f"Node: {node.url}" if node else "Node: not running; this is its last known state",
        f"Peers: {status['peers']}",
        f"Trusted peers: {len(config.trusted_nodes)}",
        f"Events waiting to be sent: {status['waiting']}",
        "Stored objects:",
        *(f"  {count:>9,}  {kind}" for kind, count in status["held"].items()),
        as_json=args.json,
    )


def _list(config: Settings, inspection: KoiState, args: argparse.Namespace) -> None:
    rows = _peers(config, inspection)
    print_result(
        rows, *(list(map(_peer_line, rows)) or ["No peers"]), as_json=args.json, is_prose=True
    )


class _PeerRow(PeerJson, PeerEvents):
    trusted: bool


def _peers(config: Settings, inspection: KoiState) -> list[_PeerRow]:
    """Return the nodes of the KOI network, and all others that the running node knows."""
    try:
        health = queries.health(queries.running(config.home).url, config.home)
        listed = peer_health(health).get("peer_list", [])
    except NotRunning:
        listed = []
    by_rid = {one["rid"]: one for one in listed}
    rows: list[_PeerRow] = []
    for koi_peer in inspection.peers():
        transfers = by_rid.get(koi_peer["rid"], peer_json(PeerStatus()))
        rid = koi_peer["rid"]
        is_trusted = bool(rid and is_listed(RID.from_string(rid), key_hashes(config.trusted_nodes)))
        rows.append({**transfers, **koi_peer, "trusted": is_trusted})
    no_events: PeerEvents = {"type": None, "tells_us": None, "we_tell": None, "waiting": 0}
    shown = {row["rid"] for row in rows}
    others = [one for one in listed if not one["rid"] or one["rid"] not in shown]
    others.sort(key=lambda one: one["url"] or "")
    rows += [{**one, "rid": one["rid"] or None, **no_events, "trusted": False} for one in others]
    return rows


def _peer_line(row: _PeerRow) -> str:
    files = counted(row["files"], "file")
    directions = [
        _subscription(row["tells_us"], row["we_tell"]),
        f"events waiting: {row['waiting']}" if row["waiting"] else "",
        "trusted" if row["trusted"] else "",
    ]
    address = row["url"] or ("polls for events" if row["type"] == "PARTIAL" else "no address")
    facts = [address, ", ".join(filter(None, directions))] if row["rid"] else []
    facts += [
        f"also at {', '.join(row['other_urls'])}" if row["other_urls"] else "",
        f"has sent {files}, {format_size(row['size'])}" if row["files"] or not row["rid"] else "",
        row["problem"],
    ]
    return f"{row['rid'] or row['url']}\n  {'; '.join(filter(None, facts))}"


def _subscription(incoming: str | None, outgoing: str | None) -> str:
    """Describe the subscriptions between a peer and us from the status of each."""
    if incoming == outgoing == "approved":
        return "subscribed in both directions"
    strings = []
    for status, text in ((incoming, "we subscribe to it"), (outgoing, "it subscribes to us")):
        if status is not None:
            strings.append(text if status == "approved" else f"{text} ({status})")
    return ", ".join(strings) or "not subscribed"


def _print_events(config: Settings, args: argparse.Namespace) -> None:
    inspection = _state(config)
    last = inspection.before_latest(args.n)
    while True:
        rows = inspection.events(last)
        for row in rows:
            text = f"{row['number']:>8}  {row['at'] or '':25}  {row['what']:9}  {row['rid']}"
            print_result(row, text, as_json=args.json)
            sys.stdout.flush()
            last = row["number"]
        if len(rows) == PAGE:
            continue
        if not args.follow:
            return
        time.sleep(POLL_INTERVAL)
