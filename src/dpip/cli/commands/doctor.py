"""`dpip doctor`: check whether installs go through the node."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.errors import DpipError, NotRunning
from dpip.cli.additions import CommandTable, DoctorReport
from dpip.cli.arguments import add_json
from dpip.cli.commands.setup import SetupRecord, port_problem
from dpip.cli.output import print_result
from dpip.cli.text import printable_lines
from dpip.client import control
from dpip.client.environments.target_environment import NoEnvironment, target_python
from dpip.client.problems import known_problems
from dpip.client.setup import service
from dpip.client.setup.setup import plain_tools
from dpip.home import check_format
from dpip.ipc.starting import started_node
from dpip.tools import TOOLS

if TYPE_CHECKING:
    import argparse

_OF_THE_NETWORK = frozenset({"upstream", "background"})
"""The parts that have problems whenever a machine is offline, or a peer is away."""
_OUTAGES = frozenset({"database", "bucket", "disk", "store"})


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    text = "List only the ways to install that bypass blocks and other rules"
    parser.add_argument("--gaps", action="store_true", help=text)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the findings; returns 1 for a problem, such as a tool that is set up in vain."""
    command_table: CommandTable = args.command_table
    if args.gaps:
        gaps = command_table.doctor_gaps()
        print_result(gaps.facts, *gaps.lines, as_json=args.json, is_prose=True)
        return 0
    config = settings.load()
    check_format(config.home)
    python, no_python = _python()
    of_home = [examine(config) for examine in command_table.doctor_of_home()]
    node_url, problem = _node(config.home)
    of_home.insert(0, _problems(config.home, node_url))
    record = SetupRecord.of(config.home)
    used = record.node or node_url or config.url
    tools = list(plain_tools(Path.cwd(), os.environ, used))
    set_up = {tool.tool for tool in tools if tool.uses_node}
    if record.node:
        set_up |= {tool.name for tool in TOOLS if tool.is_set_up}
    if record.port and (taken := port_problem(config._replace(port=record.port))):
        tools = [tool.unless(f"{taken}: {control.SETUP_HINT}") for tool in tools]
    if node_url is None or urlsplit(node_url).port != urlsplit(used).port:
        obstacle = f"it is set up, but the node does not answer at {used}"
        tools = [tool.unless(obstacle) for tool in tools]
    of_folder = [examine(config) for examine in command_table.doctor_of_folder()]
    failed = any(not tool.uses_node for tool in tools if tool.tool in set_up)
    failed = failed or bool(problem) or any(each.failed for each in (*of_home, *of_folder))
    report = {
        "node": node_url,
        "node_problem": problem,
        **{key: value for each in of_home for key, value in each.facts.items()},
        "python": python,
        "home": str(config.home),
        "default_index": list(settings.default_index()),
        "tools": [tool._asdict() for tool in tools],
        **{key: value for each in of_folder for key, value in each.facts.items()},
    }
    start = "run `dpip node start`" if record.port else "it starts with the first install"
    node = node_url or problem or f"not running ({start})"
    lines = [f"node:    {node}", f"python:  {python or no_python}", f"home:    {config.home}"]
    if node_url and problem:
        lines.append(f"warning: {problem}")
    if advice := service.advice(config.home):
        lines.append(f"note:    {advice}")
    if shipped := ", ".join(settings.default_index()):
        lines.append(f"note:    this build of dpip comes with the published index {shipped}")
    lines += [line for each in of_home for line in each.lines]
    for tool in tools:
        uses = "uses the node" if tool.uses_node else "does not use the node"
        lines.append(f"plain {tool.tool} {uses}{f' ({tool.reason})' if tool.reason else ''}")
    lines += [line for each in of_folder for line in each.lines]
    # Files of a repository could otherwise rewrite the terminal.
    print_result(report, *map(printable_lines, lines), as_json=args.json, is_prose=True)
    return int(failed)


def _python() -> tuple[str | None, str]:
    """Return the Python for which `dpip install` would install here, or why there is none."""
    try:
        python = target_python(os.environ, for_pip=True, starts_shims=False)
    except NoEnvironment as error:
        return None, error.message
    return (str(python), "") if python else (None, "no virtual environment here")


def _problems(home: Path, node_url: str | None) -> DoctorReport:
    """List the known problems, and fail unless any laptop has such ones at times."""
    try:
        known = known_problems(home, node_url)
    except DpipError as error:
        return DoctorReport({}, [f"warning: the data directory was not checked: {error.message}"])
    problems, lines = known.get("problems", []), []
    for problem in problems:
        label = "warning" if problem["part"] in _OF_THE_NETWORK else "problem"
        text = f"{problem['message']} {problem.get('detail', '')}".rstrip()
        lines += [f"{label}: {text}", f"    hint: {problem['hint']}"]
    facts = {
        "problems": problems,
        # These three keys are older than the list, and stay for scripts.
        "outages": [each for each in problems if each["part"] in _OUTAGES],
        "state_problem": next((each["detail"] for each in problems if each["part"] == "state"), ""),
        "lost_uploads": known["lost_uploads"],
    }
    has_failed = any(problem["part"] not in _OF_THE_NETWORK for problem in problems)
    return DoctorReport(facts, lines, failed=has_failed)


def _node(home: Path) -> tuple[str | None, str]:
    """Return the URL of the node if it answers, and what is wrong with it."""
    try:
        node = started_node(home)
    except NotRunning as error:
        return None, f"{error.message}: {error.hint}"
    if node is None:
        if home.exists() and not os.access(home, os.W_OK):
            return None, "cannot start, because the data directory is not writable"
        if failure := control.last_start_failure(home):
            return None, f"its last start failed ({failure}); `dpip node start` tries again"
        return None, ""
    try:
        control.health_of(home, node)
    except NotRunning as error:
        return None, f"{error.message}: {error.hint}"
    return node.url, control.outdated_warning(node)
