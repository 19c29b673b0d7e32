"""What a node's HTTP client keeps from one request to the next, when the network changes."""

from __future__ import annotations

import asyncio
import itertools
import socket
import threading
import time
from collections.abc import Awaitable, Callable

import aiohttp
import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.scripted_index import Reply, ScriptedIndex
from tests.lib.timeouts import patient
from tests.lib.waiting import until_async

from dpip.base.http import network_changes
from dpip.base.http.async_transport import AsyncPool, AsyncTransport
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.pauses import Pauses
from dpip.base.http.urls import origin_of

Ask = Callable[..., Awaitable[int]]


class Laptop:
    """A client of `index`, for which every name leads to `address`."""

    def __init__(self, index: FixtureIndex) -> None:
        self.address = "127.0.0.1"
        self.lookups = 0
        self.pauses = Pauses()
        self.port = origin_of(index.url).port
        self.url = f"http://index.example:{self.port}/simple/"

    def look_up(self, *_: object, **__: object) -> object:
        self.lookups += 1
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (self.address, 0))]

    def run(
        self, story: Callable[[Ask], Awaitable[None]], *, may_repeat: bool = True, **timeouts: float
    ) -> None:
        async def main() -> None:
            pool = AsyncPool(patient(**timeouts), may_repeat=may_repeat)
            transport = AsyncTransport(
                self.url, ConnectionSettings(), timeout=3600, pool=pool, pauses=self.pauses
            )

            async def ask(data: bytes | None = None) -> int:
                async with await transport.request(self.url, {}, data=data) as response:
                    await response.read()
                    return response.status

            try:
                await story(ask)
            finally:
                await transport.aclose()

        asyncio.run(main())


@pytest.fixture
def laptop(index: FixtureIndex, monkeypatch: pytest.MonkeyPatch) -> Laptop:
    made = Laptop(index)
    monkeypatch.setattr(socket, "getaddrinfo", made.look_up)
    return made


def test_an_address_that_has_failed_is_not_kept(laptop: Laptop) -> None:
    async def story(ask: Ask) -> None:
        laptop.address = "127.0.0.2"
        with pytest.raises(aiohttp.ClientConnectorError):
            await ask()
        laptop.address = "127.0.0.1"
        assert [await ask(), await ask()] == [200, 200]
        assert laptop.lookups == 2

    laptop.run(story)


def test_no_request_fails_because_of_an_old_address(laptop: Laptop, index: FixtureIndex) -> None:
    async def story(ask: Ask) -> None:
        with FixtureIndex(host="127.0.0.2", port=laptop.port) as old:
            laptop.address = old.host
            await ask()
            # This ends the open connection.
            old.switches.hangs_up = True
        laptop.address = "127.0.0.1"
        assert await ask() == 200

    laptop.run(story)
    assert len(index.requests) == 1


def test_a_pool_for_a_team_sends_nothing_to_a_new_address_by_itself(
    laptop: Laptop, index: FixtureIndex
) -> None:
    async def story(ask: Ask) -> None:
        with FixtureIndex(host="127.0.0.2", port=laptop.port) as old:
            laptop.address = old.host
            await ask()
            old.switches.hangs_up = True
        laptop.address = "127.0.0.1"
        with pytest.raises(aiohttp.ClientError):
            await ask()
        assert not index.requests
        assert await ask() == 200

    laptop.run(story, may_repeat=False)


def test_an_address_that_drops_packets_is_left(laptop: Laptop) -> None:
    """A full queue of connections looks like that."""

    async def story(ask: Ask) -> None:
        laptop.address = "127.0.0.2"
        asking = asyncio.ensure_future(ask())
        await until_async(lambda: laptop.lookups >= 2)
        laptop.address = "127.0.0.1"
        assert await asking == 200

    with socket.socket() as silent, socket.socket() as waiting:
        silent.bind(("127.0.0.2", laptop.port))
        silent.listen(0)
        waiting.connect(("127.0.0.2", laptop.port))
        laptop.run(story, silent_connection=0.1)


def test_a_slow_host_answers_the_first_request(laptop: Laptop, index: FixtureIndex) -> None:
    first, second = threading.Event(), threading.Event()

    async def story(ask: Ask) -> None:
        await ask()
        index.requests.clear()
        index.switches.gate = first
        asking = asyncio.ensure_future(ask())
        await until_async(lambda: index.requests)
        index.switches.gate = second
        await until_async(lambda: len(index.requests) >= 2)
        first.set()
        assert await asking == 200

    try:
        laptop.run(story, silent_connection=0.5)
    finally:
        second.set()
    # A host that has accepted a new connection is only slow, and gets no third request.
    assert len(index.requests) == 2


def test_a_slow_host_may_turn_the_second_request_away(laptop: Laptop) -> None:
    is_turned_away, numbers = threading.Event(), itertools.count(1)

    def script(_seen: object) -> Reply | None:
        if (number := next(numbers)) == 2:
            is_turned_away.wait(60)
        elif number > 2:
            # Late enough for the refusal to arrive first.
            threading.Timer(0.5, is_turned_away.set).start()
            return Reply(429)
        return None

    async def story(ask: Ask) -> None:
        assert [await ask(), await ask()] == [200, 200]

    with ScriptedIndex(host="127.0.0.2", port=laptop.port) as slow:
        laptop.address, slow.script = slow.host, script
        laptop.run(story, silent_connection=0.5)
    assert is_turned_away.is_set()


def test_a_wake_drops_all_that_was_kept(
    laptop: Laptop, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(ask: Ask) -> None:
        with FixtureIndex(host="127.0.0.2", port=laptop.port) as old:
            laptop.address = old.host
            await ask()
            laptop.address = "127.0.0.1"
            await ask()
            now = time.time
            monkeypatch.setattr(time, "time", lambda: now() + 3600)
            await ask()
            assert (len(old.requests), len(index.requests)) == (2, 1)

    laptop.run(story)


@pytest.mark.parametrize("has_changed", [True, False])
def test_a_silent_body_ends_only_after_a_change_of_the_network(has_changed: bool) -> None:
    async def main() -> bytes:
        may_go_on = asyncio.Event()

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nla")
            await may_go_on.wait()
            writer.write(b"mp")
            writer.close()

        async with await asyncio.start_server(answer, "127.0.0.3") as server:
            url = f"http://127.0.0.3:{server.sockets[0].getsockname()[1]}/"
            pool = AsyncPool(patient(silent_connection=0.01))
            transport = AsyncTransport(url, ConnectionSettings(), timeout=3600, pool=pool)
            try:
                async with await transport.request(url, {}, raw=True) as response:
                    if has_changed:
                        network_changes.forget("127.0.0.3")
                    else:
                        asyncio.get_running_loop().call_later(0.1, may_go_on.set)
                    return await response.read()
            finally:
                may_go_on.set()
                await transport.aclose()

    if has_changed:
        with pytest.raises(aiohttp.ServerTimeoutError):
            asyncio.run(main())
    else:
        assert asyncio.run(main()) == b"lamp"
