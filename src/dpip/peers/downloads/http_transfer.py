"""Download files and metadata from peers over HTTP."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from dpip.peers.downloads.peer_downloads import (
    REPLY_TIMEOUT,
    STALL_TIMEOUT,
    Offer,
    PeerFailed,
    unsigned,
)
from dpip.peers.downloads.serve_stored import RECIPE, SIDECAR
from dpip.simple.json_codec import decode_project
from dpip.simple.repository import UpstreamInvalid
from dpip.simple.server.negotiation import PageFormat
from dpip.simple.server.page_responses import ONLY_STORED, STALE_MARK
from koinode import KoiError
from koinode.network.transport import CheckedResolver

if TYPE_CHECKING:
    from collections.abc import Callable

    import aiohttp

    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.mirror.files.hedging import TransferMethod
    from dpip.peers.downloads.peer_downloads import Attempt, Sign
    from koinode.network.transport import Addresses

READ_SIZE = 2**18
MAX_METADATA = 16 * 2**20
MAX_PAGE = 16 * 2**20
_HEADERS = {"Cache-Control": ONLY_STORED, "Accept-Encoding": "identity", "User-Agent": "dpip"}


class HttpTransfer:
    """Client for the `/files/<sha256>/<filename>` of peers; connections are kept until `aclose`.

    `addresses` restricts the addresses that are called, because a peer chooses its own URL, which
    may lead into this node's private network. Redirects are not followed for the same reason.
    `sign` returns the function that signs requests to a peer for a file.
    """

    method: TransferMethod = "whole"

    def __init__(
        self,
        addresses: Addresses | None = None,
        sign: Callable[[str, FileRecord], Sign] = lambda _url, _record: unsigned,
    ) -> None:
        self._addresses = addresses
        self._sign = sign
        self._session: aiohttp.ClientSession | None = None

    def close(self) -> None:
        """Do nothing: there are no threads."""

    async def aclose(self) -> None:
        """Close all connections."""
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def ask(self, url: str, record: FileRecord) -> Offer | None:
        """Return the offer of a peer that has the file, else None. Raises PeerFailed."""
        import aiohttp

        sign = self._sign(url, record)
        try:
            # The caller waits for a shorter time if there are other sources.
            timeout = aiohttp.ClientTimeout(total=REPLY_TIMEOUT)
            request = self._client().head(
                _address(url, record), timeout=timeout, **_options(record, sign)
            )
            async with request as response:
                if response.status != 200:
                    return None
                return Offer(url, response.headers.get(RECIPE), sign)
        except (aiohttp.ClientError, KoiError, OSError, ValueError) as error:
            raise PeerFailed(f"{url}: {str(error) or type(error).__name__}") from None

    async def metadata(self, url: str, record: FileRecord) -> bytes | None:
        """Return a wheel's metadata file unverified, or None if the peer does not have it.

        Raises PeerFailed.
        """
        import aiohttp

        options = _options(record, self._sign(url, record), SIDECAR)
        try:
            async with self._client().get(
                f"{_address(url, record)}{SIDECAR}", **options
            ) as response:
                return await _read(response, MAX_METADATA)
        except (aiohttp.ClientError, KoiError, OSError, ValueError) as error:
            raise PeerFailed(f"{url}: {str(error) or type(error).__name__}") from None

    async def stored_files(self, url: str, project: str) -> set[str]:
        """Return the SHA-256 hashes of a project's files that a peer has. Raises PeerFailed."""
        import aiohttp

        headers = {**_HEADERS, "Accept": PageFormat.JSON.value}
        try:
            async with self._client().get(
                f"{url}/simple/{project}/", headers=headers, allow_redirects=False
            ) as response:
                # Earlier versions send all files of a page, without this header.
                is_selected = STALE_MARK in response.headers
                body = await _read(response, MAX_PAGE) if is_selected else None
            files = decode_project(body).files if body else ()
        except (aiohttp.ClientError, KoiError, OSError, ValueError, UpstreamInvalid) as error:
            raise PeerFailed(f"{url}: {str(error) or type(error).__name__}") from None
        return {file.sha256 for file in files if file.sha256}

    async def fetch(self, offer: Offer, attempt: Attempt) -> bool:
        """Download the file, resuming a partial one. Raises PeerFailed, also if it is too long."""
        import aiohttp

        address, options = _address(offer.url, attempt.record), _options(attempt.record, offer.sign)
        if attempt.written:
            options["headers"]["Range"] = f"bytes={attempt.written}-"
        try:
            async with self._client().get(address, **options) as response:
                attempt.continued = response.status == 206 and attempt.written > 0
                if response.status == 200 or attempt.continued:
                    await _write(response, attempt)
                    return True
        except (aiohttp.ClientError, KoiError, OSError, ValueError) as error:
            raise PeerFailed(f"{offer.url}: {str(error) or type(error).__name__}") from None
        if not attempt.written:
            return False
        # The partial file may be longer than the file.
        attempt.reset()
        return await self.fetch(offer, attempt)

    def _client(self) -> aiohttp.ClientSession:
        import aiohttp

        if self._session is None:
            resolver: Any = self._addresses and CheckedResolver(self._addresses)
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(resolver=resolver),
                timeout=aiohttp.ClientTimeout(
                    total=None, sock_connect=STALL_TIMEOUT, sock_read=STALL_TIMEOUT
                ),
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,
                read_bufsize=READ_SIZE,
            )
        return self._session


async def _read(response: aiohttp.ClientResponse, limit: int) -> bytes | None:
    """Return a small body, None if there is none or it is larger than `limit` bytes."""
    if response.status != 200 or (response.content_length or 0) > limit:
        return None
    body = bytearray()
    async for piece in response.content.iter_chunked(READ_SIZE):
        body += piece
        if len(body) > limit:
            return None
    return bytes(body)


async def _write(response: aiohttp.ClientResponse, attempt: Attempt) -> None:
    size = attempt.size
    if not attempt.continued:
        attempt.reset()
    with attempt.path.open("ab") as file:
        async for piece in response.content.iter_chunked(READ_SIZE):
            attempt.progress.received += len(piece)
            if size is not None:
                attempt.progress.fraction = (attempt.written + len(piece)) / max(size, 1)
                if attempt.written + len(piece) > size:
                    raise PeerFailed(f"{response.host}: more than {size} bytes")
            await asyncio.to_thread(file.write, piece)
            attempt.written += len(piece)


def _options(record: FileRecord, sign: Sign, suffix: str = "") -> Any:
    """Return the options of a request for a file, or for a file that belongs to it."""
    path = f"/files/{record.sha256}/{record.filename}{suffix}"
    return {"headers": {**_HEADERS, **sign(path)}, "allow_redirects": False}


def _address(url: str, record: FileRecord) -> str:
    return f"{url}/files/{record.sha256}/{quote(record.filename)}"
