"""HTTP for the gateway, with a cache of small responses."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import dataclass
from operator import attrgetter
from typing import TYPE_CHECKING, Any, cast

from cachetools import LRUCache
from starlette.responses import Response, StreamingResponse

from ..errors import IpfsError
from .answer import SHARED_HEADERS, GatewayResponse
from .content import ContentSource
from .dispatch import answer
from .request import GatewayRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Iterator

    from starlette.requests import Request
    from starlette.types import Receive, Scope, Send

    from ..blockstore import Blockstore
    from ..cid import CID
    from ..ipns.dnslink import DnsLinks
    from ..ipns.record_stores import RecordStore

log = logging.getLogger(__name__)

MAX_CACHED_BODY = 256 * 1024
"""Maximum body size of a cached response, in bytes."""
MAX_CACHED_KEY = 2048
"""The same for the URL and headers of its request, which the size of the cache does not count."""
_VARYING = frozenset({
    b"accept", b"cache-control", b"if-none-match", b"if-range", b"range", b"service-worker",
})  # fmt: skip
"""Request headers that influence the response."""
_SHARED = [(name.encode(), value.encode()) for name, value in SHARED_HEADERS.items()]


CACHE_SIZE = 32 * 2**20


class GatewayServer:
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

    async def answer(self, request: Request) -> Response:
        """Answer one request. Errors of content are responses, as the specification has them."""
        if request.method not in {"GET", "HEAD"}:
            status = 200 if request.method == "OPTIONS" else 405
            return Response(None, status, {"allow": "GET, HEAD, OPTIONS", **SHARED_HEADERS})
        varying = tuple([pair for pair in request["headers"] if pair[0] in _VARYING])
        key = (request.method, request["raw_path"], request["query_string"], varying)
        cached = self._cache.get(key)
        if cached is not None and (not cached.expires or cached.expires > self._source.clock()):
            return cached.response()
        parsed = GatewayRequest.parse(request)
        found = await asyncio.to_thread(answer, self._source, parsed)
        if not isinstance(found.body, bytes) or len(found.body) > MAX_CACHED_BODY:
            return _long_response(parsed, found)
        prepared = _prepare(parsed, found, self._source.clock())
        is_lasting = found.is_final and found.status < 400 and found.status != 307
        if is_lasting and len(repr(key)) <= MAX_CACHED_KEY:
            self._cache[key] = prepared
        return prepared.response()


def _prepare(request: GatewayRequest, found: GatewayResponse, now: int) -> CachedResponse:
    body = found.body if isinstance(found.body, bytes) else b""
    head = request.method == "HEAD" or found.status == 304
    length = len(body) if found.length is None else found.length
    unknown = found.status == 304 or (head and not length and found.length is None)
    headers = _headers(found, None if unknown else length)
    expires = 0 if request.path.startswith("/ipfs/") else now + IPNS_CACHE_TIME
    return CachedResponse(int(found.status), headers, b"" if head else body, expires)


def _headers(found: GatewayResponse, length: int | None) -> list[tuple[bytes, bytes]]:
    """Encode the headers. Starlette would refuse file names that are not Latin-1."""
    headers = [(k.encode(), v.encode("utf-8", "surrogateescape")) for k, v in found.headers.items()]
    if length is not None:
        headers.append((b"content-length", b"%d" % length))
    return [*headers, *_SHARED]


def _long_response(request: GatewayRequest, found: GatewayResponse) -> Response:
    """Return a response whose body is large or a stream."""
    body, status = found.body, int(found.status)
    if request.method == "HEAD":
        response = Response(None, status)
    elif isinstance(body, bytes):
        response = Response(body, status)
    else:
        response = _ContentStream(_made_ahead(body), status)
    response.raw_headers = _headers(found, len(body) if isinstance(body, bytes) else found.length)
    return response


class _ContentStream(StreamingResponse):
    """A body that breaks off where a block is missing or invalid."""

    async def __call__(self, scope: Scope, _receive: Receive, send: Send) -> None:
        pieces = cast("AsyncGenerator[bytes]", self.body_iterator)
        try:
            async with contextlib.aclosing(pieces):
                await self.stream_response(send)
        except IpfsError as error:
            # Without the end of the body, the server closes the connection. This is the only way to
            # tell the client that the response is incomplete.
            log.warning("%s: response aborted: %s", scope["path"], error)


async def _made_ahead(pieces: Iterator[bytes]) -> AsyncGenerator[bytes]:
    """Yield the pieces of a body; the next one is created while one is being sent."""
    coming = asyncio.create_task(asyncio.to_thread(next, pieces, None))
    try:
        while (piece := await coming) is not None:
            coming = asyncio.create_task(asyncio.to_thread(next, pieces, None))
            yield piece
    except BaseException:
        await asyncio.gather(coming, return_exceptions=True)
        raise


# Cache of responses. `/ipfs/` never changes, so its responses do not expire. Those of `/ipns/`
# expire after a second, which is far less than records allow. Deleted blocks may be served from the
# cache for a while, which is harmless.


Key = tuple[Any, ...]
IPNS_CACHE_TIME = 10**9
"""Lifetime of cached responses for IPNS names, in nanoseconds."""


@dataclass(frozen=True, slots=True)
class CachedResponse:
    """A small response, and when it expires (0: never)."""

    status: int
    headers: list[tuple[bytes, bytes]]
    body: bytes
    expires: int = 0

    def response(self) -> Response:
        """Return a response of its own for one request, whose headers the caller may change."""
        response = Response(self.body, self.status)
        response.raw_headers = list(self.headers)
        return response

    @property
    def cost(self) -> int:
        """Approximate memory use in bytes."""
        return len(self.body) + 2048
