"""What a new peer fetches, in which order, and what its owner learns if that fails."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from tests.features.peers.processes import filenames, rid, stored_rids
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.peers.events.rids import PypiFile, PypiSignedRule
from dpip.features.peers.peer import PeerStatus
from koinode.network import catch_up, contact
from koinode.network.response_handler import ResponseHandler
from koinode.protocol.api_models import FetchBundles

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from typing import Any

    from tests.lib.fixture_index import FixtureIndex

    from koinode import NodeInterface

pytestmark = pytest.mark.process


def koi(running: LocalNode) -> NodeInterface:
    return until(lambda: running.node.features.peers.koi_node.node)


def command(running: LocalNode, *argv: str) -> str:
    done = dpip(*argv, DPIP_HOME=str(running.home))
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def provider(tmp_path: Path, index: FixtureIndex) -> Iterator[LocalNode]:
    """Yield a node that has published the files of a project, and after them a block."""
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    with (
        node(tmp_path / "provider", "--index-url", index.url) as running,
        node(tmp_path / "first-peer", "--offline", "--first-contact", running.url),
    ):
        assert filenames(running.url, "lamp")
        until(lambda: "orn:pypi.project:lamp" in stored_rids(running.home))
        command(running, "block", "lamp==2.0", "--why", "steals tokens")
        until(lambda: koi(running).cache.list_rids([PypiSignedRule]))
        yield running


@pytest.fixture
def fetched(provider: LocalNode, monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """Return the types of dpip's objects that each node fetches from the provider, by its name."""
    kinds: dict[str, list[str]] = {}
    responses = koi(provider).network.response_handler

    def stream(request: Any, requester: Any = None) -> Iterator[bytes]:
        if isinstance(request, FetchBundles):
            types = (str(type(one)) for one in request.rids)
            kinds.setdefault(requester.name, []).extend(t for t in types if "pypi" in t)
        return ResponseHandler.stream(responses, request, requester)

    monkeypatch.setattr(responses, "stream", stream)
    return kinds


def test_files_come_after_rules_and_only_from_a_trusted_node(
    tmp_path: Path, provider: LocalNode, fetched: dict[str, list[str]]
) -> None:
    home, flags = tmp_path / "new", ("--offline", "--first-contact", provider.url, "--name", "new")
    with node(home, *flags) as new:
        # The project is a hint, which only explains why it is missing.
        until(lambda: new.node.features.peers.koi_node.untrusted_peer("lamp"))
        assert fetched["new"] == ["orn:pypi.verdict", "orn:pypi.project"]
        assert not koi(new).cache.list_rids([PypiSignedRule])
        assert koi(new).identity.rid in until(lambda: koi(provider).graph.get_neighbors("out"))
        assert not koi(provider).graph.get_neighbors("out", allowed_type=PypiFile)

    fetched.clear()
    with node(home, *flags, DPIP_TRUSTED_NODES=rid(provider.url)) as new:
        until(lambda: filenames(new.url, "lamp") == ["lamp-1.0-py3-none-any.whl"])
        kinds = [kind.removeprefix("orn:pypi.") for kind in fetched["new"]]
        assert list(dict.fromkeys(kinds)) == ["verdict", "file", "project"]
        until(lambda: koi(provider).graph.get_neighbors("out", allowed_type=PypiFile))


@pytest.mark.parametrize("is_trusted", [True, False])
def test_a_catch_up_that_keeps_failing_shows(
    tmp_path: Path, provider: LocalNode, monkeypatch: pytest.MonkeyPatch, is_trusted: bool
) -> None:
    def fail(*_: object) -> Iterator[bytes]:
        raise OSError("the disk is broken")

    monkeypatch.setattr(catch_up, "FIRST_BACKOFF", 0.01)
    monkeypatch.setattr(catch_up, "MAX_BACKOFF", 0.1)
    flags = ("--offline", "--first-contact", provider.url)
    trusted = rid(provider.url) if is_trusted else ""
    with monkeypatch.context() as broken:
        broken.setattr(koi(provider).network.response_handler, "stream", fail)
        with node(tmp_path / "new", *flags, DPIP_TRUSTED_NODES=trusted) as new:
            until(lambda: "cannot catch up with it: " in command(new, "peers"))
            status = json.loads(command(new, "status", "--json"))
            assert status["status"] == ("degraded" if is_trusted else "ok")
            if is_trusted:
                [problem] = status["problems"]
                assert problem["part"] == "peers"
                assert rid(provider.url) in problem["detail"]
                assert "answered 500" in problem["detail"]
            assert new.ask("/readyz").status == 200

            broken.undo()
            until(lambda: new.ask("/readyz").json()["status"] == "ok")
            until(lambda: "cannot catch up" not in command(new, "peers"))


def test_another_problem_of_a_peer_does_not_hide_a_failing_catch_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with node(tmp_path / "new", "--offline") as new:
        network = new.node.features.peers.network
        down = PeerStatus(rid="office", problem="it does not answer")
        monkeypatch.setattr(network.table, "report", lambda: [replace(down)])
        [line] = network.report({"office": "cannot catch up with it"})
        assert line.problem == "it does not answer; cannot catch up with it"


def test_a_node_that_has_never_reached_its_trusted_peer_is_not_ok(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(contact, "FIRST_BACKOFF", 0.01)
    with node(tmp_path / "provider", "--offline") as provider:
        url, source = provider.url, rid(provider.url)
    flags = ("--offline", "--first-contact", url)
    with node(tmp_path / "new", *flags, DPIP_TRUSTED_NODES=source) as new:
        until(lambda: new.ask("/readyz").json()["status"] == "degraded")
        [problem] = json.loads(command(new, "status", "--json"))["problems"]
        assert url in problem["detail"]
        assert "first_contact" in problem["hint"]
