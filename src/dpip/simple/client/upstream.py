"""Client for an upstream index: project pages, the project list, and files with ranges.

Requests JSON and accepts HTML (PEP 691). Responses include validators for conditional requests and
for resuming downloads.
"""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import hashlib
import io
import re
import zlib
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from dpip.errors import DpipError
from dpip.http.async_transport import AsyncTransport
from dpip.http.urls import without_credentials
from dpip.simple import html_codec, json_codec
from dpip.simple.client.transport import ask, body
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.root import HtmlListReader, JsonListReader, ListReader
from dpip.simple.server.negotiation import PREFIX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

    import aiohttp

    from dpip.http.connection_settings import ConnectionSettings
    from dpip.simple.client.changelog import Changelog
    from dpip.simple.model import Project, ProjectEntry

T = TypeVar("T")
ACCEPT = f"{PREFIX}v1+json, {PREFIX}v1+html;q=0.2, text/html;q=0.1"
MEBIBYTE = 2**20
QUICK = 2**18
"""Size of pages that are decoded in the event loop; larger ones in a thread."""
PAUSES = (0.2, 0.6)
"""Seconds before the second and the third attempt of a request."""
MAX_PAUSE = 2.0
"""Maximum `Retry-After`, in seconds, that is waited for while a client is waiting."""
MAX_RETRY_AFTER = 60.0
"""Maximum `Retry-After`, in seconds, that is passed on to clients."""
TEMPORARY_STATUSES = frozenset(
    {408, 425, 429, 500, 502, 503, 504, 520, 521, 522, 523, 524, 527, 530}
)
"""Status codes of temporary errors."""

_GZIP = {"Accept-Encoding": "gzip"}
"""Keeps a page compressed, for peers: PyPI's ETag is a hash of the compressed bytes."""
_OWN_ETAG = 'W/"dpip-'
_CONTENT_RANGE = re.compile(r"bytes (\d+)-(\d+)/(\d+|\*)")


@dataclass(frozen=True, slots=True)
class Validators:
    """ETag and Last-Modified headers of a response."""

    etag: str | None = None
    last_modified: str | None = None


@dataclass(frozen=True, slots=True)
class Fetched:
    """Response to a conditional request. `project` is None if the page has not changed.

    `left_out` has the files that a filter removed, with the reasons. `stale` means that the server
    is a cache, such as another node, which could not ask the index itself.
    """

    project: Project | None
    validators: Validators
    left_out: Mapping[str, str] = field(default_factory=dict)
    stale: bool = False


@dataclass(frozen=True, slots=True)
class FileStream:
    """A running download, starting at `offset`.

    `offset` is 0 if the server does not support ranges, or if the file no longer matches the
    `validators` of the request. `size` is that of the complete file, or None.
    """

    chunks: AsyncIterator[bytes]
    offset: int
    size: int | None
    validators: Validators


@dataclass(frozen=True, slots=True)
class Range:
    """A part of a file. `size` is that of the complete file, or None."""

    data: bytes
    offset: int
    size: int | None


class PageVersion(NamedTuple):
    """What the headers of a response say about a page."""

    url: str
    content_type: str
    validators: Validators


class PageExchange(Protocol):
    """Peers that pass on the pages of an index."""

    @property
    def has_pages(self) -> bool:
        """Whether it is worth asking the index for the headers first."""
        ...

    def page(
        self, project: str, version: PageVersion, *, is_update: bool
    ) -> contextlib.AbstractAsyncContextManager[bytes | None]:
        """Yield a verified page, or None: then peers wait for `offer_page`."""
        ...

    async def offer_page(self, project: str, version: PageVersion, *encodings: bytes) -> None:
        """Pass on a page from the index, in the first encoding that peers can verify."""
        ...


class Upstream:
    """Client for the index at a URL, including the files on its pages.

    `index_url` may contain credentials; without `connection` the settings of the environment are
    used. Sizes are bytes; `max_page_size` applies after decompression.
    """

    def __init__(
        self,
        index_url: str,
        connection: ConnectionSettings | None = None,
        *,
        timeout: float = 30.0,
        max_page_size: int = 256 * MEBIBYTE,
    ) -> None:
        self._root = index_url.rstrip("/") + "/"
        self._timeout = timeout
        self._max_page_size = max_page_size
        self._transport = AsyncTransport(index_url, connection, timeout=timeout)
        self.changed: list[str] = []
        """Projects whose headers have announced a new page that has not arrived yet."""

    async def prepare(self) -> None:
        """Load what the first request needs, to make it faster."""
        await self._transport.prepare()

    def log_in(self, user: str, password: str) -> None:
        """Replace the credentials for the index's host."""
        self._transport.credentials.replace(self._root, (user, password))

    async def aclose(self) -> None:
        """Close all connections."""
        await self._transport.aclose()

    async def project(self, name: str) -> Project:
        """Return a project page. Raises the errors of `fetch`."""
        project = (await self.fetch(name)).project
        if project is None:
            raise UpstreamInvalid(f"{self._shown(name)} sent 304 for an unconditional request")
        return project

    async def fetch(
        self,
        name: str,
        known: Validators | None = None,
        *,
        insist: bool = True,
        peers: PageExchange | None = None,
    ) -> Fetched:
        """Return a project page, unless it still matches the validators in `known`.

        `name` must be normalized. `insist` retries after temporary errors. Raises ProjectNotFound,
        UpstreamUnavailable, UpstreamInvalid.
        """

        def attempt() -> Awaitable[Fetched]:
            if peers is not None and peers.has_pages:
                return self._fetch_from_peers(name, known, peers)
            return self._fetch(name, known, peers)

        return await (self._retry(attempt) if insist else attempt())

    async def _fetch_from_peers(
        self, name: str, known: Validators | None, peers: PageExchange
    ) -> Fetched:
        """Get the headers of a page from the index, and its body from a peer if one has it."""
        url = f"{self._root}{name}/"
        async with ask(self._transport, url, _page_headers(known) | _GZIP, head=True) as response:
            validators = _validators(response)
        if response.status == 304 and known is not None:
            return Fetched(None, _merge(known, validators), stale=_is_stale(response))
        if response.status != 200:
            return await self._fetch(name, known, peers)
        self.changed.append(name)
        try:
            return await self._fetch_body(name, known, peers, response)
        finally:
            self.changed.remove(name)

    async def _fetch_body(
        self, name: str, known: Validators | None, peers: PageExchange, head: aiohttp.ClientResponse
    ) -> Fetched:
        async with peers.page(name, _version(head), is_update=known is not None) as sent:
            if sent is not None:
                with contextlib.suppress(UpstreamInvalid):
                    raw = await self._decompress(sent, self._shown(name))
                    project = await asyncio.to_thread(_decode, head, raw, name)
                    # An ETag may be the hash of a date, say, which decodes as empty HTML.
                    if project.files:
                        return Fetched(project, _validators(head), stale=_is_stale(head))
            return await self._fetch(name, known, peers)

    async def _fetch(
        self, name: str, known: Validators | None, peers: PageExchange | None
    ) -> Fetched:
        url = f"{self._root}{name}/"
        headers = _page_headers(known) | (_GZIP if peers is not None else {})
        async with ask(self._transport, url, headers) as response:
            stale = _is_stale(response)
            if response.status == 304 and known is not None:
                return Fetched(None, _merge(known, _validators(response)), stale=stale)
            if response.status in {404, 410}:
                raise ProjectNotFound(f"the index has no project {name!r}", project=name)
            _check_status(response, url)
            raw = await self._read(response, url)
            validators = _validators(response)
            if peers is not None:
                sent, raw = raw, await self._decompress(raw, url)
                await peers.offer_page(name, _version(response), sent, raw)
            if validators == Validators():
                validators = Validators(_own_etag(response, raw))
                if validators == known:
                    return Fetched(None, validators, stale=stale)
            try:
                if len(raw) <= QUICK:
                    project = _decode(response, raw, name)
                else:
                    project = await asyncio.to_thread(_decode, response, raw, name)
                return Fetched(project, validators, stale=stale)
            except UpstreamInvalid as error:
                # The response may have been damaged in transit, so it is worth a retry.
                error.retry_after = 0.0
                raise

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield the project list in the order of the index, in constant memory."""
        async with ask(self._transport, self._root, {"Accept": ACCEPT}) as response:
            _check_status(response, self._root)
            reader: ListReader = JsonListReader() if _is_json(response) else HtmlListReader()
            async for data in body(response, self._root):
                for entry in reader.feed(data):
                    yield entry
            for entry in reader.finish():
                yield entry

    def changelog(self) -> Changelog | None:
        """Return a client for the index's changelog, which may not exist."""
        from dpip.simple.client.changelog import Changelog, changelog_url

        url = changelog_url(self._root)
        return Changelog(url, self._transport) if url else None

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        """Download a file from `offset` on, or from its start if that is not possible.

        To resume a download, pass the validators of its first part as `known`, so that parts of
        different files are never combined. Raises FileNotFound, UpstreamUnavailable and
        UpstreamInvalid. If the connection breaks, `chunks` raises UpstreamUnavailable.
        """
        headers = {"Accept-Encoding": "identity"}
        if offset:
            headers["Range"] = f"bytes={offset}-"
            headers.update(_if_range(known))
        async with ask(self._transport, url, headers, raw=True) as response:
            start, size = _position(response, url)
            if start not in {0, offset}:
                raise UpstreamInvalid(
                    f"{without_credentials(url)} sent another range than requested"
                )
            yield FileStream(body(response, url), start, size, _validators(response))

    async def read(self, url: str, limit: int) -> bytes:
        """Return a small resource. Raises UpstreamInvalid if it exceeds `limit` bytes."""

        async def attempt() -> bytes:
            async with self.open_file(url) as stream:
                return await _gather(stream.chunks, limit, url)

        return await self._retry(attempt)

    async def read_tail(self, url: str, length: int) -> Range:
        """Return the last `length` bytes of a file with one range request.

        Raises UpstreamInvalid if the server does not support it, so that the complete file is never
        downloaded.
        """
        return await self._retry(lambda: self._read_range(url, f"bytes=-{length}", length))

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return `length` bytes from `offset` on, or fewer at the end of the file."""
        span = f"bytes={offset}-{offset + length - 1}"
        return await self._retry(lambda: self._read_range(url, span, length))

    async def _read_range(self, url: str, wanted: str, length: int) -> Range:
        headers = {"Accept-Encoding": "identity", "Range": wanted}
        async with ask(self._transport, url, headers, raw=True) as response:
            start, size = _position(response, url)
            if response.status != 206 and (size is None or size > length):
                raise UpstreamInvalid(f"{without_credentials(url)} does not support range requests")
            data = await _gather(body(response, url), length, url)
            return Range(data, start, size)

    async def _retry(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Send a request, and up to two more times after temporary errors.

        Timeouts are not repeated.
        """
        clock = asyncio.get_running_loop().time
        until = clock() + self._timeout + PAUSES[-1]
        for pause in PAUSES:
            try:
                return await attempt()
            except DpipError as error:
                if clock() > until or not is_retryable(error):
                    raise
                await asyncio.sleep(max(pause, error.retry_after or 0.0))
        return await attempt()

    async def _read(self, response: aiohttp.ClientResponse, url: str) -> bytes:
        return await _gather(body(response, url), self._max_page_size, url)

    async def _decompress(self, page: bytes, url: str) -> bytes:
        if not page.startswith(b"\x1f\x8b"):
            return page
        try:
            with gzip.open(io.BytesIO(page)) as file:
                return await _gather(_pieces(file), self._max_page_size, url)
        except (OSError, EOFError, zlib.error) as error:
            message = f"{without_credentials(url)} cannot be decompressed: {error}"
            raise UpstreamInvalid(message, retry_after=0) from None

    def _shown(self, name: str) -> str:
        return f"{without_credentials(self._root)}{name}/"


def is_retryable(error: DpipError) -> bool:
    """Return whether an error is temporary and short enough to retry while a client is waiting."""
    return error.retry_after is not None and error.retry_after <= MAX_PAUSE


def metadata_url(url: str) -> str:
    """Return the URL of a distribution's metadata file (PEP 658)."""
    location, mark, query = url.partition("#")[0].partition("?")
    return f"{location}.metadata{mark}{query}"


async def _gather(chunks: AsyncIterator[bytes], limit: int, url: str) -> bytes:
    parts: list[bytes] = []
    size = 0
    async for chunk in chunks:
        size += len(chunk)
        if size > limit:
            raise UpstreamInvalid(f"{without_credentials(url)} is larger than {limit} bytes")
        parts.append(chunk)
    return b"".join(parts)


async def _pieces(file: gzip.GzipFile) -> AsyncIterator[bytes]:
    while piece := file.read(MEBIBYTE):
        yield piece
        await asyncio.sleep(0)


def _decode(response: aiohttp.ClientResponse, raw: bytes, name: str) -> Project:
    base = str(response.url)
    if not raw.strip():
        raise UpstreamInvalid(f"{response.url.with_user(None)} sent an empty page")
    if _is_json(response):
        project = json_codec.decode_project(raw, base_url=base)
    else:
        project = html_codec.decode_project(raw, name=name, base_url=base)
    serial = response.headers.get("X-PyPI-Last-Serial", "")
    if project.last_serial is None and serial.isascii() and serial.isdigit():
        return replace(project, last_serial=int(serial[:18]))
    return project


def _is_json(response: aiohttp.ClientResponse) -> bool:
    kind = response.headers.get("Content-Type", "").partition(";")[0].strip().lower()
    if kind in {f"{PREFIX}v1+json", "application/json"}:
        return True
    if kind in {f"{PREFIX}v1+html", "text/html", "application/xhtml+xml"}:
        return False
    raise UpstreamInvalid(f"{response.url.with_user(None)} sent {kind!r} instead of an index page")


def _check_status(response: aiohttp.ClientResponse, url: str) -> None:
    shown, status = without_credentials(url), response.status
    if status == 200:
        return
    if status in {401, 403, 407}:
        raise AccessDenied(
            f"{shown} denied access ({status})",
            hint="add credentials to the index URL or to .netrc",
        )
    raise UpstreamUnavailable(
        f"{shown} returned {status} {response.reason or ''}".rstrip(),
        retry_after=_retry_after(response) if status in TEMPORARY_STATUSES else None,
    )


def _retry_after(response: aiohttp.ClientResponse) -> float:
    """Return the seconds in the Retry-After header. Dates are ignored."""
    value = response.headers.get("Retry-After", "").strip()
    return min(float(value), MAX_RETRY_AFTER) if value.isascii() and value.isdigit() else 0.0


def _position(response: aiohttp.ClientResponse, url: str) -> tuple[int, int | None]:
    """Return the offset of the response's first byte, and the size of the complete file."""
    if response.status in {404, 410}:
        raise FileNotFound(f"{without_credentials(url)} no longer exists on the index")
    if response.status == 416:
        raise UpstreamInvalid(f"{without_credentials(url)} has no data in the requested range")
    if response.status == 206:
        match = _CONTENT_RANGE.fullmatch(response.headers.get("Content-Range", "").strip())
        if match is None:
            raise UpstreamInvalid(
                f"{without_credentials(url)} sent a range without a valid Content-Range"
            )
        start, _, size = match.groups()
        return int(start), None if size == "*" else int(size)
    _check_status(response, url)
    return 0, response.content_length


def _page_headers(known: Validators | None) -> dict[str, str]:
    # The node is a cache itself, so caches on the way must ask the index.
    return {"Accept": ACCEPT, "Cache-Control": "max-age=0", **_conditions(known)}


def _is_stale(response: aiohttp.ClientResponse) -> bool:
    return response.headers.get("Warning", "").startswith("110")


def _conditions(known: Validators | None) -> dict[str, str]:
    headers: dict[str, str] = {}
    if known is not None and known.etag and not known.etag.startswith(_OWN_ETAG):
        headers["If-None-Match"] = known.etag
    if known is not None and known.last_modified:
        headers["If-Modified-Since"] = known.last_modified
    return headers


def _if_range(known: Validators | None) -> dict[str, str]:
    # Parts may be combined only with a strong validator (RFC 9110, section 13.1.5).
    if known is None:
        return {}
    if known.etag and not known.etag.startswith("W/"):
        return {"If-Range": known.etag}
    return {"If-Range": known.last_modified} if known.last_modified else {}


def _validators(response: aiohttp.ClientResponse) -> Validators:
    return Validators(response.headers.get("ETag"), response.headers.get("Last-Modified"))


def _version(response: aiohttp.ClientResponse) -> PageVersion:
    url = str(response.url.with_user(None))
    return PageVersion(url, response.content_type, _validators(response))


def _own_etag(response: aiohttp.ClientResponse, page: bytes) -> str:
    """Return an ETag for a page without validators, so that it is decoded only if it changes."""
    serial = response.headers.get("X-PyPI-Last-Serial")
    digest = hashlib.sha256(ascii((response.url.with_user(None), serial)).encode())
    digest.update(page)
    return f'{_OWN_ETAG}{digest.hexdigest()[:32]}"'


def _merge(known: Validators, new: Validators) -> Validators:
    return Validators(new.etag or known.etag, new.last_modified or known.last_modified)
