"""A changed setting applies to the running node, or the command says why it does not."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from tests.features.peers.processes import filenames
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node_process
from tests.lib.wheels import wheel

from dpip import settings
from dpip.__main__ import main
from dpip.base.errors import NotRunning
from dpip.client.node import control, queries

pytestmark = pytest.mark.process

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    monkeypatch.delenv("DPIP_PORT", raising=False)
    yield tmp_path / "home"
    with suppress(NotRunning):
        control.stop(tmp_path / "home")


def test_a_background_node_is_restarted_as_it_was_started(home: Path, capsys: Capture) -> None:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        options = ["--port", "0", "--index-url", index.url, "--name", "box"]
        assert main(["node", "start", *options]) == 0
        first = queries.running(home)

        assert main(["config", "set", "offline", "on"]) == 0
        assert f"Restarted the node at {first.url} to apply the change" in capsys.readouterr().err
        assert queries.health(first.url)["offline"]
        index.requests.clear()
        with suppress(OSError):
            assert not filenames(first.url, "demo")
        assert index.requests == []

        (home / "config.toml").write_text("")
        assert main(["node", "restart"]) == 0
        assert filenames(first.url, "demo")
        last = queries.running(home)

        assert main(["config", "set", "name", "other"]) == 0
        assert "started with --name" in capsys.readouterr().err
        assert main(["config", "set", "peer_port", "0"]) == 0
        assert capsys.readouterr().err == ""
        assert queries.running(home) == last


def test_a_setting_with_which_the_node_does_not_start_is_undone(
    home: Path, capsys: Capture
) -> None:
    assert main(["config", "set", "port", "0"]) == 0
    assert main(["node", "start", "--offline"]) == 0
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert main(["config", "set", "port", str(taken.getsockname()[1])]) == 4
    assert "port is unchanged" in capsys.readouterr().err
    assert settings.load().port == 0
    assert queries.health(queries.running(home).url)["offline"]


def test_a_node_in_the_foreground_is_left_to_its_owner(home: Path, capsys: Capture) -> None:
    with node_process(home, "--index-url", "http://127.0.0.1:9/", DPIP_NAME="box") as running:
        assert main(["config", "set", "offline", "on"]) == 0
        assert "restart the node to apply offline" in capsys.readouterr().err
        assert main(["config", "set", "name", "other"]) == 0
        assert "started with DPIP_NAME" in capsys.readouterr().err
        assert main(["node", "restart"]) == 8
        assert running.process.poll() is None
