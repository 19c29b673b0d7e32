"""Delegated routing server (HTTP Routing V1): providers, peers and IPNS records.

https://specs.ipfs.tech/routing/http-routing-v1/. A node only knows itself: it is the provider of
the blocks in its store. Empty results have status 200, which Kubo expects.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs

from starlette.requests import ClientDisconnect
from starlette.responses import PlainTextResponse, Response

from .. import ipns
from ..cid import CID, inline
from ..errors import InvalidCid, InvalidRecord, NotFound
from ..ipns.keys import parse_name

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from starlette.requests import Request

    from ..blockstore import Blockstore
    from ..ipns.record_stores import RecordStore

RECORD = "application/vnd.ipfs.ipns-record"
NDJSON = "application/x-ndjson"
GATEWAY_PROTOCOL = "transport-ipfs-gateway-http"
_CORS = {
    "access-control-allow-origin": "*",
    "access-control-allow-methods": "GET, PUT, OPTIONS",
    "access-control-allow-headers": "Accept, Content-Type",
    "vary": "Accept",
}


@dataclass(frozen=True, slots=True)
class RoutingPeer:
    """Address of a node: peer ID and multiaddrs, such as `/dns4/host/tcp/443/tls/http`.

    Kubo ignores all addresses if it cannot parse one of them.
    """

    id: str
    addresses: tuple[str, ...] = ()
    protocols: tuple[str, ...] = (GATEWAY_PROTOCOL,)

    def record(self, addresses: Sequence[str]) -> dict[str, Any]:
        """Return the peer as a record of schema `peer`, with these addresses."""
        return {
            "Schema": "peer",
            "ID": self.id,
            "Addrs": list(addresses),
            "Protocols": list(self.protocols),
        }


def _problem(status: int, message: str) -> Response:
    return PlainTextResponse(message + "\n", status)


class DelegatedRouter:
    """Answers requests below `/routing/v1/`.

    `peer` is the address of this node and may be set later. `keep` stores IPNS records that clients
    send; the default is `RecordStore.put`. `clock` returns nanoseconds since 1970.
    """

    def __init__(
        self,
        store: Blockstore,
        records: RecordStore,
        *,
        peer: RoutingPeer | None = None,
        clock: Callable[[], int] = time.time_ns,
        keep: Callable[[CID, bytes, int], object] | None = None,
    ) -> None:
        self._store = store
        self._records = records
        self._keep = keep or records.put
        self.peer = peer
        self._clock = clock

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
        if not subject or method not in {"GET", "HEAD", "PUT"}:
            return _problem(501, f"{method} {path[:200]!r} is not implemented")
        try:
            if kind == "ipns":
                return await self._ipns(request, parse_name(subject))
            if method == "PUT":
                return _problem(501, "this node does not store provider records")
            return await asyncio.to_thread(self._peers, request, kind, subject)
        except InvalidCid as error:
            return _problem(400 if kind == "ipns" else 422, str(error))

    def _peers(self, request: Request, kind: str, subject: str) -> Response:
        """Return this node if it matches the request and the filters, otherwise an empty list."""
        found: list[dict[str, Any]] = []
        if self.peer is not None and self._matches(kind, subject, self.peer):
            found = _filtered(self.peer, _query(request))
        age = 300 if found else 15
        headers = {"cache-control": f"public, max-age={age}"}
        if NDJSON in _header(request, "accept"):
            lines = "".join(json.dumps(record) + "\n" for record in found)
            return Response(lines, 200, headers, NDJSON)
        name = "Providers" if kind == "providers" else "Peers"
        return Response(json.dumps({name: found}), 200, headers, "application/json")

    def _matches(self, kind: str, subject: str, peer: RoutingPeer) -> bool:
        if kind == "peers":
            return parse_name(subject).multihash == parse_name(peer.id).multihash
        cid = CID.parse(subject)
        return inline(cid) is not None or self._store.has(cid)

    async def _ipns(self, request: Request, name: CID) -> Response:
        if request.method != "PUT":
            return await asyncio.to_thread(self._get_record, request, name)
        if _header(request, "content-type").partition(";")[0].strip() != RECORD:
            return _problem(406, f"unsupported Content-Type, use {RECORD}")
        body = await _body(request, ipns.MAX_RECORD)
        try:
            await asyncio.to_thread(self._keep, name, body, self._clock())
        except InvalidRecord as error:
            return _problem(400, str(error))
        return Response(headers={"content-type": "text/plain"})

    def _get_record(self, request: Request, name: CID) -> Response:
        accept = _header(request, "accept")
        if accept and RECORD not in accept and "*/*" not in accept:
            return _problem(406, f"unsupported Accept header, use {RECORD}")
        now = self._clock()
        try:
            record = ipns.verify(self._records.get(name).raw, name, now)
        except (NotFound, InvalidRecord) as error:
            problem = _problem(404, str(error))
            problem.headers["cache-control"] = "public, max-age=60"
            return problem
        age = min(record.ttl or 60 * ipns.SECOND, record.expires - now) // ipns.SECOND
        headers = {
            "cache-control": f"public, max-age={age}",
            "etag": f'"{hashlib.blake2b(record.raw, digest_size=8).hexdigest()}"',
        }
        return Response(record.raw, 200, headers, RECORD)


def _filtered(peer: RoutingPeer, query: dict[str, list[str]]) -> list[dict[str, Any]]:
    """Apply `filter-protocols` and `filter-addrs` (IPIP-484); `!name` excludes."""
    protocols = _options(query, "filter-protocols")
    known = {protocol.lower() for protocol in peer.protocols}
    if protocols and not (known & protocols or ("unknown" in protocols and not known)):
        return []
    filters = _options(query, "filter-addrs")
    wanted = {name for name in filters if not name.startswith("!")}
    unwanted = {name[1:] for name in filters if name.startswith("!")}
    addresses = [
        address
        for address in peer.addresses
        if not set(address.split("/")) & unwanted
        and (not wanted - {"unknown"} or set(address.split("/")) & wanted)
    ]
    if not addresses and filters and not (not peer.addresses and "unknown" in wanted):
        return []
    return [peer.record(addresses)]


def _options(query: dict[str, list[str]], name: str) -> set[str]:
    return {part.strip().lower() for part in query.get(name, [""])[0].split(",")} - {""}


def _query(request: Request) -> dict[str, list[str]]:
    return parse_qs(request["query_string"].decode("latin-1"))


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
