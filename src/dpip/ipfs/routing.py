"""Delegated routing server (HTTP Routing V1): providers, peers and IPNS records.

https://specs.ipfs.tech/routing/http-routing-v1/. A node only knows itself: it is the provider of
the blocks in its store. Empty results have status 200, which Kubo expects.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs

from .cid import CID, inline
from .errors import InvalidCid, InvalidRecord, NotFound
from .names import ipns
from .names.keys import parse_name

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, MutableMapping, Sequence

    from .blockstore import Blockstore
    from .names.records import RecordStore

    Message = MutableMapping[str, Any]
    Receive = Callable[[], Awaitable[Message]]
    Send = Callable[[Message], Awaitable[None]]

RECORD = "application/vnd.ipfs.ipns-record"
NDJSON = "application/x-ndjson"
GATEWAY_PROTOCOL = "transport-ipfs-gateway-http"
_CORS = [
    (b"access-control-allow-origin", b"*"),
    (b"access-control-allow-methods", b"GET, PUT, OPTIONS"),
    (b"access-control-allow-headers", b"Accept, Content-Type"),
    (b"vary", b"Accept"),
]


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


@dataclass(frozen=True, slots=True)
class _Reply:
    status: int
    content_type: str
    body: bytes
    headers: tuple[tuple[bytes, bytes], ...] = ()


def _problem(status: int, message: str) -> _Reply:
    return _Reply(status, "text/plain; charset=utf-8", message.encode() + b"\n")


class DelegatedRouter:
    """ASGI application for `/routing/v1/`.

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

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Handle one HTTP request."""
        if scope["type"] != "http":
            return
        reply = await self._reply(scope, receive)
        headers = [
            (b"content-type", reply.content_type.encode()),
            (b"content-length", b"%d" % len(reply.body)),
            *reply.headers,
            *_CORS,
        ]
        await send({"type": "http.response.start", "status": reply.status, "headers": headers})
        await send({"type": "http.response.body", "body": reply.body})

    async def _reply(self, scope: Message, receive: Receive) -> _Reply:
        method, path = scope["method"], scope["path"].rstrip("/")
        if method == "OPTIONS":
            return _Reply(200, "text/plain", b"")
        kind, _, subject = path.removeprefix("/routing/v1/").partition("/")
        if not path.startswith("/routing/v1/") or kind not in {"providers", "peers", "ipns"}:
            return _problem(400, f"unknown path: {path[:200]!r}")
        if not subject or method not in {"GET", "HEAD", "PUT"}:
            return _problem(501, f"{method} {path[:200]!r} is not implemented")
        try:
            if kind == "ipns":
                return await self._ipns(scope, receive, parse_name(subject))
            if method == "PUT":
                return _problem(501, "this node does not store provider records")
            return await asyncio.to_thread(self._peers, scope, kind, subject)
        except InvalidCid as error:
            return _problem(400 if kind == "ipns" else 422, str(error))

    def _peers(self, scope: Message, kind: str, subject: str) -> _Reply:
        """Return this node if it matches the request and the filters, otherwise an empty list."""
        found: list[dict[str, Any]] = []
        if self.peer is not None and self._matches(kind, subject, self.peer):
            found = _filtered(self.peer, _query(scope))
        age = 300 if found else 15
        headers = ((b"cache-control", b"public, max-age=%d" % age),)
        if NDJSON in _header(scope, b"accept"):
            lines = "".join(json.dumps(record) + "\n" for record in found)
            return _Reply(200, NDJSON, lines.encode(), headers)
        name = "Providers" if kind == "providers" else "Peers"
        return _Reply(200, "application/json", json.dumps({name: found}).encode(), headers)

    def _matches(self, kind: str, subject: str, peer: RoutingPeer) -> bool:
        if kind == "peers":
            return parse_name(subject).multihash == parse_name(peer.id).multihash
        cid = CID.parse(subject)
        return inline(cid) is not None or self._store.has(cid)

    async def _ipns(self, scope: Message, receive: Receive, name: CID) -> _Reply:
        if scope["method"] != "PUT":
            return await asyncio.to_thread(self._get_record, scope, name)
        if _header(scope, b"content-type").partition(";")[0].strip() != RECORD:
            return _problem(406, f"unsupported Content-Type, use {RECORD}")
        body = await _body(receive, ipns.MAX_RECORD)
        try:
            await asyncio.to_thread(self._keep, name, body, self._clock())
        except InvalidRecord as error:
            return _problem(400, str(error))
        return _Reply(200, "text/plain", b"")

    def _get_record(self, scope: Message, name: CID) -> _Reply:
        accept = _header(scope, b"accept")
        if accept and RECORD not in accept and "*/*" not in accept:
            return _problem(406, f"unsupported Accept header, use {RECORD}")
        now = self._clock()
        try:
            record = ipns.verify(self._records.get(name).raw, name, now)
        except (NotFound, InvalidRecord) as error:
            problem = _problem(404, str(error))
            minute = ((b"cache-control", b"public, max-age=60"),)
            return _Reply(problem.status, problem.content_type, problem.body, minute)
        age = min(record.ttl or 60 * ipns.SECOND, record.expires - now) // ipns.SECOND
        headers = (
            (b"cache-control", b"public, max-age=%d" % age),
            (b"etag", b'"%b"' % hashlib.blake2b(record.raw, digest_size=8).hexdigest().encode()),
        )
        return _Reply(200, RECORD, record.raw, headers)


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


def _query(scope: Message) -> dict[str, list[str]]:
    return parse_qs(scope["query_string"].decode("latin-1"))


def _header(scope: Message, name: bytes) -> str:
    values = [value.decode("latin-1") for key, value in scope["headers"] if key == name]
    return ", ".join(values)


async def _body(receive: Receive, limit: int) -> bytes:
    """Read a request's body, but at most one byte more than `limit`."""
    body = b""
    while len(body) <= limit:
        message = await receive()
        body += message.get("body", b"")
        if not message.get("more_body"):
            break
    return body[: limit + 1]
