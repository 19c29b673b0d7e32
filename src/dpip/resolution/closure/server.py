"""Closure server: `POST /resolve/v1/closure` returns all facts that a resolve needs.

The node runs the client's request through the same solver, on the pages and metadata that it
serves, and returns every fact that the solver read. It never builds source archives, because any
client could then run code on the node. An archive without static metadata is assumed to have no
requirements; the client builds it and finds out.
"""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import lzma
from functools import cached_property
from hashlib import blake2b
from typing import TYPE_CHECKING

import msgspec
from cachetools import LRUCache

from dpip.errors import DpipError
from dpip.resolution.closure import protocol
from dpip.resolution.closure.recorder import NodeFacts, PendingFacts, RecordingFacts
from dpip.resolution.search.result import NeedMore, Solution
from dpip.resolution.search.session import Session
from dpip.simple.server.asgi import BadRequest, send_error, send_whole
from dpip.simple.server.page_responses import reader_for
from dpip.simple.server.routes import Router, read_body

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Set

    from dpip.resolution.search.request import ResolveRequest
    from dpip.resolution.search.result import Outcome
    from dpip.simple.repository import FileSource, PageSource, StoredPage
    from dpip.simple.server.asgi import Receive, Scope, Send

MAX_CACHED_RESPONSES = 256


class ClosureApplication:
    """ASGI application for the closure protocol.

    `validator` returns the ETag of a fresh page, if that is cheaper than reading the page. `origin`
    returns where a file comes from by its key and name, or None if the request must not learn it.
    `read_page` replaces `pages.page`.
    """

    def __init__(
        self,
        *,
        pages: PageSource,
        files: FileSource,
        validator: Callable[[str], Awaitable[str | None]] | None = None,
        origin: Callable[[Scope, str, str], protocol.Origin | None] = lambda *_: None,
        read_page: Callable[[str], Awaitable[StoredPage]] | None = None,
    ) -> None:
        self._origin = origin
        self._pages = pages
        self._files = files
        self._sources = NodeFacts(read_page or pages.page, files, validator)
        self._responses: LRUCache[bytes, CachedClosure] = LRUCache(MAX_CACHED_RESPONSES)
        self._tasks: set[asyncio.Task[None]] = set()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        try:
            await self._router(scope, receive, send)
        except DpipError as error:
            await send_error(send, error)

    @cached_property
    def _router(self) -> Router:
        return Router(
            {
                f"POST {protocol.PATH}": self._answer_closure,
                f"POST {protocol.ORIGINS_PATH}": self._answer_origins,
            }
        )

    async def _answer_closure(self, scope: Scope, receive: Receive, send: Send) -> None:
        asked = await read_body(scope, receive, protocol.MAX_REQUEST)
        await _send(send, *await self._for(scope).respond(asked, _accepted(scope)))

    async def _answer_origins(self, scope: Scope, receive: Receive, send: Send) -> None:
        asked = await read_body(scope, receive, protocol.MAX_REQUEST)
        await _send(send, "gzip", await asyncio.to_thread(self._origins, scope, asked))

    def _origins(self, scope: Scope, body: bytes) -> bytes:
        """Return the origins of files."""
        try:
            files = protocol.decode_files(body)
        except msgspec.DecodeError as error:
            raise BadRequest(f"invalid list of files: {error}") from None
        return gzip.compress(protocol.encode([self._origin(scope, *file) for file in files]), 1)

    def _in_background(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _for(self, scope: Scope) -> ClosureApplication:
        """Return the application that reads pages as current as a request asks for.

        Requests to refresh pages, or for stored files only, are rare, and share no facts.
        """
        read_page = reader_for(scope, self._pages)
        if read_page == self._pages.page:
            return self
        return ClosureApplication(pages=self._pages, files=self._files, read_page=read_page)

    async def respond(self, body: bytes, accepted: Set[str] = frozenset()) -> tuple[str, bytes]:
        """Return the response to a JSON body, as content encoding and bytes. Raises BadRequest."""
        request, resolve_request = _decode(body)
        key = blake2b(protocol.encode(request)).digest()
        cached = self._responses.get(key)
        if cached is None or await self._sources.etags(cached.etags) != cached.etags:
            cached = await self._solve(resolve_request)
            if cached.cacheable:
                self._responses[key] = cached
        return self._encode(cached, accepted)

    def _encode(self, cached: CachedClosure, accepted: Set[str]) -> tuple[str, bytes]:
        """Return the body in xz if it is ready, else in gzip and start to compress it with xz."""
        if "xz" in accepted:
            if cached.xz is not None:
                return "xz", cached.xz
            self._in_background(cached.pack())
        return "gzip", cached.gzip

    async def _solve(self, resolve_request: ResolveRequest) -> CachedClosure:
        await self._run(resolve_request)
        # The first run also read prefetched facts. The second reads only what the solver needs.
        facts, outcome = await self._run(resolve_request)
        # Pages kept in memory since earlier requests may have changed.
        while await self._sources.etags(facts.etags) != facts.etags:
            facts, outcome = await self._run(resolve_request)
        chosen = outcome.pins if isinstance(outcome, Solution) else ()
        response = facts.response(resolve_request, chosen)
        body = await asyncio.to_thread(gzip.compress, protocol.encode(response), 6)
        return CachedClosure(facts.etags, body, cacheable=not facts.failed)

    async def _run(self, resolve_request: ResolveRequest) -> tuple[RecordingFacts, Outcome]:
        facts = RecordingFacts(self._sources)
        session = Session(resolve_request, facts, with_hints=False)
        with contextlib.closing(PendingFacts(self._sources)) as pending:
            while isinstance(outcome := await asyncio.to_thread(session.run), NeedMore):
                facts.failed |= await pending.fetch(outcome.needed)
        return facts, outcome


class CachedClosure:
    """A response that is valid as long as the pages that it was made from are unchanged."""

    def __init__(self, etags: dict[str, str], packed: bytes, *, cacheable: bool) -> None:
        self.etags = etags
        self.gzip = packed
        self.xz: bytes | None = None
        self.cacheable = cacheable
        """False if a fact could not be read now but may be readable later."""

    async def pack(self) -> None:
        """Compress the response with xz."""
        if self.xz is None:
            self.xz = await asyncio.to_thread(_to_xz, self.gzip)


def _decode(body: bytes) -> tuple[protocol.ClosureRequest, ResolveRequest]:
    try:
        request = protocol.decode_request(body)
        resolve_request = protocol.resolve_request(request)
    except (msgspec.DecodeError, DpipError) as error:
        raise BadRequest(f"invalid closure request: {error}") from None
    if not protocol.is_supported(resolve_request):
        raise BadRequest("a closure request cannot contain URLs")
    return request, resolve_request


def _to_xz(packed: bytes) -> bytes:
    # Text has no alignment: without position bits it is 1 % smaller.
    kind = {"id": lzma.FILTER_LZMA2, "preset": 9 | lzma.PRESET_EXTREME, "dict_size": 2**22, "pb": 0}
    return lzma.compress(gzip.decompress(packed), check=lzma.CHECK_CRC32, filters=[kind])


def _accepted(scope: Scope) -> Set[str]:
    named = b",".join(v for k, v in scope["headers"] if k == b"accept-encoding").decode("latin-1")
    return frozenset(part.partition(";")[0].strip().lower() for part in named.split(","))


async def _send(send: Send, encoding: str, body: bytes) -> None:
    headers = [
        (b"content-type", b"application/json"),
        (b"content-encoding", encoding.encode()),
        (b"content-length", b"%d" % len(body)),
        (b"cache-control", b"no-store"),
    ]
    await send_whole(send, 200, headers, body)
