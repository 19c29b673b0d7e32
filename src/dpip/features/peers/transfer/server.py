"""Answers to peers: greetings, and pieces of content by hash.

    GET  /peer/v1/hello           the node's ID; in a cluster also the nodes that it knows
    HEAD /peer/v1/file/PREFIX     `dpip-holding: STAGE BYTES [RECIPE]` of a file
    GET  /peer/v1/file/PREFIX     the same, with a piece from `dpip-offset` on
    GET  /peer/v1/blocks/PREFIX   the blocks in `dpip-blocks`, if they belong to that file's recipe
    GET  /peer/v1/metadata/PREFIX the metadata file of that wheel
    GET  /peer/v1/stored/PREFIX   the prefixes of the stored files of that file's project
    GET  /peer/v1/name/PREFIX     the name of a stored file on upstream, or on the `dpip-index`

Nodes of the KOI network call the node's own URL, and say so with `dpip-url`. All others call an IP
address, usually on the peer port, and must come from an allowed network.

Everything else, and everything that a caller may not have, is an empty 404. No request makes the
node ask upstream.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, BinaryIO

import msgspec
from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import client_address, header, resources
from dpip.base.handlers.responses import StreamedResponse
from dpip.features.peers.client import HELLO, MAX_METADATA, ROOT, Hello
from dpip.features.peers.peer import PeerLocation
from dpip.features.peers.protocol import PREFIX_LENGTH, ContentKind, Stage, proof
from dpip.features.peers.table import MAX_PEERS
from dpip.simple.server import file_chunks

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from starlette.requests import Request

    from dpip.features.peers.access import KnowsKey, PeerAccess
    from dpip.features.peers.client import ContentKey
    from dpip.features.peers.network import PeerNetwork
    from dpip.features.peers.transfer.deltas import Recipes

MIN_PIECE = 2**20
MAX_PIECE = 2**23
DELAYS = (0.01, 0.02, 0.04, 0.08, 0.1, 0.1, 0.15)
"""Seconds between checks while a request waits for a piece."""


@dataclass(slots=True)
class SharedContent:
    """A growing file, which callers can read from `path` if `is_shared` agrees."""

    id: ContentKey
    path: Path
    is_shared: Callable[[], Awaitable[bool]]
    stage: Stage = Stage.FOLLOWING
    askers: set[str] = field(default_factory=set)
    """IDs of the nodes that asked for it during this node's last search for a source."""

    def available(self) -> int:
        """Return the bytes that peers can have: the last one only after the hash is verified."""
        try:
            size = self.path.stat().st_size
        except OSError:
            return 0
        return max(0, size - 1)


class PeerServer:
    """Answers peers: `answer` on the node's main port, and `on_peer_port` on the peer port.

    `contents` is by path.
    """

    def __init__(
        self,
        network: PeerNetwork,
        contents: dict[str, SharedContent],
        access: PeerAccess,
        recipes: Recipes,
    ) -> None:
        self._network = network
        self._local = network.local
        self._contents = contents
        self._access = access
        self._recipes = recipes
        # With all threads busy, the node would take its own delay for an outage.
        self._listing, self._packing = asyncio.Lock(), asyncio.Semaphore(2)

    async def answer(self, request: Request) -> Response:
        """Answer one request."""
        by_url = header(request, b"dpip-url") is not None
        return await self._answer(
            request, self._local.url() if by_url else self._own_address(request)
        )

    async def on_peer_port(self, request: Request) -> Response:
        """Answer one request of a node that calls by address."""
        by_url = header(request, b"dpip-url") is not None
        return await self._answer(request, "" if by_url else self._own_address(request))

    def _own_address(self, request: Request) -> str:
        """Return the address that was called; empty unless the caller may be a peer."""
        host = (header(request, b"host") or "").rstrip("0123456789").rstrip(":").strip("[]")
        address, secret = str(request["server"][0]), self._local.secret
        # A call by address rules out DNS rebinding. It also has a header that a browser does not
        # send to another site without asking first.
        is_admitted = (
            (":" in host or host.replace(".", "").isdigit())
            and header(request, b"dpip-id") is not None
            and self._network.addresses.is_allowed(client_address(request))
            and (not secret or _has(request, b"dpip-member", proof(secret, "request", address)))
        )
        return address if is_admitted else ""

    async def _answer(self, request: Request, audience: str) -> Response:
        if not audience or request.method not in {"GET", "HEAD"}:
            return _found_or_empty(b"")
        nonce = self._local.nonce(audience)
        response = await self._content(request, audience, nonce)
        response.headers["dpip-nonce"] = nonce
        return response

    async def _content(self, request: Request, audience: str, nonce: str) -> Response:
        def knows(key: str) -> bool:
            return _has(request, b"dpip-proof", proof(key, audience, nonce))

        kind, _, prefix = request["path"].removeprefix(ROOT).partition("/")
        body = b""
        if request["path"] == HELLO:
            body = self._hello(request, audience)
        elif len(prefix) != PREFIX_LENGTH:
            pass
        elif kind == ContentKind.STORED:
            async with self._listing:
                keys = await self._access.siblings(prefix, knows)
            body = " ".join(key[:PREFIX_LENGTH] for key in keys).encode()
        elif kind == ContentKind.NAME:
            if stored := await self._access.find(prefix, knows):
                index_url = header(request, b"dpip-index") or ""
                body = (await self._access.name_on(index_url, stored[0])).encode()
        elif kind == ContentKind.METADATA:
            body = await self._access.metadata(prefix, knows)
            if len(body) > MAX_METADATA:
                # A peer would refuse it, and a client that never reads would keep it in memory.
                body = b""
        elif kind == ContentKind.BLOCKS:
            body = await self._blocks(prefix, knows, header(request, b"dpip-blocks") or "")
        elif kind == ContentKind.FILE:
            piece = await self._arriving(request, knows) or await self._stored(request, knows)
            return piece or _found_or_empty(b"")
        return _found_or_empty(body)

    def _hello(self, request: Request, audience: str) -> bytes:
        local, table = self._local, self._network.table
        caller_id, url = header(request, b"dpip-id") or "", header(request, b"dpip-url")
        hello = Hello(local.id, local.port)
        if url is None:
            address, port = request["client"][0], _number(request, b"dpip-port")
            url = PeerLocation.at(address, port).url
            table.add_address(address, port)
            hello.proof = local.secret and proof(local.secret, "answer", audience, caller_id)
            # Candidates too: otherwise two nodes that start together would miss each other.
            known = table.known.values() if self._network.addresses.is_cluster else ()
            listed = (one.location for one in known if one.id or not one.failures)
            hello.members = [(one.host, one.port) for one in listed if not one.rid]
        table.greeted_by(url, caller_id)
        return msgspec.json.encode(hello)

    async def _blocks(self, prefix: str, knows: KnowsKey, cids: str) -> bytes:
        stored = await self._access.find(prefix, knows)
        if stored is None or (recipe := await self._access.recipe(stored[0])) is None:
            return b""
        async with self._packing:
            return await asyncio.to_thread(self._recipes.pack, recipe, cids.split())

    async def _arriving(self, request: Request, knows: KnowsKey) -> Response | None:
        content = self._contents.get(request["path"])
        if content is None or not (knows(content.id.key) and await content.is_shared()):
            return None
        if request.method == "GET":
            await self._wait_for_piece(content, _number(request, b"dpip-offset"))
        elif len(content.askers) < MAX_PEERS:
            content.askers.add((header(request, b"dpip-id") or "")[:PREFIX_LENGTH])
        if request["path"] not in self._contents:
            return None
        try:
            file = resources(request).enter_context(content.path.open("rb"))
        except OSError:
            return Response(headers=_headers(content.stage, 0, 0))
        return _piece(request, file, (content.stage, content.available()), is_local=True)

    async def _wait_for_piece(self, content: SharedContent, offset: int) -> None:
        for delay in DELAYS:
            has_ended = content.id.path not in self._contents
            has_piece = content.available() >= offset + MIN_PIECE
            if has_ended or has_piece:
                return
            await asyncio.sleep(delay)

    async def _stored(self, request: Request, knows: KnowsKey) -> Response | None:
        prefix = request["path"][-PREFIX_LENGTH:]
        if (stored := await self._access.find(prefix, knows)) is None:
            return None
        sha256, size = stored
        if request.method == "HEAD":
            recipe = await self._access.recipe(sha256)
            return Response(headers=_headers(Stage.COMPLETE, size, 0, str(recipe or "")))
        file = None
        with contextlib.suppress(DpipError, OSError):
            archive = await self._access.open(sha256)
            file = resources(request).enter_context(archive.open()) if archive else None
        if file is None or archive is None:
            return None
        is_local = archive.path is not None
        return _piece(request, file, (Stage.COMPLETE, archive.size), is_local=is_local)


def _has(request: Request, name: bytes, expected: str) -> bool:
    return hmac.compare_digest((header(request, name) or "").encode(), expected.encode())


def _found_or_empty(body: bytes) -> Response:
    return Response(body, 200 if body else 404, {"cache-control": "no-store"})


def _piece(
    request: Request, file: BinaryIO, holding: tuple[Stage, int], *, is_local: bool
) -> Response:
    offset = _number(request, b"dpip-offset")
    count = min(holding[1] - offset, MAX_PIECE) if request.method == "GET" else 0
    if count <= 0:
        return Response(headers=_headers(*holding, 0))
    chunks = file_chunks(file, offset, count, is_local=is_local)
    return StreamedResponse(chunks, 200, _headers(*holding, count))


def _headers(stage: Stage, available: int, length: int, recipe: str = "") -> dict[str, str]:
    return {
        "dpip-holding": f"{stage} {available} {recipe}".strip(),
        "content-length": str(length),
        "cache-control": "no-store",
    }


def _number(request: Request, name: bytes) -> int:
    text = (header(request, name) or "")[:18]
    return int(text) if text.isascii() and text.isdigit() else 0
