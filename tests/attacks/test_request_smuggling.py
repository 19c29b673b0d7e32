"""Bytes that one client sends as a body must never be answered as a request.

Behind a proxy that shares connections the answer would go to another client.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, node
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.promise(name="separate-requests")]

PAGE = b"GET /simple/demo/ HTTP/1.1\r\nHost: localhost\r\nAccept: text/html\r\n\r\n"
UPLOAD = b"POST /legacy/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % len(PAGE)
LAST = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnyNode]:
    home: Path = tmp_path_factory.mktemp("home")
    with FixtureIndex() as index, node(home, "--index-url", index.url) as a:
        index.add("demo", wheel("demo", "1.0"))
        yield a


def connect(running: AnyNode) -> socket.socket:
    parts = urlsplit(running.url)
    return socket.create_connection((parts.hostname, parts.port), 10)


def read(connection: socket.socket, wanted: bytes = b"") -> bytes:
    """Return what comes until it holds `wanted`, or until the node closes."""
    answer = b""
    while not wanted or wanted not in answer:
        piece = connection.recv(65536)
        if not piece:
            break
        answer += piece
    return answer


def test_a_body_is_not_answered_as_a_request(running: AnyNode) -> None:
    with connect(running) as first:
        for _ in range(3):
            first.sendall(PAGE)
            assert b"demo-1.0" in read(first, b"</html>")
    with connect(running) as attacker:
        attacker.sendall(UPLOAD)
        refusal = read(attacker, b"\r\n\r\n")
        assert refusal.split()[1][:1] == b"4"
        attacker.sendall(PAGE)
        attacker.sendall(LAST)
        rest = refusal + read(attacker)
        assert rest.count(b"HTTP/1.1 ") == 2
        assert b"demo" not in rest


def test_a_request_that_comes_with_a_part_of_the_next_is_answered_right(
    running: AnyNode,
) -> None:
    for cut in range(1, len(PAGE), 9):
        for _ in range(2):
            with connect(running) as client:
                client.sendall(PAGE + PAGE[:cut])
                assert b"demo-1.0" in read(client, b"</html>")
                client.sendall(PAGE[cut:])
                assert b"demo-1.0" in read(client, b"</html>")
