"""Delegated routing server (HTTP Routing V1): providers and IPNS records.

https://specs.ipfs.tech/routing/http-routing-v1/. A node only knows itself: it is the provider of
the blocks in its store. Empty results have status 200, which Kubo expects. The optional filters
are left to the client, and there is no lookup of peers.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import time
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from starlette.requests import ClientDisconnect
from starlette.responses import PlainTextResponse, Response

from .. import ipns
from ..cid import CID, inline
from ..errors import InvalidCid, InvalidRecord, NotFound
from ..ipns.keys import parse_name
from .formats import IPNS_RECORD
from .workers import GatewayWorkers

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request

    from ..blockstore import Blockstore
    from ..ipns.record_stores import DiskRecords

NDJSON = "application/x-ndjson"
PROTOCOL = "transport-ipfs-gateway-http"
_CORS = {
    "access-control-allow-origin": "*",
    "access-control-allow-methods": "GET, PUT, OPTIONS",
    "access-control-allow-headers": "Accept, Content-Type",
    "vary": "Accept",
}


@dataclass(frozen=True, slots=True)
class RoutingPeer:
    """The address of a node: its peer ID, and multiaddrs such as "/dns4/host/tcp/443/tls/http".

    Kubo ignores all `addresses` if it cannot parse one.
    """

    id: str
    addresses: tuple[str, ...]


def _problem(status: int, message: str) -> Response:
    return PlainTextResponse(message + "\n", status)


@dataclass(frozen=True, slots=True)
class DelegatedRouter:
    """Answers requests below `/routing/v1/`.

    Args:
        store: The blocks for which this node names itself as a provider.
        peer: Returns the address of this node, or None if it is not known.
        keep: Stores an IPNS record that a client sends, like `DiskRecords.put`.
        clock: Returns nanoseconds since 1970.
    """

    store: Blockstore
    records: DiskRecords
    peer: Callable[[], RoutingPeer | None]
    keep: Callable[[CID, bytes, int], object]
    clock: Callable[[], int] = time.time_ns
    workers: GatewayWorkers = field(default_factory=GatewayWorkers)

    async def answer(self, request: Request) -> Response:
        """Answer one request."""
        response = await self._reply(request)
        response.headers.update(_CORS)
        return response

    async def _reply(self, request: Request) -> Response:
        method, path = request.method, request["path"].rstrip("/")
        if method == "OPTIONS":
            return Response(headers={"content-type": "text/plain"})
        kind, _, subject = path.removeprefix("/routing/v1/").partition("/")
        if not path.startswith("/routing/v1/") or kind not in {"providers", "peers", "ipns"}:
            return _problem(400, f"unknown path: {path[:200]!r}")
        if kind == "peers" or not subject or method not in {"GET", "HEAD", "PUT"}:
            return _problem(501, f"{method} {path[:200]!r} is not implemented")
        try:
            if kind == "ipns":
                return await self._ipns(request, parse_name(subject))
            if method == "PUT":
                return _problem(501, "this node does not store provider records")
            cid = CID.parse(subject)
            return await self.workers.run(request, partial(self._providers, request, cid))
        except InvalidCid as error:
            return _problem(400 if kind == "ipns" else 422, str(error))

    def _providers(self, request: Request, cid: CID) -> Response:
        """Return this node if it has a block, otherwise an empty list."""
        providers: list[dict[str, Any]] = []
        if (peer := self.peer()) and (inline(cid) is not None or self.store.has(cid)):
            providers = [
                {"Schema": "peer", "ID": peer.id, "Addrs": peer.addresses, "Protocols": [PROTOCOL]}
            ]
        age = 300 if providers else 15
        headers = {"cache-control": f"public, max-age={age}"}
        if NDJSON in _header(request, "accept"):
            lines = "".join(json.dumps(record) + "\n" for record in providers)
            return Response(lines, 200, headers, NDJSON)
        return Response(json.dumps({"Providers": providers}), 200, headers, "application/json")

    async def _ipns(self, request: Request, name: CID) -> Response:
        if request.method != "PUT":
            return await self.workers.run(request, partial(self._get_record, request, name))
        if _header(request, "content-type").partition(";")[0].strip() != IPNS_RECORD:
            return _problem(406, f"unsupported Content-Type, use {IPNS_RECORD}")
        body = await _body(request, ipns.MAX_RECORD)
        try:
            await self.workers.run(request, partial(self.keep, name, body, self.clock()))
        except InvalidRecord as error:
            return _problem(400, str(error))
        return Response(headers={"content-type": "text/plain"})

    def _get_record(self, request: Request, name: CID) -> Response:
        accept = _header(request, "accept")
        if accept and IPNS_RECORD not in accept and "*/*" not in accept:
            return _problem(406, f"unsupported Accept header, use {IPNS_RECORD}")
        now = self.clock()
        try:
            record = ipns.verify(self.records.get(name).raw, name, now)
        except (NotFound, InvalidRecord) as error:
            problem = _problem(404, str(error))
            problem.headers["cache-control"] = "public, max-age=60"
            return problem
        age = min(record.ttl or 60 * ipns.SECOND, record.expires - now) // ipns.SECOND
        headers = {
            "cache-control": f"public, max-age={age}",
            "etag": f'"{hashlib.blake2b(record.raw, digest_size=8).hexdigest()}"',
        }
        return Response(record.raw, 200, headers, IPNS_RECORD)


def _header(request: Request, name: str) -> str:
    return ", ".join(request.headers.getlist(name))


async def _body(request: Request, limit: int) -> bytes:
    """Read a request's body, but at most one byte more than `limit`."""
    body = b""
    # What is cut off is no valid record, and is refused as such.
    with contextlib.suppress(ClientDisconnect):
        async for piece in request.stream():
            body += piece
            if len(body) > limit:
                break
    return body[: limit + 1]
