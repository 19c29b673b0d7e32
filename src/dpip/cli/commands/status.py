"""`dpip status`: the address and health of the node.

Features add facts and lines of their own, see `command_table.py`.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.units import format_duration, format_size
from dpip.cli.arguments import add_json
from dpip.cli.output import Table, print_result
from dpip.client import control
from dpip.client.problems import known_problems
from dpip.home import Home
from dpip.ipc.process import read_record
from dpip.store.checks.problems import DAMAGE

if TYPE_CHECKING:
    import argparse

    from dpip.cli.additions import CommandTable

_STYLES = {"ok": "green"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the status; returns 0 if the node answers, ready or not. Raises NotRunning."""
    command_table: CommandTable = args.command_table
    loaded = settings.load()
    home = loaded.home
    # Only its own node can tell a member about the team.
    is_needed = loaded.team and read_record(home) is None
    node = control.ensure_running(loaded) if is_needed else control.running(home)
    health = control.health_of(home, node)
    facts = {"url": node.url, "pid": node.pid, "home": str(Home(home).shared.root), **health}
    if Home(home).is_secondary:
        # The keys of `--json` keep the earlier words for a secondary and the primary.
        facts["guest"] = {"keeper": Home(home).primary(), "folder": str(home)}
    facts |= known_problems(home, node.url)
    if warning := control.outdated_warning(node):
        message, _, hint = warning.rpartition(": ")
        problem = {"part": "node", "message": message, "hint": hint}
        facts |= {"status": "outdated", "problems": [problem, *facts.get("problems", ())]}
    if any(problem["part"] in DAMAGE for problem in facts.get("problems", ())):
        facts["status"] = "damaged"
    with contextlib.suppress(DpipError):
        for ask in command_table.status_queries():
            facts |= ask(control.admin(home))
        facts["store"] = control.admin(home).get("store")
        facts["withheld"] = control.admin(home).get("last_withheld")
        facts["refused_hosts"] = control.admin(home).get("refused_hosts")
    lines = _described(facts, loaded, command_table)
    table = Table.of_fields(lines, {facts["status"]: _STYLES.get(facts["status"], "bold yellow")})
    print_result(facts, *lines, as_json=args.json, table=table)
    return 0


def _described(
    facts: dict[str, Any], loaded: settings.Settings, command_table: CommandTable
) -> list[str]:
    """Return what needs attention, then what the node does, then where it is."""
    lines = []
    if withheld := facts.get("withheld"):
        # It comes first: a plain tool may just have failed without saying why.
        refusal, age = withheld["refusal"], format_duration(withheld["age"])
        lines += [f"withheld: {refusal['message']} (asked for {age} ago)"]
        lines += [f"  hint: {refusal['hint']}"]
    lines.append(f"status: {facts['status']}")
    for problem in facts.get("problems", ()):
        lines.append(f"  {problem['part']}: {problem['message']} {problem.get('detail', '')}")
        lines.append(f"    hint: {problem['hint']}")
    if refused := facts.get("refused_hosts"):
        names = ", ".join(
            f"{each['host']!a} ({format_duration(each['age'])} ago)" for each in refused
        )
        lines.append(f"refused: requests for the host name {names}")
        lines.append("  hint: if that is a name of this node, add it to the setting allowed_hosts")
    for describe_rules in command_table.status_of_rules():
        lines += describe_rules(facts)
    if facts.get("readers_only"):
        lines.append("sharing: only with readers; `dpip config set share_upstream on` lifts that")
    savings = facts.get("savings")
    if savings and (
        facts.get("team") or facts.get("files_from_peers") or not is_alone(facts, loaded)
    ):
        lines.append(f"savings: {savings['text']}")
    elif savings and savings["saved_bytes"]:
        saved = format_size(savings["saved_bytes"])
        lines.append(f"savings: {savings['percent']} % from the cache, {saved} saved this month")
    if "store" in facts:
        lines += _store_lines(facts["store"])
    if facts.get("offline"):
        lines.append("offline: only what is stored is served")
    elif facts.get("without_upstream"):
        lines.append("network: upstream is not reached; snapshots and stored packages are served")
    for describe_transfers in command_table.status_of_transfers():
        lines += describe_transfers(facts, loaded)
    lines += [
        f"{key}: {facts[key]}"
        for key in ("url", "https", "upstream", "state", "home")
        if facts.get(key)
    ]
    if secondary := facts.get("guest"):
        lines.append(
            "shared: {keeper} is the primary; downloads here go to {folder}".format(**secondary)
        )
    name = f"{facts['name']}, " if facts.get("name", "dpip") != "dpip" else ""
    lines.append(f"node: {name}version {facts.get('version', 'unknown')}, process {facts['pid']}")
    return [line.rstrip() for line in lines]


def is_alone(facts: dict[str, Any], loaded: settings.Settings) -> bool:
    """Return whether a node has no peers, and looks for none."""
    seeks_peers = loaded.lan or loaded.cluster or loaded.first_contact
    return not (seeks_peers or facts.get("peers"))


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
