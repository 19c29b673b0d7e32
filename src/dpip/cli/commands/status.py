"""`dpip status`: the address and health of the node."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.units import counted, format_days, format_size
from dpip.cli.arguments import add_home, add_json
from dpip.cli.output import Table, print_result
from dpip.client import control
from dpip.client.ipc.process import read_record
from dpip.features.team.status import team_lines

if TYPE_CHECKING:
    import argparse

MAX_ALARMS = 10
_STYLES = {"ok": "green"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_home(parser)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the status; returns 0 if the node answers, ready or not. Raises NotRunning."""
    loaded = settings.load()
    home = loaded.home
    # Only its own node can tell a member about the team.
    is_needed = loaded.team and read_record(home) is None
    node = control.ensure_running(loaded) if is_needed else control.running(home)
    health = control.health_of(home, node)
    facts = {"url": node.url, "pid": node.pid, "home": str(home), **health}
    facts |= control.readiness(home, node.url)
    if warning := control.outdated_warning(node):
        message, _, hint = warning.rpartition(": ")
        problem = {"part": "node", "message": message, "hint": hint}
        facts |= {"status": "outdated", "problems": [problem, *facts.get("problems", ())]}
    with contextlib.suppress(DpipError):
        facts["team"] = control.admin(home).get("team")
        facts |= control.admin(home).get("guard_status")
        facts["store"] = control.admin(home).get("store")
    seeks_peers = loaded.lan or loaded.cluster or loaded.first_contact
    lines = _described(facts, is_alone=not (seeks_peers or facts.get("peers")))
    table = Table.of_fields(lines, {facts["status"]: _STYLES.get(facts["status"], "bold yellow")})
    print_result(facts, *lines, as_json=args.json, table=table)
    return 0


def _described(facts: dict[str, Any], *, is_alone: bool) -> list[str]:
    """Return what needs attention, then what the node does, then where it is."""
    lines = [f"status: {facts['status']}"]
    for problem in facts.get("problems", ()):
        lines.append(f"  {problem['part']}: {problem['message']} {problem.get('detail', '')}")
        lines.append(f"    hint: {problem['hint']}")
    lines += _guard_lines(facts)
    if facts.get("team"):
        lines += team_lines(facts["team"])
    if facts.get("readers_only"):
        lines.append("sharing: only with readers; `dpip config set share_upstream on` lifts that")
    savings = facts.get("savings")
    if savings and (facts.get("team") or facts.get("files_from_peers") or not is_alone):
        lines.append(f"savings: {savings['text']}")
    elif savings and savings["saved_bytes"]:
        saved = format_size(savings["saved_bytes"])
        lines.append(f"savings: {savings['percent']} % from the cache, {saved} saved this month")
    if "store" in facts:
        lines += _store_lines(facts["store"])
    if facts.get("offline"):
        lines.append("offline: only what is stored is served")
    lines += _peer_lines(facts, is_alone=is_alone)
    lines += [f"{key}: {facts[key]}" for key in ("url", "upstream", "home") if facts.get(key)]
    name = f"{facts['name']}, " if facts.get("name", "dpip") != "dpip" else ""
    lines.append(f"node: {name}version {facts.get('version', 'unknown')}, process {facts['pid']}")
    return [line.rstrip() for line in lines]


def _peer_lines(facts: dict[str, Any], *, is_alone: bool) -> list[str]:
    lines = []
    if not is_alone:
        lines.append(f"peers: {facts.get('peers', 0)}")
        if failing := facts.get("peers_failing"):
            lines[-1] += f" ({failing} failing; see `dpip peers`)"
    for what, kind, received in (
        ("from peers", "peers", "peer_bytes_received"),
        ("from deltas", "deltas", "delta_bytes_received"),
    ):
        if files := facts.get(f"files_from_{kind}"):
            size, came = (
                format_size(facts.get(key, 0)) for key in (f"bytes_from_{kind}", received)
            )
            lines.append(f"{what}: {counted(files, 'file')}, {size} ({came} transferred)")
    if wasted := facts.get("bytes_wasted"):
        lines.append(f"wasted: {format_size(wasted)} from peers were not used")
    return lines


def _store_lines(store: dict[str, int]) -> list[str]:
    size, limit, free, protected = (
        format_size(store[key]) for key in ("size", "limit", "free", "protected")
    )
    of_limit = f" of at most {limit}" if store["limit"] else ", no limit"
    lines = [f"store: {size}{of_limit}; {free} free on the disk"]
    if store["protected"]:
        lines += [
            f"  {protected} are never removed, so other packages are kept only for minutes",
            "    hint: they are prefetched, pinned, uploaded or mirrored; raise store_size",
        ]
    return lines


def _guard_lines(facts: dict[str, Any]) -> list[str]:
    lines = []
    if alarms := facts.get("alarms"):
        lines.append(f"alarms: {len(alarms):,} (see `dpip rules explain NAME`; --json lists all)")
        lines += [f"  {alarm['kind']}: {alarm['message']}" for alarm in alarms[:MAX_ALARMS]]
    if blocks := facts.get("blocks"):
        lines.append(f"blocks: {blocks:,} (see `dpip rules`)")
    if cooldown := facts.get("cooldown"):
        lines.append(f"cooldown: {format_days(cooldown)}")
    return lines
