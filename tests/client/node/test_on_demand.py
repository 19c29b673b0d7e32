"""Starting a node while another process does the same."""

from __future__ import annotations

from pathlib import Path

import pytest

from dpip.base.errors import AlreadyRunning, DpipError, PortTaken
from dpip.client.node import on_demand
from dpip.ipc.process import RunningNode
from dpip.settings import Settings


@pytest.mark.parametrize(
    "errors",
    [
        pytest.param([AlreadyRunning], id="on the configured port"),
        pytest.param([PortTaken, AlreadyRunning], id="on a free port"),
    ],
)
def test_a_command_uses_the_node_that_another_process_has_started_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, errors: list[type[DpipError]]
) -> None:
    of_other_process = RunningNode(pid=1, started="", url="http://127.0.0.1:1")
    remaining = iter(errors)

    def start(*_arguments: object, **_options: object) -> RunningNode:
        raise next(remaining)("cannot start")

    monkeypatch.setattr(on_demand, "start", start)
    monkeypatch.setattr(on_demand, "started_node", lambda _home: of_other_process)
    answers = iter([None, of_other_process])
    monkeypatch.setattr(on_demand, "wait_for_answer_or_exit", lambda _home: next(answers))
    assert on_demand.start_if_missing(Settings(home=tmp_path)) == of_other_process
