"""The benchmark of large homes leaves out nothing that users call."""

from __future__ import annotations

import inspect
import re

import pytest
from benchmarks.growth.jobs import NOT_TIMED, STORIES, Row
from tests.lib.nodes import LocalNode

import dpip
from dpip import command_table
from dpip.cli.arguments import subcommands
from dpip.cli.command_tree import all_parsers
from dpip.node.routing import AND_BELOW

# The story of the periodic tasks takes them from the node.
TIMED = [
    row.what
    for story in STORIES
    if isinstance(story, list)
    for row in story
    if isinstance(row, Row)
]
HINT = "add a row to benchmarks/growth/jobs.py, or a reason to its NOT_TIMED"


def test_each_command_and_function_has_a_row_or_a_reason() -> None:
    parsers = all_parsers(command_table)
    commands = {name for name, parser in parsers.items() if not subcommands(parser)}
    functions = {f"dpip.{name}" for name in dpip.__all__ if inspect.isfunction(getattr(dpip, name))}
    untimed = {
        name
        for name in commands | functions
        if not any(f"{line} ".startswith(f"{name} ") for line in TIMED)
    }
    assert untimed == {name for name in NOT_TIMED if not name.startswith("/")}, HINT


@pytest.mark.process
def test_each_route_has_a_row_or_a_reason(running_node: LocalNode) -> None:
    def is_timed(path: str) -> bool:
        pattern = re.sub(r"\{\w+(:rest)?\}", "[^/]+.*", path).replace(AND_BELOW, "([/?].*)?")
        return any(re.fullmatch(pattern, line) for line in TIMED)

    paths = (route.path for route in running_node.node.routes)
    untimed = {path.removesuffix(AND_BELOW) for path in paths if not is_timed(path)}
    assert untimed == {name for name in NOT_TIMED if name.startswith("/")}, HINT
