"""`/osv/`: the OSV API over the local copies, so that an audit reveals nothing to a third party."""

from __future__ import annotations

import asyncio
import io
from hashlib import blake2b
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

import msgspec

from dpip.guard.advisories import NoOsvData
from dpip.guard.feeds import export
from dpip.guard.osv import ECOSYSTEM, OsvPackage
from dpip.simple.names import normalize
from dpip.simple.repository import FileNotFound
from dpip.simple.server.asgi import BadRequest, header, send_error, send_whole
from dpip.simple.server.routes import Router, read_body

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.guard.osv import Advisory
    from dpip.guard.policy import GuardPolicy
    from dpip.simple.server.asgi import Receive, Scope, Send

MAX_REQUEST = 2**20
MAX_QUERIES = 1000
"""As at OSV's own service."""


class _Query(msgspec.Struct):
    package: OsvPackage = OsvPackage()
    version: str | None = None


class _Batch(msgspec.Struct):
    queries: list[_Query]


class AuditApplication:
    """Serves `v1/query`, `v1/querybatch`, `v1/vulns/ID` and `PyPI/all.zip`."""

    def __init__(self, policy: GuardPolicy) -> None:
        self._policy = policy
        self._advisories = policy.advisories
        self._working = asyncio.Semaphore(2)
        self._exported = ("", b"")
        self._router = Router(
            {
                "POST /osv/v1/query": self._query,
                "POST /osv/v1/querybatch": self._query_batch,
                "GET /osv/v1/vulns/{record_id}": self._record,
                f"GET /osv/{ECOSYSTEM}/all.zip": self._send_all,
            }
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        await self._policy.wait_for_feeds()
        if not self._advisories.is_complete:
            # An empty answer would mean "no vulnerabilities".
            await send_error(send, NoOsvData("this node has no complete OSV data"), status=503)
            return
        await self._router(scope, receive, send)

    async def _query(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._answer(send, self._records_for, await read_body(scope, receive, MAX_REQUEST))

    async def _query_batch(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._answer(send, self._ids_for, await read_body(scope, receive, MAX_REQUEST))

    async def _record(self, _scope: Scope, _receive: Receive, send: Send, record_id: str) -> None:
        async with self._working:
            record = await asyncio.to_thread(self._advisories.record, record_id)
        if record is None:
            raise FileNotFound("there is no record with this ID")
        await _send(send, record, b"application/json")

    async def _answer(self, send: Send, find: Callable[[bytes], Any], asked: bytes) -> None:
        try:
            async with self._working:
                body = msgspec.json.encode(await asyncio.to_thread(find, asked))
        except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
            raise BadRequest(f"invalid query: {error}") from None
        await _send(send, body, b"application/json")

    def _records_for(self, asked: bytes) -> dict[str, Any]:
        found = self._find(msgspec.json.decode(asked, type=_Query))
        return _vulns([msgspec.Raw(body) for _, body in found])

    def _ids_for(self, asked: bytes) -> dict[str, Any]:
        queries = msgspec.json.decode(asked, type=_Batch).queries
        if len(queries) > MAX_QUERIES:
            raise BadRequest(f"a batch can have at most {MAX_QUERIES} queries")
        results = [
            _vulns([{"id": each.id, "modified": each.modified} for each, _ in self._find(query)])
            for query in queries
        ]
        return {"results": results}

    def _find(self, query: _Query) -> list[tuple[Advisory, bytes]]:
        name, ecosystem, version = query.package.name, query.package.ecosystem, query.version
        if purl := query.package.purl:
            kind, _, rest = purl.partition("#")[0].partition("?")[0].partition("/")
            name, _, in_purl = map(unquote, rest.partition("@"))
            if not kind.startswith("pkg:") or (version and in_purl):
                raise BadRequest("invalid purl, or two versions")
            ecosystem, version = kind.removeprefix("pkg:"), version or in_purl
        if not name or ecosystem.lower() not in {ECOSYSTEM.lower(), ""}:
            # An empty answer would mean "no vulnerabilities".
            raise BadRequest(f"this node answers only queries that name a package of {ECOSYSTEM}")
        name = normalize(name)
        found = self._advisories.about(name)
        return [pair for pair in found if not version or pair[0].affects(name, version)]

    async def _send_all(self, scope: Scope, _receive: Receive, send: Send) -> None:
        etag = f'"{blake2b(repr(self._advisories.version).encode(), digest_size=12).hexdigest()}"'
        if header(scope, b"if-none-match") == etag:
            await send_whole(send, 304, [(b"etag", etag.encode())])
            return
        async with self._working:
            if self._exported[0] != etag:
                file = io.BytesIO()
                await asyncio.to_thread(export, self._advisories, file)
                self._exported = etag, file.getvalue()
        await _send(send, self._exported[1], b"application/zip", (b"etag", etag.encode()))


def _vulns(found: list[Any]) -> dict[str, Any]:
    return {"vulns": found} if found else {}


async def _send(send: Send, body: bytes, kind: bytes, *more: tuple[bytes, bytes]) -> None:
    headers = [(b"content-type", kind), (b"content-length", b"%d" % len(body)), *more]
    await send_whole(send, 200, [*headers, (b"cache-control", b"no-cache")], body)
