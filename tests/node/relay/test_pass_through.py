"""Requests that the node has no answer for, and so leaves to their hosts."""

from __future__ import annotations

import hashlib
import http.client

import pytest
from tests.lib.network import COMPANY, Request, Response
from tests.lib.network_index import Gate
from tests.lib.nodes import dpip, node
from tests.node.relay.proxied_node import LAMP, ProxiedNode

from dpip.base.http.credentials import basic

pytestmark = pytest.mark.process


def test_what_is_no_page_or_package_is_passed_through_and_reported(world: ProxiedNode) -> None:
    with world.command() as command:
        assert command.get(COMPANY, "/missing").status == 404
        assert not command.proxy.routing.report.hosts_declined_by_node
        assert LAMP.filename.encode() in command.get(COMPANY, "/simple/all_links.html").body
        assert command.proxy.routing.report.hosts_declined_by_node == {COMPANY}


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("path", ["/lamp-1.0.tar.gz", "/v1.0.tar.gz", "/tarball/main", "/get/"])
def test_a_blocked_hash_is_refused_at_a_url_that_no_page_lists(
    world: ProxiedNode, path: str
) -> None:
    contents = [b"harmless"]

    def host(request: Request) -> Response:
        if request.path == "/moved":
            return Response(302, headers={"Location": path})
        return Response(200, contents[-1]) if request.path == path else Response(404)

    world.network.hosts[COMPANY] = Gate(host, credentials="me:secret")
    credentials = {"Authorization": basic("me", "secret"), "Accept": "*/*"}
    small, large = b"steals", b"steals" * 2**19
    for content in (small, large):
        blocked = f"sha256:{hashlib.sha256(content).hexdigest()}"
        assert dpip("block", blocked, "--why", "steals").returncode == 0
    with world.command(has_rules=True) as command:
        assert command.get(COMPANY, path, Accept="*/*").status == 401
        assert command.get(COMPANY, "/moved", **credentials).status == 302
        assert command.get(COMPANY, path, Custom="1", **credentials) == (200, b"harmless")
        received = world.network.requests[-1][0].headers
        assert (received["Custom"], received.get_all("User-Agent")) == ("1", ["pip/1"])
        assert not [name for name in received if name.lower().startswith(("dpip", "proxy"))]
        assert command.proxy.routing.report.hosts_declined_by_node == {COMPANY}
        contents.append(small)
        refused = command.get(COMPANY, path, Range="bytes=0-2", **credentials)
        assert (refused.status >= 400, b"is blocked" in refused.body) == (True, True), refused
        contents.append(large)
        with pytest.raises(http.client.IncompleteRead):
            command.get(COMPANY, path, **credentials)


@pytest.mark.promise(name="no-bypass")
@pytest.mark.parametrize("path", ["/v1.0.tar.gz", "/tarball/main", "/pypi/lamp/1.0/json"])
def test_nothing_is_passed_through_while_offline(world: ProxiedNode, path: str) -> None:
    world.node.stop()
    with node(world.node.home, "--offline") as world.node, world.command() as command:
        answer = command.get(COMPANY, path)
    assert (answer.status, b"offline" in answer.body) == (404, True)
    assert not world.network.requests
