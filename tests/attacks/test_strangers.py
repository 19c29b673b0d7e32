"""Strangers get KOI-net and IPFS only if the owner has chosen that, and then within quotas.

On these nodes `private_readers` leaves out loopback, so the test itself is a stranger.
"""

from __future__ import annotations

import http.client
import re
import shlex
import socket
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest
import raw
from tests.features.guard.records import command
from tests.lib.nodes import AnyNode, LocalNode, dpip, node
from tests.lib.ports import free_port
from tests.lib.uploading import token
from tests.lib.waiting import until
from tests.node.http.serving import self_signed

from dpip.features.peers.discovery.koi import PeerGraph
from koinode import RID, NodeInterface
from koinode.errors import ForbiddenAddress

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.process

SERVER: dict[str, Any] = {"DPIP_PRIVATE_READERS": "192.0.2.0/24", "DPIP_OFFLINE": "on"}
OPENED: dict[str, Any] = {**SERVER, "DPIP_PUBLIC_SERVICES": "koi-net"}
INDEX = "k51qzi5uqu5dlvj2baxnqndepeb86cbk3ng7n3i46uzyxzyqj2xjonzllnv0v8"
REQUESTS: list[tuple[str, str, str, dict[str, str]]] = [
    ("koi-net", "GET", "/koi-net/node", {}),
    ("koi-net", "POST", "/koi-net/events/broadcast", {}),
    ("koi-net", "GET", "/peer/v1/hello", {"dpip-url": "http://stranger.example"}),
    ("ipfs-gateway", "GET", "/ipfs/bafkqaaa", {}),
    ("ipfs-gateway", "GET", f"/ipns/{INDEX}", {}),
    ("ipfs-gateway", "GET", "/routing/v1/providers/bafkqaaa", {}),
    ("ipns-publishing", "PUT", f"/routing/v1/ipns/{INDEX}", {}),
]


def send(server: AnyNode, method: str, path: str, headers: dict[str, str]) -> tuple[int, str]:
    connection = http.client.HTTPConnection(urlsplit(server.url).netloc, timeout=60)
    try:
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")
    finally:
        connection.close()


def answered(server: AnyNode, **headers: str) -> set[str]:
    """Return the services whose requests are not refused."""
    refused: dict[str, set[bool]] = {}
    for service, method, path, own_headers in REQUESTS:
        status, _ = send(server, method, path, own_headers | headers)
        refused.setdefault(service, set()).add(status == 403)
    assert all(len(results) == 1 for results in refused.values()), refused
    return {service for service, results in refused.items() if results == {False}}


def koi_node(server: LocalNode) -> NodeInterface:
    return until(lambda: server.node.features.peers.koi_node.node)


def broadcast(
    server: LocalNode, peer: raw.Peer, events: list[raw.Json], **headers: str
) -> raw.Answer:
    payload = {"type": "events_payload", "events": events}
    envelope = peer.envelope(payload, str(koi_node(server).identity.rid))
    return raw.post(f"{server.url}/koi-net", raw.BROADCAST, envelope, headers=headers)


@pytest.mark.promise(name="closed-services")
def test_a_new_server_answers_only_readers(tmp_path: Path) -> None:
    # It has no private files, so strangers and readers have the same view of its blocks.
    with node(tmp_path, **SERVER) as server:
        stranger = raw.Peer()
        assert broadcast(server, stranger, stranger.introduction()).status == 403
        assert answered(server) == set()
        assert len(answered(server, authorization=f"Bearer {token(server)}")) == 3


@pytest.mark.promise(name="closed-services")
def test_a_laptop_answers_its_own_programs_but_no_proxy_and_no_web_site(tmp_path: Path) -> None:
    with node(tmp_path, "--offline") as laptop:
        assert len(answered(laptop)) == 3
        assert answered(laptop, origin="https://evil.example") == set()
        assert answered(laptop, **{"x-forwarded-for": "203.0.113.9"}) == set()


@pytest.mark.promise(name="closed-services")
def test_a_refusal_has_the_command_that_opens_that_service_alone(tmp_path: Path) -> None:
    opened = set()
    with node(tmp_path, **SERVER) as server:
        for service, method, path, headers in REQUESTS:
            if service not in opened:
                [advice] = re.findall("`dpip (.*)`", send(server, method, path, headers)[1])
                command(tmp_path, *shlex.split(advice))
                opened.add(service)
                assert answered(server) == opened
        command(tmp_path, "config", "unset", "public_services")
        assert answered(server) == set()


@pytest.mark.promise(name="closed-services")
def test_adding_a_peer_opens_koi_net_until_it_is_removed(tmp_path: Path) -> None:
    home, port = tmp_path / "server", free_port()
    with node(tmp_path / "contact", **SERVER) as contact:
        koi_node(contact)
        with node(home, port=port, **SERVER) as server:
            failed = dpip("peers", "add", contact.url, "--home", str(home))
            assert "`dpip config set public_services koi-net`" in failed.stderr
            assert answered(server) == set()

            command(contact.home, "config", "set", "public_services", "koi-net")
            command(home, "peers", "add", contact.url)
        with node(home, port=port, **SERVER) as server:
            assert answered(server) == {"koi-net"}
            command(home, "peers", "remove", contact.url)
            assert answered(server) == set()


@pytest.mark.promise(name="closed-services")
def test_a_first_contact_opens_koi_net(tmp_path: Path) -> None:
    with (
        node(tmp_path / "contact", **OPENED) as contact,
        node(tmp_path / "server", "--first-contact", contact.url, **SERVER) as server,
    ):
        until(lambda: koi_node(server).graph.get_neighbors("in"))
        assert answered(server) == {"koi-net"}


@pytest.mark.promise(name="closed-services")
def test_publishing_opens_the_gateway_and_following_needs_serve(tmp_path: Path) -> None:
    port = free_port()
    with (
        node(tmp_path / "alice", **SERVER) as alice,
        node(tmp_path / "bob", port=port, **SERVER) as bob,
    ):
        name = command(alice.home, "index", "publish").split()[0]
        assert answered(alice) == {"ipfs-gateway"}

        command(bob.home, "index", "use", f"{name}@{alice.url}")
        assert answered(bob) == set()
        command(bob.home, "index", "use", f"{name}@{alice.url}", "--serve", f"localhost:{port}")
        assert answered(bob) == {"ipfs-gateway"}


@pytest.mark.promise(name="closed-services")
def test_a_follower_of_a_closed_gateway_learns_what_its_owner_must_do(tmp_path: Path) -> None:
    with node(tmp_path / "closed", **SERVER) as closed:
        home = ("--home", str(tmp_path / "follower"))
        failed = dpip("index", "use", "--keep", f"{INDEX}@{closed.url}", *home)
    assert "`dpip config set public_services ipfs-gateway`" in failed.stderr


@pytest.mark.promise(name="closed-services")
def test_status_says_what_strangers_may_use(tmp_path: Path) -> None:
    with node(tmp_path, "--offline"):
        assert "strangers" not in command(tmp_path, "status")
        assert command(tmp_path, "status", "--json")["strangers"] is None
    with node(tmp_path, "--host", "0.0.0.0", **SERVER):
        command(tmp_path, "index", "publish")
        assert (
            "strangers: other machines get without a token: web-page, metrics,"
            " ipfs-gateway (opened by dpip index publish);"
            " clients in 192.0.2.0/24 may also read private packages"
        ) in command(tmp_path, "status").splitlines()
        may_use = command(tmp_path, "status", "--json")["strangers"]["may_use"]
        assert may_use["ipfs-gateway"] == "dpip index publish"


@pytest.mark.promise(name="availability")
def test_subscribers_that_never_poll_take_no_more_than_the_quota(tmp_path: Path) -> None:
    with node(tmp_path, **OPENED) as server:
        koi = koi_node(server)
        own_rid = str(koi.identity.rid)
        for _ in range(40):
            peer = raw.Peer()
            edge = {"source": own_rid, "target": peer.rid, "edge_type": "POLL"}
            proposal = {**edge, "status": "PROPOSED", "rid_types": [raw.NODE]}
            subscription = raw.event("NEW", raw.edge_rid(own_rid, peer.rid), proposal)
            assert broadcast(server, peer, [*peer.introduction(), subscription]).status == 200
        until(lambda: len(koi.graph.get_neighbors("out")) == 40)
        for _ in range(100):
            peer = raw.Peer()
            profile = raw.event("NEW", peer.rid, {**peer.profile, "padding": "x" * 15_000})
            assert broadcast(server, peer, [profile]).status == 200
        until(lambda: koi.cache.exists(RID.from_string(peer.rid)))
        # Without a quota for the queues, that is 60 MB.
        assert koi.store.size < 24 << 20


@pytest.mark.promise(name="availability")
def test_a_body_that_would_take_much_memory_is_not_decoded(tmp_path: Path) -> None:
    nested = b'{"events":[{"rid":"orn:a.b:c","contents":{"x":[' + b"[]," * 300_000 + b"[]]}}]}"
    with node(tmp_path, **OPENED) as server:
        koi_node(server)
        assert raw.post(f"{server.url}/koi-net", raw.BROADCAST, nested).status == 413


@pytest.mark.promise(name="internal-addresses")
@pytest.mark.parametrize("setup", ["https only", "allowed host", "a proxy without settings"])
def test_a_strangers_url_does_not_lead_to_the_servers_loopback(tmp_path: Path, setup: str) -> None:
    environ, headers = dict(OPENED), {}
    if setup == "https only":
        environ["DPIP_TLS_FILES"] = ",".join(self_signed(tmp_path))
        environ |= {"DPIP_HOST": "0.0.0.0", "DPIP_TLS_PORT": "0", "DPIP_HTTPS_ONLY": "on"}
    elif setup == "allowed host":
        environ["DPIP_ALLOWED_HOSTS"] = "pypi.example"
    else:
        headers["x-forwarded-for"] = "203.0.113.9"
    with socket.create_server(("127.0.0.1", 0)) as admin, node(tmp_path, **environ) as server:
        stranger = raw.Peer(base_url=f"http://127.0.0.1:{admin.getsockname()[1]}/admin")
        assert broadcast(server, stranger, stranger.introduction(), **headers).status == 200
        koi, rid = koi_node(server), RID.from_string(stranger.rid)
        until(lambda: koi.cache.exists(rid))

        assert PeerGraph(lambda: koi, server.node.settings).locations() == []
        with pytest.raises(ForbiddenAddress, match="own network"):
            koi.network.request_handler.fetch_rids(node=rid)
        admin.setblocking(False)
        with pytest.raises(BlockingIOError):
            admin.accept()
