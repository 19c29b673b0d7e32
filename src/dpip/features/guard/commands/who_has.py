"""`dpip rules who-has`: the machines that have stored, downloaded or installed a package."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.cli.arguments import PACKAGE_HELP, add_json
from dpip.cli.output import Progress, print_result
from dpip.client import control
from dpip.client.ipc.admin import Admin
from dpip.features.guard.environments import remember_environments, used_environments, uv_tools
from dpip.features.guard.rules import Subject, moment, short_line
from dpip.resolver.packing import launcher_cache

if TYPE_CHECKING:
    import argparse

NOT_SEEN = (
    "environments that only plain pip, uv or other tools have used, those of scripts in uv's cache,"
    " and containers; `dpip doctor` in a project adds its environment"
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("subject", metavar="PACKAGE", help=PACKAGE_HELP)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Ask the node, which asks the members of its team; returns the exit code."""
    loaded = settings.load()
    subject = Subject.parse(args.subject)
    admin = Admin(loaded.home, control.ensure_running(loaded))
    packed = Path(launcher_cache()).glob("packs/*")
    tools = uv_tools(os.environ).glob("*/")
    remember_environments(loaded.home, [*used_environments((), os.environ), *packed, *tools])
    with Progress("asking the nodes"):
        found = admin.get("who_has", subject=subject)
    phrases = {"stored": "stored as", "installed": "installed in", "downloaded": "downloaded by"}
    nodes: dict[str, list[str]] = {}
    for copy in found["copies"]:
        node = f"{copy['node']} on {copy['machine']} ({copy['url'] or 'this home'})"
        where = f"{phrases.get(copy['kind'], '')} {copy['where']}"
        line = f"{copy['release']}  since {moment(copy['since'])}  {where}"
        nodes.setdefault(short_line(node), []).append(f"  {short_line(line)}")
    lines = [line for node, copies in nodes.items() for line in (node, *copies)]
    lines.append(f"Found {subject} at {len(nodes)} of {found['answered']} nodes that answered.")
    lines += [short_line(f"No answer from {at}: {why}") for at, why in found["unanswered"].items()]
    lines.append(f"Not seen: {NOT_SEEN}.")
    print_result(found | {"not_seen": NOT_SEEN}, *lines, as_json=args.json, is_prose=True)
    return 0
