"""The connection pool: limits and eviction."""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import os
import socket
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, cast

import pytest
from starlette.requests import Request
from tests.lib.systems import needs_limits
from tests.node.http.serving import (
    body_of,
    connected,
    get,
    hello,
    loop_factory,
    running,
    self_signed,
    talk,
)

from dpip.base.handlers.requests import note_reader
from dpip.base.system.sockets import client_network
from dpip.node.http import connection
from dpip.node.http.certificate import ServerCertificate
from dpip.node.http.connection import GRACE_PERIOD, LARGE_INPUT, ClientConnections
from dpip.node.http.limits import FILES_PER_CONNECTION, RESERVED_FILES, Limits, raise_file_limit

if sys.platform != "win32":
    import resource


class Peer:
    """A fake connection."""

    def __init__(self, address: bytes = b"a") -> None:
        self.address = address
        self.open = True

    def abort(self) -> None:
        self.open = False


def add(clients: ClientConnections, peer: Peer, now: float = 0.0) -> bool:
    return clients.add(cast("Any", peer), now)


def filled(clients: ClientConnections, *addresses: bytes) -> list[Peer]:
    """Add a reader's connection for each address; all wait for their clients to send something."""
    peers = [Peer(address) for address in addresses]
    for peer in peers:
        assert add(clients, peer)
        clients.mark_reader(cast("Any", peer))
        clients.mark_idle(cast("Any", peer))
    return peers


def test_the_longest_idle_connection_is_closed_for_a_new_one() -> None:
    clients = ClientConnections(4)
    first, second, *others = filled(clients, b"a", b"b", b"c", b"d")
    clients.mark_busy(cast("Any", first))
    clients.mark_idle(cast("Any", first))
    assert add(clients, Peer(b"e"))
    assert not second.open
    assert first.open
    assert all(peer.open for peer in others)
    assert len(clients) == 4


def test_one_address_closes_only_its_own_connections() -> None:
    clients = ClientConnections(8)
    other, *own = filled(clients, b"b", *[b"a"] * 6)
    for _ in range(20):
        filled(clients, b"a")
    assert other.open
    assert not any(peer.open for peer in own)
    assert len(clients) == 7


def test_connections_that_are_being_answered_are_not_closed() -> None:
    clients = ClientConnections(2)
    busy = filled(clients, b"a", b"b")
    for peer in busy:
        clients.mark_busy(cast("Any", peer))
    assert not add(clients, Peer(b"c"))
    assert all(peer.open for peer in busy)


def test_a_client_that_does_not_read_is_closed_after_a_while() -> None:
    clients = ClientConnections(2)
    slow, busy = filled(clients, b"a", b"b")
    clients.mark_blocked(cast("Any", slow), 10.0)
    clients.mark_busy(cast("Any", busy))
    late = Peer(b"c")
    assert not add(clients, late, 10.0 + GRACE_PERIOD / 2)
    clients.remove(cast("Any", late))
    assert add(clients, Peer(b"c"), 10.0 + GRACE_PERIOD)
    assert not slow.open


def test_addresses_of_one_network_are_one_client() -> None:
    assert client_network("2001:db8::1") == client_network("2001:db8::ffff:1")
    assert client_network("2001:db8::1") != client_network("2001:db8:0:1::1")
    assert client_network("fe80::1%eth0") == client_network("fe80::2%eth0")
    assert client_network("10.0.0.1") != client_network("10.0.0.2")
    assert client_network("::ffff:10.0.0.1") != client_network("::ffff:10.0.0.2")


@pytest.fixture
def limit() -> Iterator[Any]:
    """Set the limit of open files, for the length of a test."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    yield lambda soft: resource.setrlimit(resource.RLIMIT_NOFILE, (soft, before[1]))
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


@needs_limits
def test_the_soft_limit_of_open_files_is_raised(limit: Any) -> None:
    limit(300)
    assert raise_file_limit(100) == 100
    assert (
        resource.getrlimit(resource.RLIMIT_NOFILE)[0] == 100 * FILES_PER_CONNECTION + RESERVED_FILES
    )


@needs_limits
def test_a_hard_limit_reserves_file_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    for hard in (64, 256, 1024, 4096):
        monkeypatch.setattr(resource, "getrlimit", lambda _, hard=hard: (hard, hard))
        most = raise_file_limit(4096)
        assert 0 < most * FILES_PER_CONNECTION <= hard - min(hard // 2, RESERVED_FILES)


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@needs_limits
def test_server_survives_running_out_of_file_descriptors(
    limit: Any, loop: str, caplog: pytest.LogCaptureFixture
) -> None:
    """An idle connection is closed for a new one; if there is none, the new one waits."""
    # Connecting imports this codec, which is not possible without a file descriptor.
    codecs.lookup("idna")

    async def main() -> None:
        async with running(hello) as port:
            late = [socket.socket() for _ in range(3)]
            async with connected(port) as (idle, _), contextlib.AsyncExitStack() as files:
                await talk(port, get())
                top = os.dup(0)
                files.callback(os.close, top)
                limit(top + 1)
                with contextlib.suppress(OSError):
                    while True:
                        files.callback(os.close, os.dup(0))
                for sock in late:
                    sock.setblocking(False)
                    await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", port))
                assert await asyncio.wait_for(idle.read(), 15) == b""
            answers = [asyncio.create_task(_ask(sock)) for sock in late]
            for answer in answers:
                assert body_of(await answer) == b"hello/"
            assert body_of(await talk(port, get())) == b"hello/"

    with asyncio.Runner(loop_factory=loop_factory(loop)) as runner:
        runner.run(main())
    assert [record.message for record in caplog.records if record.name != "asyncio"] == [
        "cannot accept connections for now: Too many open files"
    ]


async def _ask(sock: socket.socket) -> bytes:
    loop = asyncio.get_running_loop()
    answer = b""
    with sock:
        await loop.sock_sendall(sock, get())
        async with asyncio.timeout(15):
            while piece := await loop.sock_recv(sock, 1000):
                answer += piece
    return answer


@pytest.mark.promise(name="availability")
def test_a_waiting_stranger_makes_room_for_a_reader() -> None:
    begun, finish = asyncio.Queue[None](), asyncio.Event()

    async def slow(scope: Any, receive: Any, send: Any) -> None:
        if scope["path"] == "/reader":
            note_reader(Request(scope))
        begun.put_nowait(None)
        await finish.wait()
        await hello(scope, receive, send)

    async def main() -> None:
        # One address may have three of them, as a reverse proxy would.
        async with running(slow, Limits(connections=4)) as port:
            talks = []
            for path in (b"/reader", b"/stranger", b"/stranger", b"/reader"):
                talks.append(asyncio.create_task(talk(port, get(path))))
                await begun.get()
            finish.set()
            bodies = [body_of(answer) for answer in await asyncio.gather(*talks)]
            assert bodies == [b"hello/reader", b"", b"hello/stranger", b"hello/reader"]

    asyncio.run(main())


def test_a_new_connection_outlasts_older_ones_of_strangers() -> None:
    clients = ClientConnections(3)
    waiting, idle, new = Peer(b"a"), Peer(b"b"), Peer(b"c")
    for peer, now in ((waiting, 0.0), (idle, 1.0), (new, 10.0)):
        add(clients, peer, now)
    clients.mark_idle(cast("Any", new))
    clients.mark_idle(cast("Any", idle))
    assert add(clients, Peer(b"d"), 10.0)
    assert (waiting.open, idle.open, new.open) == (True, False, True)
    assert add(clients, Peer(b"e"), 10.0)
    assert (waiting.open, new.open) == (False, True)


@pytest.mark.promise(name="availability")
def test_few_connections_stay_open_after_large_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "MAX_GROWN", 2)
    files = self_signed(tmp_path)
    context = ssl.create_default_context(cafile=files[0])
    large = get(b"/", b"content-length: %d" % LARGE_INPUT, close=False) + bytes(LARGE_INPUT)

    async def main() -> None:
        async with (
            running(hello, tls=ServerCertificate(*files)) as port,
            contextlib.AsyncExitStack() as opened,
        ):
            streams = []
            for request in (get(close=False), large, large, large):
                reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
                opened.callback(writer.transport.abort)
                writer.write(request)
                await reader.readuntil(b"hello/")
                streams.append((reader, writer))
            oldest, _ = streams.pop(1)
            assert await asyncio.wait_for(oldest.read(), 15) == b""
            for reader, writer in streams:
                writer.write(get(close=False))
                await reader.readuntil(b"hello/")

    asyncio.run(main())


def test_a_server_that_is_full_of_readers_returns_503() -> None:
    begun, finish = asyncio.Event(), asyncio.Event()

    async def slow(scope: Any, receive: Any, send: Any) -> None:
        note_reader(Request(scope))
        begun.set()
        await finish.wait()
        await hello(scope, receive, send)

    async def main() -> None:
        async with running(slow, Limits(connections=1)) as port:
            first = asyncio.create_task(talk(port, get()))
            await begun.wait()
            assert (await talk(port, get())).startswith(b"HTTP/1.1 503 ")
            finish.set()
            assert body_of(await first) == b"hello/"

    asyncio.run(main())
