"""A peer that counts again is as good as one that always did."""

from __future__ import annotations

import urllib.request
from typing import TYPE_CHECKING

import pytest
from tests.features.peers.processes import filenames, rid, stored_rids
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.client.node import queries
from dpip.features.peers.blocked_nodes import BlockedNodes
from dpip.features.peers.events.rids import KINDS, PypiProject
from dpip.ipc.admin import RELOAD
from koinode import KoiNetEdge, KoiNetNode, NodeInterface
from koinode.protocol.api_models import FetchRids
from koinode.protocol.wire import signed_payload

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.process


@pytest.fixture
def provider(tmp_path: Path) -> Iterator[LocalNode]:
    with FixtureIndex() as index, node(tmp_path / "provider", "--index-url", index.url) as running:
        for name in ("early", "late"):
            index.add(name, wheel(name, "1.0"))
        assert filenames(running.url, "early")
        yield running


@pytest.fixture
def reader(tmp_path: Path, provider: LocalNode) -> Iterator[LocalNode]:
    with node(tmp_path / "reader", "--offline", DPIP_TRUSTED_NODES=rid(provider.url)) as running:
        peers(running, "add", provider)
        until(lambda: filenames(running.url, "early"))
        yield running


def peers(running: LocalNode, command: str, other: LocalNode) -> None:
    done = dpip("peers", command, other.url, DPIP_HOME=str(running.home))
    assert done.returncode == 0, done.stderr


def koi(running: LocalNode) -> NodeInterface:
    found = running.node.features.peers.koi_node.node
    assert found is not None
    return found


def refuse_late_project(reader: LocalNode, provider: LocalNode) -> None:
    """Read the journal of a removed peer, as a synchronization does that was scheduled before."""
    assert filenames(provider.url, "late")
    until(lambda: "orn:pypi.project:late" in stored_rids(provider.home))
    ours, theirs = koi(reader).network, koi(provider).network
    journal, types = theirs.response_handler.journal, [KoiNetNode, KoiNetEdge, *KINDS]
    assert journal is not None

    def has_read() -> bool:
        page = journal.page(ours.cursors.get(theirs.identity.rid, PypiProject))
        return page.known and not any(type(one.rid) in KINDS for one in page.changed)

    ours.catch_up(theirs.identity.rid, types)
    until(lambda: has_read() and not theirs.outbox.targets())
    koi(reader).processor.flush_kobj_queue()
    assert "orn:pypi.project:late" not in stored_rids(reader.home)


def test_refused_events_are_fetched_again(reader: LocalNode, provider: LocalNode) -> None:
    peers(reader, "remove", provider)
    koi(reader).processor.flush_kobj_queue()
    # The introduction has the key with which the reader verifies the journal.
    peers(provider, "add", reader)
    refuse_late_project(reader, provider)
    peers(reader, "add", provider)
    until(lambda: filenames(reader.url, "late"))


def test_another_server_may_add_the_peer_again(reader: LocalNode, provider: LocalNode) -> None:
    here = reader.node.features.peers.koi_node.blocked
    elsewhere = BlockedNodes(reader.node.stored.state)
    elsewhere.add(koi(provider).identity.rid)
    here.reload()
    refuse_late_project(reader, provider)
    elsewhere.remove(koi(provider).identity.rid)
    here.reload()
    until(lambda: filenames(reader.url, "late"))


def test_unchanged_pages_return_with_the_peer(reader: LocalNode, provider: LocalNode) -> None:
    peers(reader, "remove", provider)
    assert not filenames(reader.url, "early")
    peers(reader, "add", provider)
    until(lambda: filenames(reader.url, "early"))


def test_unchanged_pages_return_with_the_trust(reader: LocalNode, provider: LocalNode) -> None:
    reader.stop()
    with node(reader.home, "--offline") as again:
        rid(again.url)
        assert not filenames(again.url, "early")
    with node(reader.home, "--offline", DPIP_TRUSTED_NODES=rid(provider.url)) as again:
        until(lambda: filenames(again.url, "early"))


def test_its_pages_go_if_another_server_removes_the_peer(
    reader: LocalNode, provider: LocalNode
) -> None:
    BlockedNodes(reader.node.stored.state).add(koi(provider).identity.rid)
    queries.admin(reader.home).post(RELOAD)
    assert not filenames(reader.url, "early")
    assert [one for one in reader.node.features.peers.report() if one.url] == []
    until(lambda: rid(provider.url) not in stored_rids(reader.home))


def test_a_failed_attempt_does_not_add_it_again(reader: LocalNode, provider: LocalNode) -> None:
    contact, key = f"{rid(provider.url)}@{provider.url}", koi(provider).identity.rid
    peers(reader, "remove", provider)
    provider.stop()
    assert dpip("peers", "add", contact, DPIP_HOME=str(reader.home)).returncode == 1
    assert key in reader.node.features.peers.koi_node.blocked
    assert not filenames(reader.url, "early")


def test_its_pages_are_not_passed_on(
    reader: LocalNode, provider: LocalNode, tmp_path: Path
) -> None:
    peers(reader, "remove", provider)
    with node(tmp_path / "third", "--offline", DPIP_TRUSTED_NODES=rid(reader.url)) as third:
        peers(third, "add", reader)
        until(lambda: any(one.startswith("orn:pypi.file:") for one in stored_rids(third.home)))
        koi(third).processor.flush_kobj_queue()
        assert "orn:pypi.project:early" not in stored_rids(third.home)
        token = dpip("private", "token", "add", "bot", "--read-only", DPIP_HOME=str(reader.home))
        request = urllib.request.Request(
            f"{reader.url}/koi-net/rids/fetch",
            koi(third).envelopes.seal(signed_payload(FetchRids()), koi(reader).identity.rid)[0],
            {"Authorization": f"Bearer {token.stdout.strip()}"},
        )
        with urllib.request.urlopen(request) as response:
            listed = response.read()
        assert b"orn:pypi.file:early" in listed
        assert b"orn:pypi.project:early" not in listed
        peers(reader, "add", provider)
        koi(third).network.catch_up(koi(reader).identity.rid, [KoiNetNode, KoiNetEdge, *KINDS])
        until(lambda: filenames(third.url, "early"))
