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
from dpip.features.peers.events.rids import PypiProject
from dpip.home import Home
from koinode import Bundle, Cache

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


@pytest.mark.promise(name="peers")
def test_peers_can_be_added_inspected_and_removed(tmp_path: Path) -> None:
    """A page that rests on the trust in a peer is deleted when that ends."""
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


def test_a_peer_is_removed_only_by_what_names_it_alone(tmp_path: Path) -> None:
    with node(tmp_path / "b", "--offline") as b:
        with node(tmp_path / "old", "--offline") as a:
            old = peers(b, "add", f"{rid(a.url)}@{a.url}")["added"]
        with node(tmp_path / "new", "--offline", port=int(a.url.rpartition(":")[2])) as a:
            new = peers(b, "add", f"{rid(a.url)}@{a.url}")["added"]
            message = refused(b, "remove", a.url)["message"]
            assert (old in message, new in message) == (True, True)
            assert "unknown node" in refused(b, "remove", "")["message"]
            peers(b, "remove", old)
            until(lambda: len(peers(b, "list")) == 1)
            assert peers(b, "remove", peers(b, "list")[0]["url"]) == {"removed": new}


def test_a_peer_without_a_profile_is_listed_and_removed(tmp_path: Path) -> None:
    with node(tmp_path / "a", "--offline") as a, node(tmp_path / "b", "--offline") as b:
        added = peers(b, "add", f"{rid(a.url)}@{a.url}")["added"]
    for file in Home(b.home).koi.glob("koi.sqlite3*"):
        file.unlink()
    with node(b.home, "--offline") as b:
        rid(b.url)
        assert [row["rid"] for row in peers(b, "list")] == [added]
        assert peers(b, "remove", added) == {"removed": added}
        assert not b.node.features.peers.koi_node.added
        assert peers(b, "remove", "a" * 64)["removed"].endswith("a" * 64)


def test_any_first_contact_may_be_in_a_private_network(tmp_path: Path) -> None:
    with node(tmp_path / "a", "--offline") as a:
        contacts = f"http://127.0.0.1:9,{a.url}"
        reachable = {"DPIP_ALLOWED_HOSTS": "b.example", "DPIP_FIRST_CONTACT": contacts}
        with node(tmp_path / "b", "--offline", port=0, **reachable) as b:
            until(lambda: [row for row in peers(a, "list") if row["rid"] == rid(b.url)])


@pytest.mark.parametrize("count", [0, 3, 1100, -(10**20)])
def test_the_latest_events_are_shown(tmp_path: Path, count: int) -> None:
    with node(tmp_path, "--offline") as a:
        rid(a.url)
    cache = Cache(Home(tmp_path).koi)
    with cache.store.change():
        for number in [*range(1200), 1199, 1199]:
            cache.write(Bundle.generate(PypiProject(f"p{number}"), {}))
    cache.store.close()
    shown = [row["rid"] for row in json_lines(a, "events", "-n", str(count))]
    assert shown == [f"orn:pypi.project:p{number}" for number in range(1200 - count, 1200)]
