from __future__ import annotations

import asyncio
import socket
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip.base.http import host_lookup
from dpip.base.http.async_transport import AsyncTransport
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.errors import Unreachable
from dpip.base.http.host_lookup import HostLookup
from dpip.base.http.transport import Request, Transport

AT_ONCE = 50


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        # All requests are open at the same time, so that each needs a connection.
        index.switches.delay = 0.5
        yield index


class Names:
    """A name server that knows `index.example`, and counts questions."""

    def __init__(self, *addresses: str) -> None:
        self.asked: Counter[str] = Counter()
        self.addresses = addresses

    def look_up(self, host: str, port: int | None, *_: object, **__: object) -> list[Any]:
        self.asked[host] += 1
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        kind = (socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "")
        return [(*kind, (address, port or 0)) for address in self.addresses]


def ask_at_once(url: str) -> list[int]:
    transport = Transport(settings=ConnectionSettings(), attempts=1)

    def ask(_: int) -> int:
        with transport.send(Request(url)) as response:
            response.read()
            return response.status

    try:
        with ThreadPoolExecutor(AT_ONCE) as threads:
            return list(threads.map(ask, range(AT_ONCE)))
    finally:
        transport.close()


def ask_at_once_async(url: str) -> list[int]:
    async def main() -> list[int]:
        transport = AsyncTransport(url, ConnectionSettings())

        async def ask(number: int) -> int:
            async with await transport.request(url, {}, raw=number % 2 == 0) as response:
                await response.read()
                return response.status

        try:
            return await asyncio.gather(*map(ask, range(AT_ONCE)))
        finally:
            await transport.aclose()

    return asyncio.run(main())


def test_a_request_after_closing_opens_no_session(index: FixtureIndex) -> None:
    async def main() -> None:
        transport = AsyncTransport(index.url, ConnectionSettings())
        await transport.aclose()
        with pytest.raises(Unreachable, match="stopping"):
            await transport.request(index.url, {})

    asyncio.run(main())


@pytest.mark.parametrize("ask", [ask_at_once, ask_at_once_async])
# Nothing listens on the first address of the second case.
@pytest.mark.parametrize("addresses", [["127.0.0.1"], ["127.0.0.2", "127.0.0.1"]])
def test_one_look_up_for_many_connections(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch, ask: Any, addresses: list[str]
) -> None:
    names = Names(*addresses)
    monkeypatch.setattr(socket, "getaddrinfo", names.look_up)
    url = index.url.replace("127.0.0.1", "index.example")
    assert ask(f"{url}demo/") == [200] * AT_ONCE
    assert names.asked == {"index.example": 1}
    host = index.requests[0].headers["host"]
    assert host == url.split("/")[2]


def test_a_failure_is_not_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    names = Names()
    monkeypatch.setattr(socket, "getaddrinfo", names.look_up)
    transport = Transport(settings=ConnectionSettings(), attempts=1)
    with pytest.raises(Unreachable, match="not known"):
        transport.send(Request("http://index.example:9/"))
    names.addresses = ("127.0.0.1",)
    with pytest.raises(Unreachable, match="refused"):
        transport.send(Request("http://index.example:9/"))
    transport.close()


def test_unresponsive_address_causes_only_a_short_delay(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A full queue of connections looks like an address that drops every packet."""
    port = int(index.origin.rpartition(":")[2])
    monkeypatch.setattr(host_lookup, "FALLBACK_TIMEOUT", 0.1)
    monkeypatch.setattr(socket, "getaddrinfo", Names("127.0.0.2", "127.0.0.1").look_up)
    with socket.socket() as unresponsive, socket.socket() as waiting:
        unresponsive.bind(("127.0.0.2", port))
        unresponsive.listen(0)
        waiting.connect(("127.0.0.2", port))
        connection = HostLookup().connect("index.example", port, timeout=60)
        with connection:
            assert connection.getpeername() == ("127.0.0.1", port)
            assert connection.gettimeout() == 60
