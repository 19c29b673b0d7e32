"""RPC client with scripted responses of a misbehaving daemon."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

import pytest
from tests.lib.ports import free_port

from dpip.ipfs.errors import InvalidArgument, IpfsError, NotFound, Unavailable
from dpip.ipfs.kubo.http import MultipartFile, RpcClient, RpcError, Unauthorized


@contextmanager
def scripted(*answers: bytes) -> Iterator[tuple[str, list[bytes]]]:
    """Serve one scripted response per request; yield the URL and the received headers."""
    seen: list[bytes] = []
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        remaining = list(answers)
        while remaining:
            try:
                client, _ = listener.accept()
            except OSError:
                return
            with client:
                while remaining:
                    head = b""
                    while b"\r\n\r\n" not in head:
                        data = client.recv(65536)
                        if not data:
                            break
                        head += data
                    if not head:
                        break
                    seen.append(head)
                    answer = remaining.pop(0)
                    client.sendall(answer)
                    if b"Connection: close" in answer or not answer:
                        break

    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    try:
        yield f"http://127.0.0.1:{listener.getsockname()[1]}", seen
    finally:
        with suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)
        listener.close()
        thread.join(60)


def answer(body: bytes, status: str = "200 OK", *headers: str) -> bytes:
    lines = [f"HTTP/1.1 {status}", f"Content-Length: {len(body)}", *headers]
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


@pytest.mark.parametrize(
    ("status", "body", "error"),
    [
        ("500 X", b'{"Message": "block was not found locally: could not find x"}', NotFound),
        ("500 X", b'{"Message": "invalid path"}', RpcError),
        ("403 X", b"403 Forbidden", Unauthorized),
        ("500 X", b"not json", RpcError),
        ("503 X", b"", Unavailable),
        ("500 X", b"[]", RpcError),
        ("404 X", b"404 page not found", NotFound),
    ],
)
def test_error_responses_become_exceptions(
    status: str, body: bytes, error: type[IpfsError]
) -> None:
    with scripted(answer(body, status)) as (url, _), pytest.raises(error):
        RpcClient(url).call("version")


@pytest.mark.parametrize(
    "broken",
    [
        b"",
        b"not http at all\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\nConnection: close\r\n\r\n{",
        answer(b"not json"),
        answer(b'["a list"]'),
    ],
)
def test_broken_responses_raise_unavailable(broken: bytes) -> None:
    with (
        scripted(broken, broken) as (url, _),
        closing(RpcClient(url, timeout=60)) as http,
        pytest.raises(Unavailable),
    ):
        http.call("version")


def test_an_error_in_the_middle_of_a_stream_is_raised() -> None:
    lines = b'{"Cid": "a"}\n{"Message": "could not find b", "Type": "error"}\n'
    with scripted(answer(lines)) as (url, _), closing(RpcClient(url)) as http:
        stream = http.lines("pin/ls")
        assert next(stream) == {"Cid": "a"}
        with pytest.raises(NotFound):
            next(stream)


def test_connections_are_reused_and_a_closed_one_is_replaced() -> None:
    last = answer(b"{}", "200 OK", "Connection: close")
    with scripted(answer(b'{"n": 1}'), last, answer(b'{"n": 3}')) as (url, seen):
        http = RpcClient(url)
        assert http.call("version") == {"n": 1}
        assert http.call("version") == {}
        assert http.call("version") == {"n": 3}
        assert len(seen) == 3
        http.close()


def test_credentials_are_sent() -> None:
    with scripted(answer(b"{}"), answer(b"{}")) as (url, seen):
        with closing(RpcClient(url, authorization="secret")) as http:
            http.call("id")
        assert b"Authorization: Bearer secret" in seen[0]
        seen.clear()
        with closing(RpcClient(url, authorization="me:secret")) as http:
            http.call("id")
        assert b"Authorization: Basic bWU6c2VjcmV0" in seen[0]


def test_unreachable_daemon_raises_unavailable() -> None:
    port = free_port()
    with pytest.raises(Unavailable, match="version"):
        RpcClient(f"http://127.0.0.1:{port}").call("version")


def test_timeout() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as unresponsive,
        pytest.raises(Unavailable, match="timeout"),
    ):
        RpcClient(f"http://127.0.0.1:{unresponsive.getsockname()[1]}", timeout=0.2).call("version")


@pytest.mark.parametrize("url", ["", "127.0.0.1:5001", "ftp://x", "http://"])
def test_invalid_url_is_rejected(url: str) -> None:
    with pytest.raises(InvalidArgument):
        RpcClient(url)


def test_a_multipart_body_streams_its_chunks() -> None:
    chunks = iter([b"a", b"b"])
    assert b"a" in iter(MultipartFile(lambda: chunks))
    assert list(chunks) == [b"b"], "not read before it is sent"


def test_a_multipart_body_can_be_sent_again() -> None:
    multipart = MultipartFile(lambda: [b"a", b"", b"b"])
    body = b"".join(multipart)
    assert b"".join(multipart) == body
    assert b"\r\n\r\nab\r\n--" in body
