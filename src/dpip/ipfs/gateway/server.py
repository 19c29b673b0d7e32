"""ASGI application of the gateway, with a cache of small responses."""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import dataclass
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from cachetools import LRUCache

from ..errors import IpfsError
from .answer import SHARED_HEADERS, GatewayResponse
from .content import ContentSource
from .dispatch import answer
from .request import GatewayRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, MutableMapping

    from ..blockstore import Blockstore
    from ..cid import CID
    from ..names.dnslink import DnsLinks
    from ..names.records import RecordStore

    Message = MutableMapping[str, Any]
    Receive = Callable[[], Awaitable[Message]]
    Send = Callable[[Message], Awaitable[None]]


log = logging.getLogger(__name__)

MAX_CACHED_BODY = 256 * 1024
"""Maximum body size of a cached response, in bytes."""
MAX_CACHED_KEY = 2048
"""The same for the URL and headers of its request, which the size of the cache does not count."""
_VARYING = frozenset({
    b"accept", b"cache-control", b"if-none-match", b"if-range", b"range", b"service-worker",
    b"host", b"user-agent", b"x-forwarded-host", b"x-forwarded-proto",
})  # fmt: skip
"""Request headers that influence the response."""
_SHARED = [(name.encode(), value.encode()) for name, value in SHARED_HEADERS.items()]
_METHODS = (b"allow", b"GET, HEAD, OPTIONS")


CACHE_SIZE = 32 * 2**20


class GatewayApplication:
    """Serves `/ipfs/` and `/ipns/` from a block store. Never fetches missing blocks.

    Small responses are cached in `CACHE_SIZE` bytes of memory. `clock` returns nanoseconds since
    1970. `dns` resolves domain names. `other_url`: see `ContentSource`.
    """

    def __init__(
        self,
        store: Blockstore,
        records: RecordStore,
        *,
        clock: Callable[[], int] = time.time_ns,
        dns: DnsLinks | None = None,
        other_url: Callable[[CID], str | None] = lambda _: None,
    ) -> None:
        self._source = ContentSource(store, records, clock, dns, other_url)
        self._cache: LRUCache[Key, CachedResponse] = LRUCache(CACHE_SIZE, attrgetter("cost"))

    def forget(self) -> None:
        """Clear the cache of responses, for example after blocks were deleted."""
        self._cache.clear()

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:  # noqa: ARG002
        """Handle one HTTP request."""
        if scope["type"] != "http":
            return
        varying = tuple([pair for pair in scope["headers"] if pair[0] in _VARYING])
        key = (scope["method"], scope["raw_path"], scope["query_string"], varying)
        cached = self._cache.get(key)
        if cached is not None and (not cached.expires or cached.expires > self._source.clock()):
            await send(cached.start)
            await send(cached.body)
            return
        await self._answer(scope, send, key)

    async def _answer(self, scope: Message, send: Send, key: tuple[Any, ...]) -> None:
        if scope["method"] not in {"GET", "HEAD"}:
            await _refuse_method(scope, send)
            return
        request = GatewayRequest.parse(
            scope["method"],
            scope["raw_path"],
            scope["query_string"],
            scope["headers"],
            scope.get("scheme", "http"),
        )
        found = await asyncio.to_thread(answer, self._source, request)
        if isinstance(found.body, bytes) and len(found.body) <= MAX_CACHED_BODY:
            prepared = _prepare(request, found, self._source.clock())
            is_lasting = found.is_final and found.status < 400 and found.status != 307
            if is_lasting and len(repr(key)) <= MAX_CACHED_KEY:
                self._cache[key] = prepared
            await send(prepared.start)
            await send(prepared.body)
            return
        await _send_long(scope, send, found)


def _prepare(request: GatewayRequest, found: GatewayResponse, now: int) -> CachedResponse:
    body = found.body if isinstance(found.body, bytes) else b""
    head = request.method == "HEAD" or found.status == 304
    length = len(body) if found.length is None else found.length
    unknown = found.status == 304 or (head and not length and found.length is None)
    start = _start(found, None if unknown else length)
    expires = 0 if request.path.startswith("/ipfs/") else now + IPNS_CACHE_TIME
    return CachedResponse(
        start, {"type": "http.response.body", "body": b"" if head else body}, expires
    )


def _start(found: GatewayResponse, length: int | None) -> dict[str, Any]:
    headers = [(k.encode(), v.encode("utf-8", "surrogateescape")) for k, v in found.headers.items()]
    if length is not None:
        headers.append((b"content-length", b"%d" % length))
    return {
        "type": "http.response.start",
        "status": int(found.status),
        "headers": [*headers, *_SHARED],
    }


async def _refuse_method(scope: Message, send: Send) -> None:
    status = 200 if scope["method"] == "OPTIONS" else 405
    headers = [_METHODS, (b"content-length", b"0"), *_SHARED]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": b""})


async def _send_long(scope: Message, send: Send, found: GatewayResponse) -> None:
    """Send a body that is large or a stream. If an error occurs, the connection is closed."""
    body = found.body
    await send(_start(found, len(body) if isinstance(body, bytes) else found.length))
    if scope["method"] == "HEAD":
        await send({"type": "http.response.body", "body": b""})
        return
    try:
        await _send_pieces(send, iter((body,)) if isinstance(body, bytes) else body)
    except IpfsError as error:
        # Without the end of the body, the server closes the connection. This is the only way to
        # tell the client that the response is incomplete.
        log.warning("%s: response aborted: %s", scope["path"], error)


async def _send_pieces(send: Send, pieces: Iterator[bytes]) -> None:
    """Send the pieces of a body; the next one is created while one is being sent."""
    coming = asyncio.create_task(asyncio.to_thread(next, pieces, None))
    try:
        while (piece := await coming) is not None:
            coming = asyncio.create_task(asyncio.to_thread(next, pieces, None))
            await send({"type": "http.response.body", "body": piece, "more_body": True})
    except BaseException:
        await asyncio.gather(coming, return_exceptions=True)
        raise
    await send({"type": "http.response.body", "body": b""})


# Cache of responses. `/ipfs/` never changes, so its responses do not expire. Those of `/ipns/`
# expire after a second, which is far less than records allow. Deleted blocks may be served from the
# cache for a while, which is harmless.


Key = tuple[Any, ...]
IPNS_CACHE_TIME = 10**9
"""Lifetime of cached responses for IPNS names, in nanoseconds."""


@dataclass(frozen=True, slots=True)
class CachedResponse:
    """The two ASGI messages of a response, and when it expires (0: never)."""

    start: dict[str, Any]
    body: dict[str, Any]
    expires: int = 0

    @property
    def cost(self) -> int:
        """Approximate memory use in bytes."""
        return len(self.body["body"]) + 2048
