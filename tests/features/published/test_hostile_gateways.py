"""Gateways that hold a follower up, or that try to make it publish what only it can read."""

from __future__ import annotations

import contextlib
import socketserver
import threading
import time
from typing import TYPE_CHECKING

import pytest

from dpip.features.published import remotes
from dpip.features.published.remotes import GatewayHttp
from dpip.ipc.relay_protocol import PUBLIC_ONLY
from dpip.ipfs import CID
from dpip.ipfs.errors import NotFound, Unavailable
from dpip.ipfs.remote import GatewayClient

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

DATA = b"secret"
BLOCK = CID.of(DATA)
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n" + DATA
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
PIECES = 500


@contextlib.contextmanager
def serving(respond: Callable[[bytes], Iterable[bytes]]) -> Iterator[str]:
    """Yield the URL of a server. `respond` gets a request, and yields the bytes of the response."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                for piece in respond(self.request.recv(65536)):
                    self.request.sendall(piece)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
            thread.join()


def get(url: str, timeout: float = 3600) -> bytes:
    with contextlib.closing(GatewayClient(GatewayHttp(url, timeout))) as client:
        return client.get(BLOCK)


def trickle(start: bytes, again: bytes, end: bytes) -> Iterator[bytes]:
    yield start
    for _ in range(PIECES):
        time.sleep(0.01)
        yield again
    yield end


@pytest.mark.parametrize(
    ("start", "again", "end"),
    [
        pytest.param(b"", b"HTTP/1.1 100 Continue\r\n\r\n", OK, id="interim responses"),
        pytest.param(b"HTTP/1.1 200 OK\r\nA: ", b"a", OK[15:], id="header"),
        pytest.param(CHUNKED + b"6;", b"a", b"\r\nsecret\r\n0\r\n\r\n", id="chunk extension"),
        pytest.param(CHUNKED + b"6\r\nsecret\r\n0\r\n", b"A: a\r\n", b"\r\n", id="trailers"),
    ],
)
def test_bytes_that_are_no_content_do_not_extend_the_timeout(
    start: bytes, again: bytes, end: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remotes, "ATTEMPTS", 1)
    with (
        serving(lambda _: trickle(start, again, end)) as url,
        pytest.raises(Unavailable, match="timed out"),
    ):
        get(url, timeout=0.2)


def test_the_unwanted_rest_of_a_response_is_not_waited_for() -> None:
    sent = []

    def respond(_: bytes) -> Iterator[bytes]:
        start = b"HTTP/1.1 404 Not Found\r\nContent-Length: %d\r\n\r\n" % PIECES
        for piece in trickle(start, b"a", b""):
            sent.append(piece)
            yield piece

    with serving(respond) as url, pytest.raises(NotFound):
        get(url)
    assert len(sent) < PIECES


def redirecting(location: str) -> contextlib.AbstractContextManager[str]:
    response = f"HTTP/1.1 302 Found\r\nLocation: {location}\r\nConnection: close\r\n\r\n"
    return serving(lambda _: [response.encode()])


@pytest.mark.parametrize(
    "target", ["/private.whl", f"/private.whl;/ipfs/{BLOCK}?format=raw", "/?format=raw"]
)
def test_a_redirect_does_not_turn_a_file_of_the_intranet_into_a_block(target: str) -> None:
    assert not requests_after_redirect(lambda intranet: intranet + target)


@pytest.mark.promise(name="snapshots")
def test_not_even_the_same_request_goes_to_another_host() -> None:
    same = f"/ipfs/{BLOCK}?format=raw"
    assert not requests_after_redirect(lambda url: url.replace("127.0.0.1", "localhost") + same)


def requests_after_redirect(location: Callable[[str], str]) -> list[bytes]:
    requests: list[bytes] = []

    def respond(request: bytes) -> Iterator[bytes]:
        requests.append(request)
        yield OK

    with (
        serving(respond) as intranet,
        redirecting(location(intranet)) as hostile,
        pytest.raises(Unavailable, match="redirects to an address that is not this gateway's"),
    ):
        get(hostile)
    return requests


def test_a_redirect_to_another_port_asks_only_for_public_blocks() -> None:
    requests: list[bytes] = []

    def respond(request: bytes) -> Iterator[bytes]:
        requests.append(request)
        yield OK

    with serving(respond) as other, redirecting(f"{other}/ipfs/{BLOCK}?format=raw") as gateway:
        assert get(gateway) == DATA
    assert PUBLIC_ONLY.encode() in requests[0]
