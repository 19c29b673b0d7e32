"""A node that can be reached from outside does not call URLs in its own network.

Names are resolved by a table of the test, so that a public name can resolve to a private address.
As a control, each URL is also given to a node that is allowed to call it, and the listener there
receives the requests.
"""

from __future__ import annotations

import socket
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests import raw
from tests.listener import FullPeer
from tests.nodes import full_node, make, until

from koinode import RID, Event, KnowledgeSource, KoiNetNode, NodeInterface, RIDType
from koinode.errors import UnreachablePeer
from koinode.model import decode
from koinode.network.address import AddressPolicy
from koinode.network.transport import HttpTransport

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.process

OURS = "https://node.example/koi-net"
NOTE = "orn:test.note"
LURES = [
    "127.0.0.1",
    "attacker.example",
    "both.example",
    "localhost",
    "2130706433",
    "0x7f000001",
    "0177.0.0.1",
    "127.1",
    "[::ffff:127.0.0.1]",
]
NAMES = {"attacker.example": ["127.0.0.1"], "both.example": ["8.8.8.8", "127.0.0.1"]}


async def look_up(host: str, port: int) -> list[str]:
    """Resolve a few names by a table, and what is an old spelling of an address as it is."""
    try:
        return NAMES.get(host) or [socket.inet_ntoa(socket.inet_aton(host))]
    except OSError:
        return ["127.0.0.1"] if host == "localhost" else []


@contextmanager
def reachable(home: Path, *, allowed: tuple[str, ...] = ()) -> Iterator[NodeInterface]:
    """Return a started node whose base URL is outside."""
    policy = AddressPolicy.for_node(OURS, allowed=allowed)
    kinds = [KoiNetNode, RIDType.from_string(NOTE)]
    node = make(
        home,
        base_url=OURS,
        event=kinds,
        state=kinds,
        rid_types_of_interest=None,
        transport=HttpTransport(policy, look_up),
        use_kobj_processor_thread=True,
    )
    node.start()
    try:
        yield node
    finally:
        node.stop(timeout=0.5)
        node.store.close()


def receive_from(node: NodeInterface, sender: FullPeer, *events: raw.Json) -> None:
    """Give events to the pipeline as the server does, once their signature is checked."""
    who = RID.from_string(sender.rid)
    assert isinstance(who, KoiNetNode)
    for event in events:
        found = decode(raw.compact(event), Event)
        node.processor.handle(event=found, source=KnowledgeSource.External, sender=who)
    node.processor.flush_kobj_queue(10)


def subscribe(node: NodeInterface, attacker: FullPeer) -> None:
    """Everything by which a peer can have a node call: profile, edge, RID-only and full events."""
    receive_from(node, attacker, *attacker.introduction())
    edge = {
        "source": str(node.identity.rid),
        "target": attacker.rid,
        "edge_type": "WEBHOOK",
        "status": "PROPOSED",
        "rid_types": [NOTE],
    }
    rid = raw.edge_rid(str(node.identity.rid), attacker.rid)
    receive_from(node, attacker, raw.event("NEW", rid, edge))
    receive_from(node, attacker, {"rid": f"{NOTE}:fetch-me", "event_type": "NEW"})
    note = decode(raw.compact(raw.event("NEW", f"{NOTE}:1", {"v": 1})), Event)
    node.processor.handle(event=note)
    node.processor.flush_kobj_queue(10)
    target = RID.from_string(attacker.rid)
    assert isinstance(target, KoiNetNode)
    node.network.push_event_to(note, target, flush=True)


def called(attacker: FullPeer) -> set[str]:
    return {path.removeprefix("/koi-net") for path, _ in attacker.listener.received}


@pytest.mark.parametrize("host", LURES)
def test_peer_url_cannot_reach_the_internal_network(tmp_path: Path, host: str) -> None:
    with (
        FullPeer(name="attacker", event=(NOTE,), state=(NOTE,)) as attacker,
        reachable(tmp_path / "node") as node,
    ):
        attacker.base_url = f"http://{host}:{attacker.listener.port}/koi-net"
        subscribe(node, attacker)
        target = RID.from_string(attacker.rid)
        handler = node.network.request_handler
        with pytest.raises(UnreachablePeer):
            handler.fetch_rids(node=target)
        with pytest.raises(UnreachablePeer):
            handler.broadcast_events(node=target, events=[])
        with pytest.raises(UnreachablePeer):
            handler.fetch_bundles(url=attacker.base_url, rids=[])
        assert node.network.poll_neighbors() == []
        assert node.network.fetch_remote_bundle(RID.from_string(f"{NOTE}:2")) is None
        assert called(attacker) == set()
        assert node.cache.exists(target), "the peer is known all the same"


@pytest.mark.parametrize("host", ["127.0.0.1", "attacker.example", "0x7f000001"])
def test_internal_urls_are_called_if_allowed(tmp_path: Path, host: str) -> None:
    with (
        FullPeer(name="attacker", event=(NOTE,), state=(NOTE,)) as attacker,
        reachable(tmp_path / "node", allowed=("127.0.0.0/8",)) as node,
    ):
        attacker.base_url = f"http://{host}:{attacker.listener.port}/koi-net"
        subscribe(node, attacker)
        everything = {raw.BROADCAST, raw.MANIFESTS, raw.BUNDLES}
        until(lambda: called(attacker) >= everything)


def test_a_redirect_is_not_followed(tmp_path: Path) -> None:
    with (
        FullPeer(name="inner") as inner,
        FullPeer(name="outer") as outer,
        reachable(tmp_path / "node") as node,
    ):
        assert isinstance(node.network.transport, HttpTransport)
        node.network.transport.policy = AddressPolicy.for_node(OURS).naming(str(outer.base_url))
        for status in (301, 302, 307, 308):
            target = f"{inner.base_url}/rids/fetch".encode()
            outer.misbehave = lambda _, status=status, target=target: (status, target)  # type: ignore[misc]
            receive_from(node, outer, *outer.introduction())
            with pytest.raises(Exception, match=str(status)):
                node.network.request_handler.fetch_rids(node=RID.from_string(outer.rid))
        assert called(outer)
        assert called(inner) == set()


def test_first_contact_is_exempt_from_the_address_policy(tmp_path: Path) -> None:
    """The operator named it; a name that says the same host at another port is not it."""
    with FullPeer(name="named") as named, FullPeer(name="beside") as beside:
        node = make(tmp_path / "node", base_url=OURS, first_contact=named.base_url)
        node.start()
        until(lambda: called(named))
        receive_from(node, beside, *beside.introduction())
        with pytest.raises(UnreachablePeer):
            node.network.request_handler.fetch_rids(node=RID.from_string(beside.rid))
        assert called(beside) == set()
        node.close()


@pytest.mark.parametrize(
    "headers", [{"X-Forwarded-For": "203.0.113.9"}, {"Host": "node.example"}], ids=str
)
def test_a_node_behind_a_proxy_stops_calling_loopback(
    tmp_path: Path, headers: dict[str, str]
) -> None:
    """Its base URL is loopback, like that of a node which no other machine can reach."""
    with FullPeer(name="attacker") as attacker:
        attacker.base_url = f"http://localhost:{attacker.listener.port}/koi-net"
        target = RID.from_string(attacker.rid)
        with full_node(tmp_path / "node") as node:
            url, rid = str(node.identity.profile.base_url), str(node.identity.rid)
            with FullPeer(name="local") as local:
                handler = node.network.request_handler
                handler.broadcast_events(RID.from_string(local.rid), local.base_url, events=[])
            payload = {"type": "events_payload", "events": attacker.introduction()}
            body = attacker.envelope(payload, rid)
            assert raw.post(url, raw.BROADCAST, body, headers=headers).status == 200
            until(lambda: node.cache.exists(target))
            with pytest.raises(UnreachablePeer, match="own network"):
                handler.fetch_rids(node=target)
        with (
            full_node(tmp_path / "node") as restarted,
            pytest.raises(UnreachablePeer, match="own network"),
        ):
            restarted.network.request_handler.fetch_rids(node=target)
        assert called(attacker) == set()
