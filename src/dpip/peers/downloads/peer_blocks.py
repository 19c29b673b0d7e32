"""Blocks of peers: a read-only block store, and the compressed transfer of blocks."""

from __future__ import annotations

import asyncio
import http.client
import threading
import time
from typing import TYPE_CHECKING, NoReturn

import zstandard

from dpip.ipfs.cid import CID, verify
from dpip.ipfs.connections import ConnectionPool, HttpRequest
from dpip.ipfs.errors import InvalidArgument, NotFound, Unavailable
from dpip.ipfs.gateway.client import GatewayBlockstore, GatewayClient
from dpip.peers.downloads.peer_downloads import unsigned
from dpip.simple.server.asgi import header

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
    from typing import Any

    from dpip.ipfs.blockstore import Block
    from dpip.ipfs.connections import Dial
    from dpip.peers.downloads.peer_downloads import Sign
    from dpip.simple.server.asgi import Receive, Scope, Send


MAX_PEERS = 5
TIMEOUT = 5.0
REFRESH_INTERVAL = 2.0
"""Seconds between two updates of the list of peers."""


class PeerBlockstore:
    """Read-only blockstore over reachable peers; blocks are verified by their hash.

    `urls` returns the base URLs of peers, preferred ones first. `dial` connects to them (default:
    by host name).
    """

    def __init__(self, urls: Callable[[], Sequence[str]], dial: Dial | None = None) -> None:
        self._urls = urls
        self._dial = dial
        self._lock = threading.Lock()
        self._refreshed = float("-inf")
        self._asked: tuple[str, ...] = ()
        self._gateways: GatewayBlockstore | None = None

    def close(self) -> None:
        """Cancel running requests."""
        with self._lock:
            if self._gateways is not None:
                self._gateways.close()
                self._gateways = None
            self._asked = ()

    def get(self, cid: CID) -> bytes:
        """Return a block from the first peer that has it. Raises NotFound."""
        return self._gateways_now(cid).get(cid)

    def has(self, cid: CID) -> bool:
        """Return whether a peer reports that it has a block."""
        try:
            return self._gateways_now(cid).has(cid)
        except NotFound:
            return False

    def size(self, cid: CID) -> int:
        """Return the size of a block, as reported by a peer."""
        return self._gateways_now(cid).size(cid)

    def records(self, name: str) -> list[bytes]:
        """Return the peers' IPNS records for a name, unverified."""
        try:
            return self._gateways_now(name).records(name)
        except NotFound:
            return []

    def put(self, blocks: Iterable[Block]) -> NoReturn:  # noqa: ARG002 - the protocol's name
        """Raise InvalidArgument: peers are read-only."""
        raise InvalidArgument("peers are read-only")

    def delete(self, cids: Iterable[CID]) -> NoReturn:  # noqa: ARG002 - the protocol's name
        """Raise InvalidArgument: peers are read-only."""
        raise InvalidArgument("peers are read-only")

    def multihashes(self) -> Iterator[bytes]:
        """Raise InvalidArgument: peers do not list their blocks."""
        raise InvalidArgument("peers do not list their blocks")

    def _gateways_now(self, wanted: CID | str) -> GatewayBlockstore:
        with self._lock:
            if self._gateways is None or time.monotonic() - self._refreshed > REFRESH_INTERVAL:
                self._refreshed = time.monotonic()
                self._connect(tuple(self._urls()[:MAX_PEERS]))
            if self._gateways is None:
                raise NotFound(f"{wanted} is not stored, and there are no peers")
            return self._gateways

    def _connect(self, urls: tuple[str, ...]) -> None:
        if set(urls) == set(self._asked):
            return
        # Running requests to the old peers are finished, and then their threads end.
        self._asked = urls
        gateways = [GatewayClient(url, timeout=TIMEOUT, dial=self._dial) for url in urls]
        self._gateways = GatewayBlockstore(gateways) if gateways else None


# Nodes transfer blocks compressed with zstd, as an HTTP content coding (RFC 8878). The blocks of
# archives contain their decompressed members, so without compression they would be larger than the
# archive.


CODING = "zstd"
RAW = "application/vnd.ipld.raw"
LEVEL = 6
MAX_BLOCK = 4 * 2**20


class CompressedBlocks:
    """ASGI wrapper of a gateway that compresses blocks if the client accepts it."""

    def __init__(self, gateway: Callable[[Scope, Receive, Send], Awaitable[None]]) -> None:
        self._gateway = gateway

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request."""
        is_compressed = CODING in (header(scope, b"accept-encoding") or "")
        if not is_compressed or header(scope, b"accept") != RAW or scope["method"] != "GET":
            await self._gateway(scope, receive, send)
            return
        head: dict[str, Any] = {}
        parts: list[bytes] = []

        async def collect(message: Any) -> None:
            if message["type"] == "http.response.start":
                head.update(message)
            else:
                parts.append(message.get("body", b""))

        await self._gateway(scope, receive, collect)
        await _send(send, head, b"".join(parts))


async def _send(send: Send, head: dict[str, Any], body: bytes) -> None:
    packed = await asyncio.to_thread(zstandard.compress, body, LEVEL)
    headers = list(head["headers"])
    if head["status"] == 200 and len(packed) < len(body):
        body = packed
        headers = [pair for pair in headers if pair[0].lower() != b"content-length"]
        headers += [
            (b"content-encoding", CODING.encode()),
            (b"content-length", b"%d" % len(body)),
            (b"vary", b"accept-encoding"),
        ]
    await send({**head, "headers": headers})
    await send({"type": "http.response.body", "body": body})


class BlockClient:
    """Gets blocks from another node. Thread-safe; `received` counts the bytes of response bodies.

    `sign` returns the additional headers of a request for a path; `dial` connects.
    """

    def __init__(
        self, url: str, *, timeout: float, dial: Dial | None = None, sign: Sign = unsigned
    ) -> None:
        self._connections = ConnectionPool(url, timeout=timeout, dial=dial)
        self._sign = sign
        self.received = 0

    def close(self) -> None:
        """Close idle connections."""
        self._connections.close()

    def get(self, cid: CID) -> bytes:
        """Return a verified block. Raises NotFound, Unavailable, HashMismatch."""
        headers = {"Accept": RAW, "Accept-Encoding": CODING, "User-Agent": "dpip"}
        signed = {**headers, **self._sign(f"/ipfs/{cid}")}
        request = HttpRequest("GET", f"/ipfs/{cid}?format=raw", signed)
        try:
            with self._connections.exchange(request) as response:
                data = response.read(MAX_BLOCK + 1)
                status, coding = response.status, response.headers.get("Content-Encoding")
                if len(data) > MAX_BLOCK:
                    raise Unavailable(f"{cid}: response larger than {MAX_BLOCK} bytes")
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise Unavailable(f"{cid}: {error}") from None
        if status != 200:
            raise NotFound(f"{cid}: HTTP status {status}")
        self.received += len(data)
        return verify(cid, _decoded(data) if coding == CODING else data)


def _decoded(data: bytes) -> bytes:
    try:
        with zstandard.ZstdDecompressor().stream_reader(data) as reader:
            found: bytes = reader.read(MAX_BLOCK + 1)
    except zstandard.ZstdError as error:
        raise Unavailable(f"invalid zstd data: {error}") from None
    if len(found) > MAX_BLOCK:
        raise InvalidArgument(f"block larger than {MAX_BLOCK} bytes after decompression")
    return found
