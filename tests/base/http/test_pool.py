"""Where dpip must differ from urllib3's defaults, tried with a server that follows a script."""

from __future__ import annotations

import logging
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

import pytest

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.errors import Unreachable
from dpip.base.http.pool import Endpoint, Pool, release
from dpip.base.http.transport import Request, Transport, get
from dpip.ipfs.remote.connections import connect_by_name

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
LAST = OK.replace(b"OK\r\n", b"OK\r\nConnection: close\r\n")
HANG_UP = b""
UNFINISHED = b"HTTP/1.1 503 Busy\r\nContent-Length: 999999999\r\n\r\n"


@contextmanager
def server(*responses: bytes) -> Iterator[tuple[int, list[list[bytes]]]]:
    """Yield a port, and the heads of the requests on each connection."""
    remaining = list(responses)
    connections: list[list[bytes]] = []

    def serve() -> None:
        while remaining:
            client, _ = listener.accept()
            connections.append([])
            with client, suppress(ConnectionError):
                while remaining and (head := client.recv(65536)):
                    connections[-1].append(head)
                    if (response := remaining.pop(0)) == HANG_UP:
                        break
                    client.sendall(response)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listener.getsockname()[1], connections
        thread.join()


def client(attempts: int = 1, proxy: str = "") -> closing[Transport]:
    settings = ConnectionSettings(http_proxy=proxy, https_proxy=proxy, no_proxy="none.example")
    return closing(Transport(settings=settings, attempts=attempts, timeout=3600))


@pytest.mark.parametrize("is_proxy", [False, True])
@pytest.mark.parametrize("target", ["/a%2bb%2B+c", "/a/../b/./c", "//a?sig=[x|y]%3d", "/9%/%41"])
def test_urls_are_sent_as_they_are(target: str, is_proxy: bool) -> None:
    with server(OK) as (port, connections):
        base = f"http://127.0.0.1:{port}"
        with client(proxy=base if is_proxy else "") as transport:
            get(transport, base + target, {}, 10)
    assert connections[0][0].split()[1].decode() == (base + target if is_proxy else target)


def test_what_http_cannot_carry_is_quoted() -> None:
    with server(OK) as (port, connections), client() as transport:
        get(transport, f"http://127.0.0.1:{port}/rä der", {}, 10)
    assert connections[0][0].split()[1] == b"/r%C3%A4%20der"


@pytest.mark.promise(name="secrets-in-urls")
def test_urllib3_logs_no_secret(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "urllib3")
    malformed = OK.replace(b"\r\n\r\n", b"\r\nno header\r\n\r\n")
    with server(HANG_UP, malformed) as (port, _), client(attempts=2) as transport:
        get(transport, f"http://me:s3cret@127.0.0.1:{port}/s3cret/?token=s3cret", {}, 10)
    assert "Retrying" in caplog.text
    assert "s3cret" not in caplog.text


def test_only_a_stale_connection_is_replaced_without_an_attempt() -> None:
    with server(OK, HANG_UP, LAST, HANG_UP) as (port, connections), client() as transport:
        url = f"http://127.0.0.1:{port}/"
        assert get(transport, url, {}, 10) == b"ok"
        assert get(transport, url, {}, 10) == b"ok"
        with pytest.raises(Unreachable) as caught:
            get(transport, url, {}, 10)
    reason = "Remote end closed connection without response"
    assert caught.value.message == f"cannot reach {url}: {reason}"
    assert list(map(len, connections)) == [2, 1, 1]


def test_a_retry_does_not_wait_for_the_body_of_the_error() -> None:
    with server(UNFINISHED, OK) as (port, _), client(attempts=2) as transport:
        assert get(transport, f"http://127.0.0.1:{port}/", {}, 10) == b"ok"


def test_an_unread_body_costs_the_connection_only_if_it_is_large() -> None:
    empty = b"HTTP/1.1 304 Not Modified\r\n\r\n"
    with server(OK, empty, UNFINISHED, OK) as (port, connections), client() as transport:
        for _ in range(4):
            transport.send(Request(f"http://127.0.0.1:{port}/")).close()
    assert list(map(len, connections)) == [3, 1]


def test_a_closed_client_keeps_no_connection() -> None:
    with server(OK, OK, OK) as (port, connections), client() as transport:
        url = f"http://127.0.0.1:{port}/"
        get(transport, url, {}, 10)
        transport.close()
        get(transport, url, {}, 10)
        get(transport, url, {}, 10)
    assert len(connections) == 3


def test_a_connection_that_is_opened_again_is_checked_again() -> None:
    checked: list[socket.socket] = []
    with server(OK, LAST, OK) as (port, connections):
        endpoint = Endpoint("127.0.0.1", port, connect_by_name, check=checked.append)
        with closing(Pool(endpoint, max_idle=1)) as pool:
            for _ in range(3):
                response = pool.send("GET", "/", {}, timeout=60)
                assert response.read() == b"ok"
                release(response)
    assert len(checked) == len(connections) == 2


def test_a_tunnel_is_opened_with_the_credentials_of_the_proxy_only() -> None:
    with (
        server(b"HTTP/1.1 403 No\r\n\r\n") as (port, connections),
        client(proxy=f"http://u:p@127.0.0.1:{port}") as transport,
        pytest.raises(Unreachable, match=r"example/: Tunnel connection failed: 403 No$"),
    ):
        get(transport, "https://me:secret@index.example/", {}, 10)
    [[head]] = connections
    assert head.startswith(b"CONNECT index.example:443 ")
    assert b"\nProxy-Authorization: Basic dTpw" in head
    assert b"\nAuthorization" not in head
