"""Requests to the members of a fleet; `server.py` answers them."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Annotated
from urllib.parse import urlsplit

import aiohttp
import msgspec

from dpip.peers.downloads.peer_downloads import PeerFailed
from dpip.peers.fleet.rules import PREFIX_LENGTH, PeerHolding, Stage, proof

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

HELLO = "/fleet/v1/hello"
CONTENT = "/fleet/v1/content/"
STORED = "/fleet/v1/stored/"
MAX_ANSWER = 2**17
"""Bytes of a greeting or of a list of stored files."""


class Hello(msgspec.Struct):
    """A node's random ID, its peer port, and the addresses and ports of members that it knows."""

    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{16}$")]
    port: Annotated[int, msgspec.Meta(ge=1, le=65535)]
    members: list[tuple[str, int]] = []


class FleetClient:
    """HTTP client for peers, which have `timeout` seconds to respond. Raises PeerFailed."""

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=4),
            timeout=aiohttp.ClientTimeout(),
            cookie_jar=aiohttp.DummyCookieJar(),
            skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent"),
            auto_decompress=False,
            read_bufsize=2**18,
        )

    async def aclose(self) -> None:
        """Close all connections."""
        await self._session.close()

    async def hello(self, url: str, own_id: str, port: int) -> Hello:
        """Introduce this node to another one."""
        headers = {"dpip-id": own_id, "dpip-port": str(port)}
        async with self._request("GET", url, HELLO, headers, 3 * self.timeout) as response:
            return msgspec.json.decode(await _body(response), type=Hello)

    async def stored(self, url: str, key: str) -> list[str]:
        """Return the prefixes of the files that a peer has of the project of a file."""
        path, headers = _by_key(STORED, url, key)
        async with self._request("GET", url, path, headers, self.timeout) as response:
            return (await _body(response)).decode().split() if response.status == 200 else []

    async def ask(self, url: str, key: str, own_id: str) -> PeerHolding | None:
        """Return what a peer has of some content; None if it neither has nor wants it."""
        path, headers = _by_key(CONTENT, url, key)
        headers["dpip-id"] = own_id
        async with self._request("HEAD", url, path, headers, self.timeout) as response:
            return _holding(url, response)

    async def read(
        self, url: str, key: str, offset: int, write: Callable[[PeerHolding, bytes], None]
    ) -> PeerHolding | None:
        """Pass the next bytes from `offset` on to `write`, for at most `timeout` seconds."""
        path, headers = _by_key(CONTENT, url, key)
        headers["dpip-offset"] = str(offset)
        async with self._request("GET", url, path, headers, 3 * self.timeout) as response:
            holding = _holding(url, response)
            if holding is not None:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self.timeout):
                        async for data in response.content.iter_any():
                            write(holding, data)
            return holding

    @contextlib.asynccontextmanager
    async def _request(
        self, method: str, url: str, path: str, headers: dict[str, str], seconds: float
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        if self._session.closed:
            raise PeerFailed(f"{url}: this node has left the fleet")
        request = self._session.request(method, url + path, headers=headers, allow_redirects=False)
        try:
            async with asyncio.timeout(seconds), request as response:
                yield response
        except (
            aiohttp.ClientError,
            msgspec.DecodeError,
            OSError,
            EOFError,
            ValueError,
            RecursionError,
        ) as error:
            # The text may quote what the peer has sent.
            reason = ascii(str(error)[:200])[1:-1] or type(error).__name__
            raise PeerFailed(f"{url}: {reason}") from None


async def _body(response: aiohttp.ClientResponse) -> bytes:
    return await response.content.readexactly(min(response.content_length or 0, MAX_ANSWER))


def _by_key(route: str, url: str, key: str) -> tuple[str, dict[str, str]]:
    return route + key[:PREFIX_LENGTH], {"dpip-proof": proof(key, urlsplit(url).hostname or "")}


def _holding(url: str, response: aiohttp.ClientResponse) -> PeerHolding | None:
    if response.status != 200:
        return None
    stage, available = response.headers.get("dpip-holding", "").split()
    return PeerHolding(url, Stage(stage), int(available[:18]))
