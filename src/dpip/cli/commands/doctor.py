"""`dpip doctor`: check whether installs go through the node."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.errors import DpipError, NotRunning
from dpip.base.system import uv_preview
from dpip.cache.upstream_index import UNVERIFIED_HINT, upstream_of
from dpip.cli.additions import CommandTable, DoctorReport
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.cli.text import printable_lines
from dpip.client.environments.target_environment import NoEnvironment, target_python
from dpip.client.node import control, queries
from dpip.client.node.outdated import outdated_warning
from dpip.client.node.problems import known_problems
from dpip.client.setup import network, service
from dpip.client.setup.inspection import plain_tools, unverified_upstream
from dpip.client.setup.plan import port_problem
from dpip.client.setup.record import SetupRecord
from dpip.client.setup.setup import (
    LOST_TEAM,
    LOST_TEAM_HINT,
    harm_of_preview_feature,
    has_lost_team,
    scope_with_preview_feature,
)
from dpip.client.setup.versions import Versions, find_versions
from dpip.home import check_format
from dpip.ipc.starting import started_node
from dpip.tools import TOOLS

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.client.setup.plain_tools import ToolVerdict
    from dpip.settings import Settings

_OF_THE_NETWORK = frozenset({"upstream", "background"})
"""The parts that have problems whenever a machine is offline, or a peer is away."""
_OUTAGES = frozenset({"database", "bucket", "disk", "store"})


@dataclass(frozen=True)
class _Findings:
    """All that the command has found. `node_url` is None if the node does not answer."""

    home: Path
    node_url: str | None
    node_problem: str
    has_fixed_port: bool
    python: str | None
    why_no_python: str
    service_advice: str
    default_index: list[str]
    tools: list[ToolVerdict]
    tools_set_up: set[str]
    """The names of the tools that are meant to use the node."""
    of_home: list[DoctorReport]
    of_folder: list[DoctorReport]
    versions: Versions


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
    findings = _examine(config, command_table)
    # Files of a repository could otherwise rewrite the terminal.
    lines = map(printable_lines, _describe(findings))
    print_result(_as_json(findings), *lines, as_json=args.json, is_prose=True)
    return int(_has_failed(findings))


# Gathering


def _examine(config: Settings, command_table: CommandTable) -> _Findings:
    python, why_no_python = _python()
    of_features = [examine(config) for examine in command_table.doctor_of_home()]
    node_url, node_problem = _node(config.home)
    known = _problems(config.home, node_url)
    record = SetupRecord.of(config.home)
    tools, tools_set_up = _tools(config, record, node_url)
    return _Findings(
        home=config.home,
        node_url=node_url,
        node_problem=node_problem,
        has_fixed_port=bool(record.port),
        python=python,
        why_no_python=why_no_python,
        service_advice=service.advice(config.home),
        default_index=list(settings.default_index()),
        tools=tools,
        tools_set_up=tools_set_up,
        of_home=[
            known,
            _offline(config),
            _lost_team(config),
            _saved_network(config.home),
            _unverified(config, record),
            _preview_feature(),
            *of_features,
        ],
        of_folder=[examine(config) for examine in command_table.doctor_of_folder()],
        versions=find_versions(Path(python) if python else None, os.environ),
    )


def _tools(
    config: Settings, record: SetupRecord, node_url: str | None
) -> tuple[list[ToolVerdict], set[str]]:
    """Return whether each installed tool uses the node, and the names of those that should."""
    configured_url = record.node or node_url or config.url
    tools = list(plain_tools(Path.cwd(), os.environ, configured_url))
    set_up = {tool.tool for tool in tools if tool.uses_node}
    if record.node:
        # `dpip setup` has run, so it is a problem if something has overridden that since.
        set_up |= {tool.name for tool in TOOLS if tool.is_set_up}
    obstacle = _why_unreachable(config, record, node_url, configured_url)
    return [tool.unless(obstacle) for tool in tools], set_up


def _why_unreachable(
    config: Settings, record: SetupRecord, node_url: str | None, configured_url: str
) -> str:
    """Return why tools do not find the node at the URL in their settings; "" if they do."""
    if record.port:
        taken = port_problem(config._replace(port=record.port))
        if taken:
            return f"{taken}: {control.SETUP_HINT}"
    if node_url is None or urlsplit(node_url).port != urlsplit(configured_url).port:
        return f"it is set up, but the node does not answer at {configured_url}"
    return ""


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
        detail: str = problem.get("detail", "")
        text = f"{problem['message']} {detail}".rstrip()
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


def _offline(config: Settings) -> DoctorReport:
    """Say that dpip is offline, which plain tools report as packages that do not exist."""
    if not config.offline:
        return DoctorReport({}, [])
    line = "note: the setting offline is on, so tools find only what is stored"
    return DoctorReport({"offline": True}, [line])


def _lost_team(config: Settings) -> DoctorReport:
    if not has_lost_team(config, os.environ):
        return DoctorReport({}, [])
    lines = [f"problem: {LOST_TEAM}", f"    hint: {LOST_TEAM_HINT}"]
    return DoctorReport({"lost_team": True}, lines, failed=True)


def _unverified(config: Settings, record: SetupRecord) -> DoctorReport:
    """Report a `trusted-host` for upstream. Before `dpip setup`, it does no harm yet."""
    try:
        problem = unverified_upstream(upstream_of(config).index_url, os.environ)
    except DpipError:
        problem = ""  # Without pip, there are no settings of pip.
    if not problem:
        return DoctorReport({}, [])
    lines = [
        f"{'problem' if record.node else 'warning'}: {problem}",
        f"    hint: {UNVERIFIED_HINT}",
    ]
    return DoctorReport({"unverified_upstream": True}, lines, failed=bool(record.node))


def _preview_feature() -> DoctorReport:
    """Warn if the variable that keeps a current uv quiet breaks something here."""
    scope = scope_with_preview_feature(os.environ)
    if scope is None or (harm := harm_of_preview_feature(os.environ)) is None:
        return DoctorReport({}, [])
    option = " --global" if scope == "global" else ""
    lines = [
        f"warning: `dpip setup` has set {uv_preview.VARIABLE}, so {harm}",
        f"    hint: run `dpip setup{option} --uv compatible`, or use `dpip run -- uv`",
    ]
    return DoctorReport({"uv_preview_problem": harm}, lines)


def _saved_network(home: Path) -> DoctorReport:
    """Warn if new shells would start the node with the proxy of another network."""
    outdated = network.outdated_variables(home, os.environ)
    lines = []
    if names := ", ".join(outdated):
        lines = [
            f"warning: new shells start the node with another {names} than this shell has",
            "    hint: if your network has changed, run `dpip node restart`",
        ]
    return DoctorReport({"outdated_variables": outdated}, lines)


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
        queries.health_of(home, node)
    except NotRunning as error:
        return None, f"{error.message}: {error.hint}"
    return node.url, outdated_warning(node)


# Deciding


def _has_failed(findings: _Findings) -> bool:
    if findings.node_problem:
        return True
    for tool in findings.tools:
        if tool.tool in findings.tools_set_up and not tool.uses_node:
            return True
    return any(report.failed for report in (*findings.of_home, *findings.of_folder))


# Printing


def _as_json(findings: _Findings) -> dict[str, Any]:
    facts: dict[str, Any] = {"node": findings.node_url, "node_problem": findings.node_problem}
    for report in findings.of_home:
        facts.update(report.facts)
    facts["python"] = findings.python
    facts["versions"] = findings.versions._asdict()
    facts["home"] = str(findings.home)
    facts["default_index"] = findings.default_index
    facts["tools"] = [tool._asdict() for tool in findings.tools]
    for report in findings.of_folder:
        facts.update(report.facts)
    return facts


def _describe(findings: _Findings) -> Iterator[str]:
    yield f"node:    {_describe_node(findings)}"
    yield f"python:  {findings.python or findings.why_no_python}"
    yield f"home:    {findings.home}"
    yield from _describe_versions(findings.versions)
    if findings.node_url and findings.node_problem:
        yield f"warning: {findings.node_problem}"
    if findings.service_advice:
        yield f"note:    {findings.service_advice}"
    if findings.default_index:
        index = ", ".join(findings.default_index)
        yield f"note:    this build of dpip comes with the published index {index}"
    for report in findings.of_home:
        yield from report.lines
    for tool in findings.tools:
        yield _describe_tool(tool)
    for report in findings.of_folder:
        yield from report.lines


def _describe_versions(versions: Versions) -> Iterator[str]:
    yield f"dpip:    {versions.dpip}, on {versions.dpip_python}"
    yield f"system:  {versions.system}"
    tools = {"Python": versions.python} if versions.python else {}
    named = [f"{name} {each or '(unknown)'}" for name, each in {**tools, **versions.tools}.items()]
    yield f"tools:   {', '.join(named) or 'none found'}"


def _describe_node(findings: _Findings) -> str:
    if findings.node_url:
        return findings.node_url
    if findings.node_problem:
        return findings.node_problem
    if findings.has_fixed_port:
        # Plain pip and uv expect it there, and cannot start it.
        return "not running (run `dpip node start`)"
    return "not running (it starts with the first install)"


def _describe_tool(tool: ToolVerdict) -> str:
    if tool.uses_node:
        line = f"plain {tool.tool} uses the node"
    else:
        line = f"plain {tool.tool} does not use the node"
    if tool.reason:
        line += f" ({tool.reason})"
    return line
