"""Requests to peers; `transfer/server.py` answers them."""

from __future__ import annotations

import asyncio
import contextlib
import hmac
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any

import aiohttp
import msgspec

from dpip.features.peers.peer import PeerFailed
from dpip.features.peers.protocol import PREFIX_LENGTH, ContentKind, PeerHolding, Stage, proof
from koinode import KoiError
from koinode.network.transport import CheckedResolver

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from dpip.features.peers.peer import LocalNode, Peer
    from dpip.ipfs import CID
    from koinode.network.transport import Addresses

ROOT = "/peer/v1/"
HELLO = ROOT + "hello"
MAX_ANSWER = 2**17
"""Bytes of a greeting or of a list of stored files."""
MAX_BLOCKS_ANSWER = 2**23
MAX_METADATA = 2**20
"""Bytes of a metadata file. A larger one is read from its wheel."""
MAX_NAME = 255


class Hello(msgspec.Struct):
    """A node's random ID, its peer port or 0, and the addresses and ports of nodes that it knows.

    `proof` shows that it has `cluster_secret`.
    """

    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{16}$")]
    port: Annotated[int, msgspec.Meta(ge=0, le=65535)]
    members: list[tuple[str, int]] = []
    proof: str = ""


@dataclass(frozen=True, slots=True)
class ContentKey:
    """What a request is about."""

    kind: ContentKind
    key: str

    @property
    def path(self) -> str:
        """The path of requests, which has only the start of the key."""
        return f"{ROOT}{self.kind}/{self.key[:PREFIX_LENGTH]}"


class PeerClient:
    """HTTP client for peers, which have `timeout` seconds to respond. Raises PeerFailed.

    `addresses` checks what host names resolve to, because a peer chooses its own URL, which may
    lead into this node's private network. Redirects are not followed for the same reason.
    """

    def __init__(self, local: LocalNode, addresses: Addresses, *, timeout: float) -> None:
        self.local = local
        self.timeout = timeout
        self._addresses = addresses
        self._session: aiohttp.ClientSession | None = None
        self._is_closed = False

    async def aclose(self) -> None:
        """Close all connections."""
        self._is_closed = True
        if self._session is not None:
            await self._session.close()

    async def hello(self, peer: Peer) -> Hello | None:
        """Introduce this node to another one; return None if that one refuses, or is refused."""
        headers = {"dpip-port": str(self.local.port)}
        async with self._request("GET", peer, None, headers, 3 * self.timeout) as response:
            if response.status != 200:
                return None
            hello = msgspec.json.decode(await _body(response, MAX_ANSWER), type=Hello)
        if self.local.secret and not peer.location.rid:
            expected = proof(self.local.secret, "answer", peer.location.audience, self.local.id)
            return hello if hmac.compare_digest(hello.proof.encode(), expected.encode()) else None
        return hello

    async def stored(self, peer: Peer, key: str) -> list[str]:
        """Return the prefixes of the files that a peer has of the project of a file."""
        content = ContentKey(ContentKind.STORED, key)
        async with self._request("GET", peer, content, {}, self.timeout) as response:
            return (await _body(response, MAX_ANSWER)).decode().split()

    async def name(self, peer: Peer, sha256: str, index_url: str) -> str:
        """Return the name that a peer's file has on a public index, or with "" on upstream."""
        content, headers = ContentKey(ContentKind.NAME, sha256), {"dpip-index": index_url}
        async with self._request("GET", peer, content, headers, self.timeout) as response:
            return (await _body(response, MAX_NAME)).decode()

    async def metadata(self, peer: Peer, key: str) -> bytes:
        """Return what a peer says is the metadata file of a wheel; empty if it has none."""
        content = ContentKey(ContentKind.METADATA, key)
        async with self._request("GET", peer, content, {}, self.timeout) as response:
            return await _body(response, MAX_METADATA)

    async def blocks(self, peer: Peer, file: ContentKey, cids: Sequence[CID]) -> bytes:
        """Return blocks of a file's recipe as `deltas.py` packs them; empty if it has none."""
        content = ContentKey(ContentKind.BLOCKS, file.key)
        headers = {"dpip-blocks": " ".join(map(str, cids))}
        async with self._request("GET", peer, content, headers, 10 * self.timeout) as response:
            return await _body(response, MAX_BLOCKS_ANSWER)

    async def ask(self, peer: Peer, content: ContentKey) -> PeerHolding | None:
        """Return what a peer has of some content; None if it neither has nor wants it."""
        async with self._request("HEAD", peer, content, {}, self.timeout) as response:
            return _holding(peer, response)

    async def read(
        self,
        peer: Peer,
        content: ContentKey,
        offset: int,
        write: Callable[[PeerHolding, bytes], Awaitable[None]],
    ) -> PeerHolding | None:
        """Pass the next bytes from `offset` on to `write`, for at most `timeout` seconds."""
        headers = {"dpip-offset": str(offset)}
        async with self._request("GET", peer, content, headers, 3 * self.timeout) as response:
            holding = _holding(peer, response)
            if holding is not None:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self.timeout):
                        async for data in response.content.iter_any():
                            await write(holding, data)
            return holding

    @contextlib.asynccontextmanager
    async def _request(
        self,
        method: str,
        peer: Peer,
        content: ContentKey | None,
        headers: dict[str, str],
        seconds: float,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        url = peer.location.url
        if self._is_closed:
            raise PeerFailed(f"{url}: this node is stopping")
        try:
            async with asyncio.timeout(seconds):
                for is_last in (False, True):
                    nonce = peer.nonce
                    async with self._client().request(
                        method,
                        url + (content.path if content else HELLO),
                        headers=headers | self._credentials(peer, content),
                        allow_redirects=False,
                    ) as response:
                        peer.nonce = response.headers.get("dpip-nonce", nonce)[:PREFIX_LENGTH]
                        if is_last or response.status != 404 or peer.nonce == nonce:
                            yield response
                            return
        except (
            aiohttp.ClientError,
            msgspec.DecodeError,
            KoiError,
            OSError,
            EOFError,
            ValueError,
            RecursionError,
        ) as error:
            # The text may quote what the peer has sent.
            reason = ascii(str(error)[:200])[1:-1] or type(error).__name__
            raise PeerFailed(f"{url}: {reason}") from None

    def _credentials(self, peer: Peer, content: ContentKey | None) -> dict[str, str]:
        local, where = self.local, peer.location
        headers = {"dpip-id": local.id}
        if where.rid:
            headers["dpip-url"] = local.url()
        elif local.secret:
            headers["dpip-member"] = proof(local.secret, "request", where.audience)
        if content is not None:
            headers["dpip-proof"] = proof(content.key, where.audience, peer.nonce)
        return headers

    def _client(self) -> aiohttp.ClientSession:
        if self._session is None:
            resolver: Any = CheckedResolver(self._addresses)
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=4, resolver=resolver),
                timeout=aiohttp.ClientTimeout(),
                cookie_jar=aiohttp.DummyCookieJar(),
                skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent"),
                auto_decompress=False,
                read_bufsize=2**18,
            )
        return self._session


async def _body(response: aiohttp.ClientResponse, limit: int) -> bytes:
    """Return at most `limit` bytes of a successful response, and none of another."""
    size = response.content_length or 0 if response.status == 200 else 0
    return await response.content.readexactly(min(size, limit))


def _holding(peer: Peer, response: aiohttp.ClientResponse) -> PeerHolding | None:
    if response.status != 200:
        return None
    stage, available, *recipe = response.headers.get("dpip-holding", "").split()
    return PeerHolding(peer, Stage(stage), int(available[:18]), "".join(recipe))
