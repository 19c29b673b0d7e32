"""Attacks on the proxy of `dpip run`: by other users of the machine, and by names."""

from __future__ import annotations

import contextlib
import errno
import http.client
import os
import socket
import ssl
import sys
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from tests.client.proxy.routings import node_access
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.network import Certificates
from tests.lib.systems import needs_limits
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.credentials import basic
from dpip.base.system.files import is_private, user_id
from dpip.base.system.sockets import ClientSocket
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.proxy import connections
from dpip.client.proxy.process import in_threads
from dpip.client.proxy.proxy import Proxy
from dpip.client.proxy.routing import Routing
from dpip.ipc.certificates import ProxyCertificates, trusted

if sys.platform != "win32":
    import resource

INDEX, HOST, NODE = "https://index.invalid", "index.invalid:443", "http://127.0.0.1:9"


@pytest.fixture
def other() -> Iterator[FixtureIndex]:
    """Any other host."""
    with FixtureIndex() as found:
        found.add("six", wheel("six", "1.0"))
        yield found


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[Proxy]:
    certificate = ProxyCertificates({"index.invalid"}, tmp_path, tmp_path)
    node = node_access("http://127.0.0.1:9", "token")
    with in_threads(
        Proxy(Routing(node, [INDEX], ToolSettings(ConnectionSettings()))), certificate
    ) as found:
        yield found


def asked(proxy: Proxy, password: str, method: str, target: str, agent: str = "uv/1") -> int:
    """Return the status of a request to the proxy."""
    parts = urlsplit(proxy.url)
    connection = http.client.HTTPConnection("127.0.0.1", parts.port or 0, timeout=60)
    secret = b64encode(f"dpip:{password}".encode()).decode()
    headers = {"Proxy-Authorization": f"Basic {secret}", "User-Agent": agent}
    connection.request(method, target, headers=headers)
    response = connection.getresponse()
    connection.close()
    return response.status


@pytest.mark.promise(name="other-users")
def test_the_proxy_of_another_user_serves_nobody_else(proxy: Proxy, other: FixtureIndex) -> None:
    password = urlsplit(proxy.url).password or ""
    target = f"{other.origin}/simple/six/"
    near = other.origin.removeprefix("http://")
    for wrong in ("", "guess", password[:-1]):
        assert asked(proxy, wrong, "GET", target) == 407
        assert asked(proxy, wrong, "CONNECT", near) == 407
    assert other.requests == []
    assert asked(proxy, password, "GET", target) == 200


@pytest.mark.promise(name="https-proxy")
def test_a_path_is_passed_on_as_it_is() -> None:
    assert connections._split_target("http://a.example//simple/?")[1] == "//simple/?"


@pytest.mark.promise(name="https-proxy")
def test_a_client_that_has_finished_sending_still_gets_its_answer(
    proxy: Proxy, other: FixtureIndex
) -> None:
    url, near = urlsplit(proxy.url), other.origin.removeprefix("http://")
    credentials = f"Proxy-Authorization: {basic('dpip', url.password or '')}"
    with socket.create_connection(("127.0.0.1", url.port), 60) as client:
        client.sendall(f"CONNECT {near} HTTP/1.1\r\nHost: a\r\n{credentials}\r\n\r\n".encode())
        assert client.recv(100).startswith(b"HTTP/1.1 200")
        client.sendall(b"GET /simple/six/ HTTP/1.0\r\n\r\n")
        client.shutdown(socket.SHUT_WR)
        assert b" 200 " in client.recv(100)


@pytest.mark.promise(name="https-proxy")
def test_the_proxy_accepts_connections_after_an_error(
    proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    accept, errors = socket.socket.accept, [OSError(errno.EMFILE, "too many open files")] * 2

    def failing(listener: socket.socket) -> object:
        if errors:
            raise errors.pop()
        return accept(listener)

    monkeypatch.setattr(socket.socket, "accept", failing)
    assert [asked(proxy, "", "CONNECT", "index.invalid:443") for _ in range(2)] == [407, 407]
    assert not errors


@pytest.mark.promise(name="other-users")
def test_a_slow_client_without_the_password_loses_its_connection(tmp_path: Path) -> None:
    def trickle(client: socket.socket) -> None:
        client.sendall(b"GET http://index.invalid/")
        for _ in range(1000):
            client.sendall(b"a")
            with contextlib.suppress(TimeoutError):
                # On a busy machine, the loop can be over before a reset follows this orderly end.
                if not client.recv(1):
                    raise ConnectionAbortedError

    certificate, node = (
        ProxyCertificates({"index.invalid"}, tmp_path, tmp_path),
        node_access(INDEX, "token"),
    )
    with (
        patch.dict(os.environ, expiring(proxy_request=0.2)),
        in_threads(
            Proxy(Routing(node, [INDEX], ToolSettings(ConnectionSettings()))), certificate
        ) as proxy,
        socket.create_connection(("127.0.0.1", urlsplit(proxy.url).port), timeout=0.02) as client,
        pytest.raises(ConnectionError),
    ):
        trickle(client)


@pytest.mark.promise(name="https-proxy")
def test_no_tool_waits_for_a_proxy_that_cannot_load_its_libraries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "dpip.client.proxy.server", None)
    certificate, node = (
        ProxyCertificates({"index.invalid"}, tmp_path, tmp_path),
        node_access(INDEX, "token"),
    )
    proxy = Proxy(Routing(node, [INDEX], ToolSettings(ConnectionSettings())))
    with (
        socket.create_connection(("127.0.0.1", urlsplit(proxy.url).port), timeout=60) as client,
        in_threads(proxy, certificate),
        contextlib.suppress(ConnectionError),
    ):
        assert client.recv(1) == b""
    (line,) = proxy.routing.report.lines()
    assert line.startswith("the proxy could not start: import of dpip.client.proxy.server")


@pytest.mark.promise(name="other-users")
def test_clients_without_the_password_cannot_keep_all_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.client.proxy.server.MAX_CONNECTIONS", 4)
    certificate, node = (
        ProxyCertificates({"index.invalid"}, tmp_path, tmp_path),
        node_access(INDEX, "token"),
    )
    with contextlib.ExitStack() as stack:
        proxy = Proxy(Routing(node, [INDEX], ToolSettings(ConnectionSettings())))
        url = urlsplit(stack.enter_context(in_threads(proxy, certificate)).url)
        for _ in range(12):
            stack.enter_context(socket.create_connection(("127.0.0.1", url.port)))
        assert asked(proxy, url.password or "", "CONNECT", "index.invalid:443") == 200


@pytest.mark.promise(name="https-proxy")
@needs_limits
def test_a_low_limit_of_open_files_is_raised_once_the_tool_has_started(tmp_path: Path) -> None:
    certificate, node = (
        ProxyCertificates({"index.invalid"}, tmp_path, tmp_path),
        node_access(INDEX, "token"),
    )
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, before)
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, before[1]))
        proxy = Proxy(Routing(node, [INDEX], ToolSettings(ConnectionSettings())))
        url = urlsplit(stack.enter_context(in_threads(proxy, certificate)).url)
        assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] == 256
        credentials = f"Proxy-Authorization: {basic('dpip', url.password or '')}"
        for _ in range(150):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", url.port), 60))
            client.sendall(
                f"CONNECT index.invalid:443 HTTP/1.1\r\nHost: a\r\n{credentials}\r\n\r\n".encode()
            )
            assert client.recv(100).startswith(b"HTTP/1.1 200")


@pytest.mark.promise(name="other-users")
def test_a_password_that_pip_shows_to_other_users_is_of_no_use_to_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    certificate, node = (
        ProxyCertificates({"index.invalid"}, tmp_path, tmp_path),
        node_access(INDEX, "token"),
    )
    settings = ToolSettings(ConnectionSettings())
    proxy = Proxy(Routing(node, [INDEX], settings), checks_user=True)
    with in_threads(proxy, certificate):
        password = urlsplit(proxy.url).password or ""
        assert asked(proxy, password, "CONNECT", "index.invalid:443") == 200
        stranger = ClientSocket(user_id() + 1, 0)
        monkeypatch.setattr("dpip.base.system.sockets.client_socket", lambda *_: stranger)
        assert asked(proxy, password, "CONNECT", "index.invalid:443") == 407


class Echo(FixtureIndex):
    tls: ssl.SSLContext | None = None

    def handler(self) -> type[IndexHandler]:
        echo = self

        class Handler(IndexHandler):
            def setup(self) -> None:
                if echo.tls:
                    self.request = echo.tls.wrap_socket(self.request, server_side=True)
                super().setup()

            def finish(self) -> None:
                super().finish()
                self.request.close()

            def do_POST(self) -> None:  # noqa: N802
                body = self.rfile.read(int(self.headers["Content-Length"]))
                self.wfile.write(
                    b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body) + body
                )

        return Handler


@pytest.mark.promise(name="credentials")
def test_a_request_after_an_upload_goes_to_its_own_host_without_the_password(
    proxy: Proxy, other: FixtureIndex
) -> None:
    url, body = urlsplit(proxy.url), b"GET / HTTP/1.1\r\n\r\n" * 50_000
    headers = {"Proxy-Authorization": basic("dpip", url.password or "")}
    client = http.client.HTTPConnection("127.0.0.1", url.port, timeout=30)
    with Echo() as echo, contextlib.closing(client):
        client.request("POST", f"{echo.origin}/legacy/", body, headers)
        assert client.getresponse().read() == body
        client.request("GET", f"{other.origin}/simple/six/", headers=headers)
        assert b"six-1.0" in client.getresponse().read()
    [seen] = other.requests
    assert "proxy-authorization" not in map(str.lower, seen.headers)


@pytest.mark.promise(name="https-proxy")
def test_an_upload_reaches_the_host_of_an_index(tmp_path: Path) -> None:
    """With TLS 1.3 a host sends session tickets, which are not the beginning of its response."""
    hosts, certificate = (
        Certificates(tmp_path),
        ProxyCertificates({"127.0.0.1"}, tmp_path, tmp_path),
    )
    settings = ToolSettings(ConnectionSettings(certificates=(str(hosts.bundle),)))
    context = ssl.create_default_context(cadata=trusted(os.devnull, certificate.path).decode())
    node, body = node_access("http://127.0.0.1:9", "token"), bytes(2**22)
    with Echo() as echo:
        echo.tls, index = hosts.trusted, echo.origin.replace("http:", "https:")
        with in_threads(Proxy(Routing(node, [index], settings)), certificate) as proxy:
            url = urlsplit(proxy.url)
            client = http.client.HTTPSConnection("127.0.0.1", url.port, timeout=20, context=context)
            password = {"Proxy-Authorization": basic("dpip", url.password or "")}
            client.set_tunnel("127.0.0.1", urlsplit(index).port, password)
            with contextlib.closing(client):
                client.request("POST", "/legacy/", body)
                assert client.getresponse().read() == body


@pytest.mark.promise(name="https-proxy")
@pytest.mark.parametrize("is_cached", [True, False])
def test_the_authority_is_good_for_the_index_only(tmp_path: Path, is_cached: bool) -> None:
    cache = tmp_path / "cache" if is_cached else None
    path = ProxyCertificates({"index.invalid"}, tmp_path, cache, for_all_hosts=False).path
    assert is_private(path)
    (tmp_path / "trusted.pem").write_bytes(trusted(os.devnull, path))
    [authority] = ssl.create_default_context(cafile=tmp_path / "trusted.pem").get_ca_certs()
    assert authority["subject"] == authority["issuer"]
    from cryptography import x509

    found = x509.load_pem_x509_certificates(path.read_bytes())[-1].extensions
    permitted = found.get_extension_for_class(x509.NameConstraints).value.permitted_subtrees
    assert permitted == [x509.DNSName("index.invalid")]


@pytest.mark.promise(name="https-proxy")
@pytest.mark.parametrize(
    ("agent", "process", "expects_tools", "is_tool"),
    [
        ("uv/1", "", False, True),
        ("", "python -m pip", False, True),
        ("python-httpx/1", "python /bin/pdm", False, True),
        ("", "npm view", True, False),
        ("", "python script.py", True, False),
        ("curl/8", "", True, False),
        ("", "", True, True),
        ("", "", False, False),
    ],
)
def test_only_package_tools_reach_the_node(  # noqa: PLR0917
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    agent: str,
    process: str,
    expects_tools: bool,
    is_tool: bool,
) -> None:
    """`process` is empty where the system does not tell whose connection it is."""
    found = [process.split()] if process else []
    monkeypatch.setattr("dpip.client.proxy.connections.client_commands", lambda *_: iter(found))
    certificate, node = (
        ProxyCertificates({"index.invalid"}, tmp_path, tmp_path),
        node_access(NODE, "token"),
    )
    settings = ToolSettings(ConnectionSettings())
    with in_threads(
        Proxy(Routing(node, [INDEX], settings), expects_tools=expects_tools), certificate
    ) as proxy:
        status = asked(proxy, urlsplit(proxy.url).password or "", "CONNECT", HOST, agent)
    # A tunnel fails at once, because there is no such host.
    assert status == (200 if is_tool else 502)


@pytest.mark.promise(name="https-proxy")
def test_git_is_named_as_not_cached(proxy: Proxy, other: FixtureIndex) -> None:
    password, near = urlsplit(proxy.url).password or "", other.origin.removeprefix("http://")
    assert asked(proxy, password, "CONNECT", near, "git/2.47") == 200
    assert proxy.routing.report.lines() == ["not cached: git repositories at 127.0.0.1"]


@pytest.mark.promise(name="https-proxy")
def test_git_reaches_the_host_itself(proxy: Proxy) -> None:
    password = urlsplit(proxy.url).password or ""
    assert asked(proxy, password, "CONNECT", "index.invalid:443") == 200
    # There is no such host.
    assert asked(proxy, password, "CONNECT", "index.invalid:443", "git/2.47") == 502
