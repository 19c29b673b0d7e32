"""A list of names is one change, however long it is."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from tests.lib.nodes import LocalNode, dpip
from tests.lib.stand_ins import recorded_calls, rows_read

from dpip import settings
from dpip.features.guard.policy.in_force import rules_in_force
from dpip.features.guard.policy.policy import GuardPolicy
from dpip.ipc.admin import Admin
from dpip.store.state.state import State


@pytest.mark.process
def test_more_names_take_no_more_requests_transactions_or_reloads(running_node: LocalNode) -> None:
    counts = []
    for first, last in ((0, 2), (2, 20)):
        names = [f"lamp{number}" for number in range(first, last)]
        with (
            recorded_calls(Admin, "_request") as requests,
            recorded_calls(State, "__init__") as openings,
            recorded_calls(State, "transaction") as transactions,
            recorded_calls(GuardPolicy, "_use") as reloads,
        ):
            for options in (("--why", "steals"), ("--undo",)):
                done = dpip("block", *names, *options, "--home", str(running_node.home))
                assert done.stdout.count("locked lamp") == len(names), done.stderr
        counts.append([len(each) for each in (requests, openings, transactions, reloads)])
    assert counts[0] == counts[1]


def test_a_command_reads_only_the_blocks_that_it_is_about(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    counts = []
    for others in (1, 9):
        names = [f"malware{number}" for number in range(others)]
        assert dpip("block", "lamp", "lamp==2", *names, "--why", "steals").returncode == 0
        with rows_read(State, "read") as rows:
            assert "lamp==2 is blocked" in dpip("block", "--undo", "lamp==2").stdout
            assert rules_in_force(settings.load())
        counts.append(len(rows))
    assert counts[0] == counts[1]
    assert dpip("block", "--undo", "lamp", *names).returncode == 0
    assert not rules_in_force(settings.load())


def test_a_list_longer_than_one_statement_is_stored_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.store.state.sql.AT_ONCE", 2)
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    assert dpip("block", "a", "a", "b", "c", "a", "--why", "steals").returncode == 0
    refused = dpip("block", "--undo", "a", "b", "d")
    assert "has not blocked d" in refused.stderr
    assert len(json.loads(dpip("rules", "list", "--json").stdout)) == 3
    assert dpip("block", "--undo", "a", "b", "c").returncode == 0
    assert json.loads(dpip("rules", "list", "--json").stdout) == []


def test_each_name_and_each_note_is_said_once(tmp_path: Path) -> None:
    home = ("--home", str(tmp_path))
    done = dpip("block", "a-b", "c", "A_B", "--why", "steals", *home)
    *blocked, reach, copies = done.stdout.splitlines()
    assert blocked == ["Blocked a-b", "Blocked c"]
    assert reach.startswith("No node is running")
    assert copies.endswith("`dpip rules who-has PACKAGE`.")
    assert "warning: this node does not know a-b, c; are they misspelt?\n" in done.stderr
    assert dpip("block", "--undo", "c", "C", *home).stdout.count("Unblocked") == 1
    assert len(json.loads(dpip("rules", "--log", "--json", *home).stdout)) == 3
