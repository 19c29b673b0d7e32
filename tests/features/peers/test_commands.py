"""`dpip peers` with real nodes and without."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import urllib.request
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest
from tests.features.peers.processes import filenames, rid, stored_rids
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.__main__ import main

pytestmark = pytest.mark.process


def peers(running: AnyNode | Path, *argv: str) -> Any:
    home = running if isinstance(running, Path) else running.home
    done = dpip("peers", *argv, "--json", DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def refused(running: AnyNode | Path, *argv: str) -> dict[str, Any]:
    home = running if isinstance(running, Path) else running.home
    done = dpip("peers", *argv, "--json", DPIP_HOME=str(home))
    assert done.returncode != 0, done.stdout
    found: dict[str, Any] = json.loads(done.stderr)
    return found


def test_a_home_without_a_network_says_so(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    for argv in (["status"], ["list"], ["events"], []):
        assert main(["peers", *argv]) == 6
        assert "hint: start one" in capsys.readouterr().err.replace("start a node", "start one")
    for argv in (["add", "http://127.0.0.1:9"], ["remove", "x"]):
        assert main(["peers", *argv]) == 6
        assert "no node runs" in capsys.readouterr().err


def test_peers_can_be_added_inspected_and_removed(tmp_path: Path) -> None:
    with (
        FixtureIndex() as index,
        node(tmp_path / "a", "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as a,
        _believing(tmp_path / "b", rid(a.url)) as b,
    ):
        index.add("demo", wheel("demo", "1.0"))
        assert filenames(a.url, "demo")
        _two_nodes_meet(a, b)
        _what_is_known_is_shown(b)
        _events_are_followed(a, b, index)
        _a_deletion_is_shown(a, b, index)
        _a_dropped_node_stays_dropped(a, b, index)
        b.stop()
        status = peers(b, "status")
        assert status["running"] is None
        assert status["rid"]


def _believing(home: Path, other: str) -> AbstractContextManager[AnyNode]:
    done = dpip("config", "set", "trusted_nodes", other, DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    return node(home, "--offline")


def _two_nodes_meet(a: AnyNode, b: AnyNode) -> None:
    assert peers(b, "list") == []
    assert peers(b, "add", a.url) == {"added": rid(a.url)}
    # Each step of the handshake changes the lists and events that are compared later.
    settled = {"tells_us": "approved", "we_tell": "approved", "waiting": 0, "journal": True}
    [peer] = until(lambda: [row for row in peers(b, "list") if settled.items() <= row.items()])
    assert peer["rid"] == rid(a.url)
    assert peer["trusted"]
    until(lambda: filenames(b.url, "demo"))


def _what_is_known_is_shown(b: AnyNode) -> None:
    status = peers(b, "status")
    assert status["running"] == b.url
    assert status["peers"] == 1
    assert status["held"]["orn:pypi.file"] == 1
    text = dpip("peers", "status", DPIP_HOME=str(b.home)).stdout
    assert text.startswith(status["rid"])
    assert "Peers: 1\n" in text
    listed = dpip("peers", DPIP_HOME=str(b.home)).stdout
    assert listed == dpip("peers", "list", DPIP_HOME=str(b.home)).stdout
    assert "subscribed in both directions" in listed
    assert "trusted" in listed
    assert json.loads(dpip("peers", "--json", DPIP_HOME=str(b.home)).stdout) == peers(b, "list")


def _events_are_followed(a: AnyNode, b: AnyNode, index: FixtureIndex) -> None:
    command = [sys.executable, "-m", "dpip", "peers", "events", "--follow", "--json", "-n", "1"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, env={**os.environ, "DPIP_HOME": str(b.home)}
    ) as following:
        assert following.stdout is not None
        assert json.loads(following.stdout.readline())["what"] == "kept"
        index.add("later", wheel("later", "1.0"))
        assert filenames(a.url, "later")
        seen = json.loads(following.stdout.readline())
        following.terminate()
    assert seen["rid"].startswith("orn:pypi.file:later/")
    assert seen["what"] == "kept"


def _a_deletion_is_shown(a: AnyNode, b: AnyNode, index: FixtureIndex) -> None:
    file = "orn:pypi.file:later/later-1.0-py3-none-any.whl"
    until(lambda: file in stored_rids(b.home))
    index.projects["later"] = [wheel("later", "2.0")]
    assert filenames(a.url, "later")
    until(lambda: file not in stored_rids(b.home))
    [last] = [row for row in json_lines(b, "events", "-n", "9") if row["rid"] == file]
    assert last["what"] == "forgotten"


def _a_dropped_node_stays_dropped(a: AnyNode, b: AnyNode, index: FixtureIndex) -> None:
    gone = rid(a.url)
    assert peers(b, "remove", a.url) == {"removed": gone}
    until(lambda: peers(b, "list") == [])
    # It may introduce itself as often as it likes.
    introduced = peers(a, "list")[0]["rid"]
    assert introduced == rid(b.url)
    dpip("peers", "add", b.url, DPIP_HOME=str(a.home))
    index.add("demo", wheel("demo", "2.0"))
    assert len(filenames(a.url, "demo")) == 2
    assert peers(b, "list") == []
    assert filenames(b.url, "demo") == [], "its old page is forgotten, and its new one ignored"
    assert "unknown node" in refused(b, "remove", gone)["message"]
    removed = dpip("peers", "remove", gone, DPIP_HOME=str(b.home))
    assert (removed.returncode, "unknown node" in removed.stderr) == (1, True)
    assert peers(b, "add", a.url) == {"added": gone}
    until(lambda: len(filenames(b.url, "demo")) == 2)


def json_lines(running: AnyNode, *argv: str) -> list[dict[str, Any]]:
    done = dpip("peers", *argv, "--json", DPIP_HOME=str(running.home))
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_unreachable_peers_are_reported(tmp_path: Path) -> None:
    with node(tmp_path / "a", "--offline") as a:
        urllib.request.urlopen(f"{a.url}/healthz", timeout=60).close()
        rid(a.url)
        assert refused(a, "add", "http://127.0.0.1:9")["error"] == "peer-command-failed"
        assert refused(a, "add", "orn:nonsense")["error"] == "peer-command-failed"
