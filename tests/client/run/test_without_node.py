"""A command goes around the node only in a home without rules."""

from __future__ import annotations

from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import pytest

from dpip import command_table
from dpip.base.errors import DpipError, HomeNotWritable, PortTaken
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.pip.indexes import public_index_url
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.pip_bypasses import PipOption
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.node.control import StartFailed
from dpip.client.node.on_demand import NodeInUse, SettingsDiffer
from dpip.client.run import without_node
from dpip.client.run.without_node import (
    BypassesNode,
    check_bypasses,
    go_without_node_or_raise,
    may_go_without_node,
)
from dpip.settings import Settings
from dpip.store.state.rules_in_force import RulesInForce


class Additions(NamedTuple):
    rules: RulesInForce

    def rules_in_force(self, settings: Settings) -> RulesInForce:
        return self.rules

    def node_checks(self, settings: Settings) -> NoReturn:
        raise AssertionError("there is no node")

    def steps_around_tool(self) -> NoReturn:
        raise AssertionError("no tool runs")


@pytest.mark.parametrize("rules", [RulesInForce.NONE, *RulesInForce])
def test_a_missing_node_stops_a_command_that_has_rules(tmp_path: Path, rules: RulesInForce) -> None:
    arguments = (Settings(home=tmp_path), Additions(rules), DpipError("no node"), "running pip")
    if rules in {RulesInForce.NONE, RulesInForce.OPEN_INDEX}:
        go_without_node_or_raise(*arguments)
    else:
        with pytest.raises(DpipError) as raised:
            go_without_node_or_raise(*arguments)
        assert "--no-node" in raised.value.hint


@pytest.mark.parametrize("error", [PortTaken, SettingsDiffer])
def test_some_errors_stop_any_command(tmp_path: Path, error: type[DpipError]) -> None:
    assert not may_go_without_node(Settings(home=tmp_path), command_table, error("failed"))


@pytest.mark.process
def test_an_index_url_that_names_pypi_replaces_nothing(tmp_path: Path) -> None:
    loaded = Settings(home=tmp_path, index_url=public_index_url())
    assert may_go_without_node(loaded, command_table, StartFailed("failed"))


@pytest.mark.process
@pytest.mark.parametrize("error", [StartFailed, NodeInUse, BypassesNode, HomeNotWritable])
@pytest.mark.parametrize("settings", [{}, {"offline": True}, {"index_url": "https://a.example/"}])
def test_a_command_does_not_go_on_without_its_settings(
    tmp_path: Path, error: type[DpipError], settings: dict[str, Any]
) -> None:
    loaded = Settings(home=tmp_path, **settings)
    assert may_go_without_node(loaded, command_table, error("failed")) == (not settings)


@pytest.mark.parametrize(
    ("argv", "proxy"),
    [("pip install --proxy http://proxy.example lamp", ""), ("pip install lamp", "socks5://a")],
)
def test_a_certain_bypass_is_reported_also_without_rules(
    tmp_path: Path, argv: str, proxy: str
) -> None:
    with pytest.raises(BypassesNode):
        check_bypasses(
            ToolCommand(argv.split(), tmp_path, {}),
            ToolSettings(ConnectionSettings(https_proxy=proxy)),
            Settings(home=tmp_path),
            Additions(RulesInForce.NONE),
        )


@pytest.mark.parametrize(
    ("finding", "found"),
    [
        ("own_proxy", ("uv", "uv.toml")),
        ("unknown_settings", "a file cannot be read"),
        ("first_real_pip_option", PipOption("new", "--new")),
    ],
)
def test_a_possible_bypass_is_refused_only_with_rules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, finding: str, found: object
) -> None:
    monkeypatch.setattr(without_node, "first_real_pip_option", lambda *_: None)
    command = ToolCommand(["pip", "install", "--new", "lamp"], tmp_path, {})
    arguments = (command, ToolSettings(ConnectionSettings()), Settings(home=tmp_path))
    check_bypasses(*arguments, Additions(RulesInForce.ROUTES))
    monkeypatch.setattr(without_node, finding, lambda *_: found)
    check_bypasses(*arguments, Additions(RulesInForce.NONE))
    with pytest.raises(BypassesNode):
        check_bypasses(*arguments, Additions(RulesInForce.ROUTES))
