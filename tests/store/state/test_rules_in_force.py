"""Each kind of rule, against each of those who ask whether a home has rules."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from tests.lib.nodes import dpip, node

from dpip import settings
from dpip.features.guard.policy.in_force import rules_in_force
from dpip.home import Home
from dpip.store.state.rules_in_force import RulesInForce

INDEX = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354"
"""The CID of an empty folder."""


@pytest.mark.process
@pytest.mark.parametrize(
    ("command", "kind", "forbids_bypass", "changes_pages"),
    [
        ("config set name desk", RulesInForce.NONE, False, False),
        ("rules route set acme private", RulesInForce.ROUTES, True, True),
        ("block lamp==2.0 --why steals", RulesInForce.WITHHELD_RELEASES, True, True),
        ("config set cooldown 7d", RulesInForce.WITHHELD_RELEASES, True, True),
        ("mirror init --allow lamp", RulesInForce.MIRROR, True, True),
        (f"config set followed_indexes only:{INDEX}", RulesInForce.CLOSED_INDEX, True, True),
        (f"config set followed_indexes {INDEX}", RulesInForce.OPEN_INDEX, False, True),
    ],
)
def test_commands_the_node_and_new_shells_agree(
    command: str, kind: RulesInForce, forbids_bypass: bool, changes_pages: bool
) -> None:
    home = Path(os.environ["DPIP_HOME"])
    done = dpip(*command.split())
    assert done.returncode == 0, done.stderr
    rules = rules_in_force(settings.load())
    assert rules == kind
    assert (rules.forbids_bypass, rules.changes_pages) == (forbids_bypass, changes_pages)
    Home(home).no_rules_mark.touch()
    with node(home, "--offline") as running:
        core = running.node.core
        assert core.index.rules_in_force(core.rules) == kind
        running.run_tasks("mark for shells")
    assert Home(home).no_rules_mark.exists() is not forbids_bypass
