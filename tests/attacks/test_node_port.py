"""Another user listens on the port that the node has left, and must get no secret."""

from __future__ import annotations

import contextlib
import http.client
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from tests.features.guard.records import ask
from tests.lib.nodes import AnyNode, node
from tests.lib.stand_ins import raising
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel

from dpip.base.errors import DpipError, NotRunning
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.credentials import basic
from dpip.base.http.transport import Request, Transport, get
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.node import on_demand, queries
from dpip.client.node.link import NodeLink
from dpip.client.proxy.direct import NodeRelay
from dpip.client.proxy.process import in_threads
from dpip.client.proxy.proxy import Proxy
from dpip.client.proxy.routing import NodeAccess, Routing
from dpip.ipc.admin import NODE_SETTINGS, Admin
from dpip.ipc.certificates import ProxyCertificates
from dpip.ipc.owner import Owner
from dpip.ipc.process import RunningNode
from dpip.ipc.relay_protocol import plan_headers
from dpip.settings import load

pytestmark = pytest.mark.process
INDEX = "http://index.invalid"
UPSTREAM = "http://127.0.0.1:9/token-in-the-path/simple/"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnyNode]:
    home, flags = tmp_path_factory.mktemp("port"), ("--index-url", UPSTREAM, "--offline")
    with node(
        home, *flags, DPIP_PRIVATE_READERS="192.0.2.0/24", DPIP_PUBLIC_SERVICES="public-packages"
    ) as found:
        yield found


@contextlib.contextmanager
def impostor(real: AnyNode) -> Iterator[tuple[str, list[bytes]]]:
    """Yield the URL of a listener that forwards everything to the real node, and what it gets."""
    received: list[bytes] = []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            address = "127.0.0.1", urlsplit(real.url).port
            with contextlib.suppress(OSError), socket.create_connection(address) as onward:
                while request := self.request.recv(2**16):
                    received.append(request)
                    onward.sendall(request)
                    self.request.sendall(onward.recv(2**16))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}", received
        finally:
            server.shutdown()


def access_of_command(home: Path, url: str) -> NodeAccess:
    """Return the access of a command that expects its node at `url`, and cannot restart it."""
    real = queries.running(home)
    link = NodeLink(load({"home": home}), real, may_continue_without_node=lambda _: False)
    link.node = RunningNode(real.pid, real.started, url)

    def connect() -> socket.socket | None:
        with patch.object(on_demand, "ensure_running", raising(NotRunning("no node starts"))):
            return link.connect()

    return NodeAccess(url, link.token, connect)


def by_proxy(home: Path, url: str, method: str = "GET", target: str = INDEX) -> bool:
    certificate = ProxyCertificates({"index.invalid"}, home / "test", home / "test")
    access, settings = access_of_command(home, url), ToolSettings(ConnectionSettings())
    with in_threads(Proxy(Routing(access, [INDEX], settings)), certificate) as proxy:
        parts = urlsplit(proxy.url)
        headers = {"Proxy-Authorization": basic("dpip", parts.password or "")}
        headers |= {"Authorization": "Bearer of-the-tool", "Accept": "text/html"}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", parts.port)) as tool:
            tool.request(method, f"{target}/simple/lamp/", headers=headers)
            return tool.getresponse().status != 502


def by_upload(home: Path, url: str) -> bool:
    return by_proxy(home, url, "POST", url)


def by_admin(home: Path, url: str) -> bool:
    real = queries.running(home)
    return bool(Admin(home, RunningNode(real.pid, real.started, url)).get(NODE_SETTINGS))


def by_control(home: Path, url: str) -> bool:
    return bool(queries.indexes(home, url))


def by_transport(home: Path, url: str) -> bool:
    with_token = url.replace("://", f"://__token__:{Owner(home).token()}@")
    with contextlib.closing(Transport([with_token], ConnectionSettings(), attempts=1)) as transport:
        return bool(get(transport, f"{url}/upstream/", {}, 2**16))


def by_own_command(home: Path, url: str) -> bool:
    access, settings = access_of_command(home, url), ConnectionSettings()
    relay = NodeRelay(Routing(access, [INDEX], ToolSettings(settings)))
    with (
        contextlib.closing(Transport([], settings, attempts=1, relay=relay)) as transport,
        transport.send(Request(f"{INDEX}/simple/lamp/", {"Accept": "text/html"})),
    ):
        return True


@pytest.mark.promise(name="other-users")
@pytest.mark.parametrize(
    "client", [by_proxy, by_upload, by_admin, by_control, by_transport, by_own_command]
)
def test_a_listener_that_is_not_the_node_gets_no_secret(
    running: AnyNode, client: Callable[[Path, str], bool]
) -> None:
    assert client(running.home, running.url)
    with impostor(running) as (url, received), contextlib.suppress(DpipError):
        assert not client(running.home, url)
    assert received
    assert not [each for each in received if b"authorization" in each.lower() or b"lamp" in each]


def is_relayed(running: AnyNode, **credentials: str) -> bool:
    """Return whether the node takes a client for the proxy of its owner."""
    return b"has_rules" in ask(f"{running.url}/upstream/", **plan_headers([]), **credentials)[1]


@pytest.mark.promise(name="other-users")
def test_the_token_of_plain_tools_only_reads_private_packages(running: AnyNode) -> None:
    assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
    owner = Owner(running.home)
    reader = f"Bearer {owner.reader_token()}"
    assert ask(f"{running.simple}acme/")[0] == 404
    assert ask(f"{running.simple}acme/", authorization=reader)[0] == 200
    assert not is_relayed(running, authorization=reader)
    assert is_relayed(running, authorization=f"Bearer {owner.token()}")


@pytest.mark.promise(name="other-users")
def test_the_cookie_of_the_web_page_is_not_the_owners_token(running: AnyNode) -> None:
    owner = Owner(running.home)
    cookie = f"dpip-{urlsplit(running.url).port}={owner.redeem(owner.ticket())}"
    assert b"token-in-the-path" in ask(f"{running.url}/healthz", cookie=cookie)[1]
    assert not is_relayed(running, cookie=cookie)


@pytest.mark.promise(name="secrets-in-urls")
def test_only_the_owner_learns_the_url_of_upstream(running: AnyNode) -> None:
    assert queries.indexes(running.home, running.url)["urls"][0] == UPSTREAM
    for credentials in ({}, {"authorization": f"Bearer {Owner(running.home).reader_token()}"}):
        assert b"token-in-the-path" not in ask(f"{running.url}/upstream/", **credentials)[1]
