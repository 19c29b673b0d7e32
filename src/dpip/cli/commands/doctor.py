"""`dpip doctor`: check whether installs go through the node."""

from __future__ import annotations

import dataclasses
import json
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.errors import NotRunning, PortTaken
from dpip.base.http.pip_config import PipMissing, environment_python, pip_indexes, user_environment
from dpip.base.system.places import PYTHON
from dpip.cli import command_table
from dpip.cli.arguments import add_home, add_json
from dpip.cli.commands.setup import SetupRecord, require_port
from dpip.cli.output import print_result
from dpip.cli.text import printable_lines
from dpip.client import control, service
from dpip.client.doctor import find_bypasses, names_index
from dpip.client.ipc.process import read_record
from dpip.client.project_indexes import uv_documents
from dpip.client.setup import pip_settings, plain_tools, project_environment
from dpip.client.tool_settings import names_proxy
from dpip.home import check_format
from dpip.resolver.project_files import ProjectFiles

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.client.doctor import Finding
    from dpip.client.plain_tools import PlainTool


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "-r", "--requirement", action="append", metavar="FILE", type=Path,
        help="Requirements files to check (default: requirements*.txt)",
    )  # fmt: skip
    add_home(parser)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the findings; returns 1 if something bypasses the node, or the node has a problem."""
    config = settings.load()
    check_format(config.home)
    is_active = os.environ.get("VIRTUAL_ENV")
    environment = None if is_active else project_environment(Path.cwd(), os.environ)
    python = environment.joinpath(*PYTHON) if environment else environment_python()
    of_home = [examine(config) for examine in command_table.doctor_of_home()]
    node_url, upstream, problem = _node(config)
    record = SetupRecord.of(config.home)
    used = record.node or node_url or config.url
    uv = uv_documents(Path.cwd(), os.environ)
    findings = find_bypasses(
        pip_settings(environment, os.environ), os.environ, _lines(args.requirement), used,
        upstream=upstream, uv_files=[str(path) for path, each in uv.items() if names_index(each)],
        uv_proxies=[str(path) for path, each in uv.items() if names_proxy(each)],
    )  # fmt: skip
    tools = list(plain_tools(Path.cwd(), os.environ, used))
    set_up = {tool.tool for tool in tools if tool.uses_node}
    if record.node:
        set_up |= {"pip", "uv"}
    if record.port:
        tools = _unless_port_taken(tools, config._replace(port=record.port))
    if node_url is None or urlsplit(node_url).port != urlsplit(used).port:
        tools = _not_reaching(tools, f"it is set up, but the node does not answer at {used}")
    of_folder = [examine(config) for examine in command_table.doctor_of_folder()]
    failed = any(finding.bypasses for finding in findings) or any(
        not tool.uses_node for tool in tools if tool.tool in set_up
    )
    failed = failed or bool(problem) or any(each.failed for each in (*of_home, *of_folder))
    if args.json:
        report = {
            "node": node_url,
            "node_problem": problem,
            **{key: value for each in of_home for key, value in each.facts.items()},
            "python": str(python),
            "home": str(config.home),
            "default_index": list(settings.default_index()),
            "tools": [dataclasses.asdict(tool) for tool in tools],
            "findings": [dataclasses.asdict(finding) for finding in findings],
            **{key: value for each in of_folder for key, value in each.facts.items()},
        }
        sys.stdout.write(json.dumps(report) + "\n")
        return int(failed)
    start = "run `dpip node start`" if record.port else "it starts with the first install"
    node = node_url or problem or f"not running ({start})"
    lines = [f"node:    {node}", f"python:  {python}", f"home:    {config.home}"]
    if node_url and problem:
        lines.append(f"warning: {problem}")
    if advice := service.advice(config.home):
        lines.append(f"note:    {advice}")
    if shipped := ", ".join(settings.default_index()):
        lines.append(f"note:    this build of dpip comes with the published index {shipped}")
    lines += [line for each in of_home for line in each.lines]
    lines += [*_plain(tools), *_through_dpip(findings)]
    lines += [line for each in of_folder for line in each.lines]
    # Files of a repository could otherwise rewrite the terminal.
    print_result(None, *map(printable_lines, lines), as_json=False, is_prose=True)
    return int(failed)


def _unless_port_taken(tools: list[PlainTool], config: settings.Settings) -> list[PlainTool]:
    """Return the tools, none of which reaches the node if another process has its port."""
    try:
        require_port(config)
    except PortTaken as error:
        return _not_reaching(tools, f"{error.message}: {error.hint}")
    return tools


def _not_reaching(tools: list[PlainTool], reason: str) -> list[PlainTool]:
    return [
        dataclasses.replace(tool, uses_node=False, reason=reason) if tool.uses_node else tool
        for tool in tools
    ]


def _plain(tools: Iterable[PlainTool]) -> Iterator[str]:
    """Yield which tools use the node when they are run without dpip."""
    for tool in tools:
        uses = "uses the node" if tool.uses_node else "does not use the node"
        yield f"plain {tool.tool} {uses}{f' ({tool.reason})' if tool.reason else ''}"


def _through_dpip(findings: Sequence[Finding]) -> Iterator[str]:
    """Yield which settings matter to tools that dpip runs."""
    yield "with `dpip install` and `dpip run`:"
    for finding in findings:
        mark = "bypass" if finding.bypasses else "note"
        yield f"{mark}: {finding.where}: {finding.what}\n    {finding.effect}"
    if not any(finding.bypasses for finding in findings):
        yield "nothing bypasses the node"


def _node(config: settings.Settings) -> tuple[str | None, str, str]:
    """Return the URL of the node if it answers, its upstream, and what is wrong with it."""
    if (node := read_record(config.home)) is None:
        return None, config.index_url or _next_upstream(config), ""
    try:
        upstream = control.health_of(config.home, node).get("upstream", "")
        if not (upstream or control.is_outdated(node)):
            # It has only just started.
            upstream = control.indexes(config.home, node.url)["urls"][0]
    except NotRunning as error:
        return None, config.index_url or "", f"{error.message}: {error.hint}"
    return node.url, upstream, control.outdated_warning(node)


def _next_upstream(config: settings.Settings) -> str:
    """Return the upstream of the node that an install would start; "" if it is not known."""
    try:
        return pip_indexes(config.url, user_environment(os.environ)).index_url
    except PipMissing:
        return ""


def _lines(given: list[Path] | None) -> dict[str, list[str]]:
    """Return the lines of requirements files, including nested ones, by file name."""
    seen: set[str] = set()
    waiting = list(given or sorted(Path().glob("requirements*.txt")))
    lines: dict[str, list[str]] = {}
    while waiting:
        path = waiting.pop(0)
        text = ProjectFiles().text(path).splitlines()
        if (real := os.path.realpath(path)) in seen:
            continue
        seen.add(real)
        lines[str(path)] = text
        for line in text:
            words = line.split()
            is_local = len(words) > 1 and "://" not in words[1]
            if is_local and words[0] in {"-r", "--requirement", "-c", "--constraint"}:
                waiting.append(path.parent / words[1])
    return lines
