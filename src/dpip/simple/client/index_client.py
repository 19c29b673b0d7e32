"""Client for an index: project pages, the project list, and files with ranges.

Requests JSON and accepts HTML (PEP 691). Responses include validators for conditional requests and
for resuming downloads.
"""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import hashlib
import http.client
import io
import re
import zlib
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.http.async_transport import AsyncTransport
from dpip.base.http.errors import BadAnswer
from dpip.base.http.urls import (
    DENIES_UNKNOWN_NAMES,
    MAX_REDIRECTS,
    REDIRECTS,
    index_root,
    origin,
    redirected,
    without_credentials,
)
from dpip.simple.client.changelog import Changelog, changelog_url
from dpip.simple.client.transport import ask, body
from dpip.simple.codecs.project_list import HtmlListReader, JsonListReader, ListReader
from dpip.simple.model import MEDIA_PREFIX
from dpip.simple.page import HEADERS, PageResponse, Validators
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

    import aiohttp

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.simple.model import Project, ProjectEntry

T = TypeVar("T")
ACCEPT = f"{MEDIA_PREFIX}v1+json, {MEDIA_PREFIX}v1+html;q=0.2, text/html;q=0.1"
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
class Fetched:
    """Response to a conditional request. `project` is None if it is unchanged or not decoded.

    `left_out` has the files that a filter removed, with the reasons. `stale` means that the server
    is a cache, such as another node, which could not ask the index itself. `response` is that of
    the index at `index_url`, and `decoded` the page in it, which a filter may have replaced.
    """

    project: Project | None
    validators: Validators
    left_out: Mapping[str, str] = field(default_factory=dict)
    stale: bool = False
    index_url: str = field(default="", compare=False)
    response: PageResponse | None = field(default=None, compare=False)
    decoded: Project | None = field(default=None, compare=False)

    @property
    def is_modified(self) -> bool:
        """Whether there is a new page, decoded or not."""
        has_body = self.response is not None and self.response.status == 200
        return self.project is not None or has_body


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

    def sender(self, version: PageVersion) -> str:
        """Return on whose word a page from peers is believed; empty if its ETag proves it."""
        ...

    def page(
        self, project: str, version: PageVersion, *, is_update: bool
    ) -> contextlib.AbstractAsyncContextManager[bytes | None]:
        """Yield a verified page, or None: then peers wait for `offer_page`."""
        ...

    async def offer_page(self, project: str, version: PageVersion, *encodings: bytes) -> None:
        """Pass on a page from the index, in the first encoding that peers can verify."""
        ...


class IndexClient:
    """Client for the index at a URL, including the files on its pages.

    `index_url` may contain credentials; without `connection` the settings of the environment are
    used. Sizes are bytes; `max_page_size` applies after decompression. With `own_pages_only`, a
    page that redirects to another host does not exist: pypiserver and GitLab send the names that
    they lack to the public index, where a stranger may own them.
    """

    def __init__(
        self,
        index_url: str,
        connection: ConnectionSettings | None = None,
        *,
        timeout: float = 30.0,
        max_page_size: int = 256 * MEBIBYTE,
        transport: AsyncTransport | None = None,
        own_pages_only: bool = False,
    ) -> None:
        self._own_pages_only = own_pages_only
        self._root = index_url.rstrip("/") + "/"
        self._max_page_size = max_page_size
        self._transport = transport or AsyncTransport(index_url, connection, timeout=timeout)
        self.changed: list[str] = []
        """Projects whose headers have announced a new page that has not arrived yet."""

    async def prepare(self) -> None:
        """Load what the first request needs, to make it faster."""
        await self._transport.prepare()

    @property
    def authorization(self) -> str | None:
        """The Authorization value for the index, as far as it is known without a request."""
        return self._transport.credentials.find(self._root)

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

        url, root = f"{self._root}{name}/", index_root(self._root) or ""

        async def attempt() -> Fetched:
            response = await (
                self._own_page(url, name, known)
                if self._own_pages_only
                else self.page_response(url, name, known, peers)
            )
            if response.status == 304 and known is not None:
                return received(response, known, root)
            is_denied = response.status == 403 and url.startswith(DENIES_UNKNOWN_NAMES)
            if response.status in {404, 410} or is_denied:
                raise ProjectNotFound(f"the index has no project {name!r}", project=name)
            _check_status(response.status, response.headers, url)
            return await decoded(response, name, root)

        return await (self._retry(attempt) if insist else attempt())

    async def _own_page(self, url: str, name: str, known: Validators | None) -> PageResponse:
        """Follow redirects on the index's host only, so that no other host learns the name."""
        for _ in range(MAX_REDIRECTS + 1):
            response = await self.page_response(url, name, known, follow=False)
            if response.status not in REDIRECTS or not (target := response.headers.get("location")):
                return response
            try:
                before, url = url, redirected(url, target)
            except BadAnswer as error:
                raise UpstreamInvalid(error.message) from None
            is_downgrade = before.startswith("https:") and not url.startswith("https:")
            if is_downgrade or origin(url)[1] != origin(self._root)[1]:
                raise ProjectNotFound(
                    f"the index has no project {name!r}: it redirects to another server",
                    hint="if the index has moved, use its new URL",
                    project=name,
                )
        raise UpstreamInvalid(f"{self._shown(name)}: more than {MAX_REDIRECTS} redirects")

    async def page_response(
        self,
        url: str,
        name: str,
        known: Validators | None = None,
        peers: PageExchange | None = None,
        *,
        follow: bool = True,
    ) -> PageResponse:
        """Return the response for the page of a project, whatever its status.

        It is 304 if the page still matches `known`. With `peers`, the index may be asked only for
        the headers, and a peer for the body. Raises UpstreamUnavailable and UpstreamInvalid.
        """
        # An index's 304 says that its own page has not changed. It cannot vouch for a copy that
        # somebody else has sent with the same ETag.
        copy, known = (known, None) if known and known.sender else (None, known)
        if peers is None or not peers.has_pages:
            return await self._get_page(url, name, known, peers, follow=follow)
        headers = _page_headers(known) | _GZIP
        async with ask(self._transport, url, headers, head=True, follow=follow) as answer:
            head = self._response(answer, b"")
        if head.status == 304 and known is not None:
            return head
        if head.status != 200:
            return await self._get_page(url, name, known, peers, follow=follow)
        head = structs.replace(head, sender=peers.sender(_version(head)))
        if copy == _page_validators(head):
            # The cluster has signed the copy for this very version, and would only send it again.
            return structs.replace(head, status=304)
        self.changed.append(name)
        try:
            is_update = bool(known or copy)
            async with peers.page(name, _version(head), is_update=is_update) as sent:
                with contextlib.suppress(UpstreamInvalid):
                    page = structs.replace(head, body=await self._decompress(sent or b"", url))
                    # An ETag may be the hash of a date, say, which decodes as empty HTML.
                    if (await asyncio.to_thread(page.decode, name)).files:
                        return page
                return await self._get_page(url, name, known, peers, follow=follow)
        finally:
            self.changed.remove(name)

    async def _get_page(
        self,
        url: str,
        name: str,
        known: Validators | None,
        peers: PageExchange | None,
        *,
        follow: bool,
    ) -> PageResponse:
        headers = _page_headers(known) | (_GZIP if peers is not None else {})
        async with ask(self._transport, url, headers, follow=follow) as answer:
            sent = await self._read(answer, url)
        response = self._response(answer, await self._decompress(sent, url) if peers else sent)
        if response.status != 200:
            return response
        if peers is not None:
            await peers.offer_page(name, _version(response), sent, response.body)
        is_same = known is not None and known == _page_validators(response)
        if is_same and _validators(response.headers) == Validators():
            return structs.replace(response, status=304, body=b"")
        return response

    def _response(self, answer: aiohttp.ClientResponse, page: bytes) -> PageResponse:
        url = str(answer.url.with_user(None))
        has_login = "Authorization" in answer.request_info.headers
        cookies = tuple(answer.headers.getall("Set-Cookie", ()))
        return PageResponse(
            url, answer.status, _headers(answer), page, has_login=has_login, cookies=cookies
        )

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield the project list in the order of the index, in constant memory."""
        async with ask(self._transport, self._root, {"Accept": ACCEPT}) as response:
            _check_status(response.status, _headers(response), self._root)
            is_json = self._response(response, b"").is_json
            reader: ListReader = JsonListReader() if is_json else HtmlListReader()
            async for data in body(response, self._root):
                for entry in reader.feed(data):
                    yield entry
            for entry in reader.finish():
                yield entry

    def changelog(self) -> Changelog | None:
        """Return a client for the index's changelog, which may not exist."""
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
            yield FileStream(body(response, url), start, size, _validators(_headers(response)))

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
        until = clock() + self._transport.timeout + PAUSES[-1]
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


async def decoded(response: PageResponse, name: str, index_url: str) -> Fetched:
    """Return the page in a response with the status 200. Raises UpstreamInvalid."""
    try:
        if len(response.body) <= QUICK:
            project = response.decode(name)
        else:
            project = await asyncio.to_thread(response.decode, name)
    except UpstreamInvalid as error:
        # The response may have been damaged in transit, so it is worth a retry.
        error.retry_after = 0.0
        raise
    return replace(received(response, None, index_url), project=project, decoded=project)


def received(response: PageResponse, known: Validators | None, index_url: str) -> Fetched:
    """Return a response with the status 200 or 304, without decoding it."""
    validators = known if response.status == 304 and known else _page_validators(response)
    return Fetched(
        None, validators, stale=response.is_stale, index_url=index_url, response=response
    )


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


def _headers(response: aiohttp.ClientResponse) -> dict[str, str]:
    found = {name: ", ".join(response.headers.getall(name, ())) for name in HEADERS}
    # aiohttp keeps bytes that are not UTF-8 as surrogates, which cannot be stored.
    return {name: text.encode(errors="replace").decode() for name, text in found.items() if text}


def _check_status(status: int, headers: Mapping[str, str], url: str) -> None:
    shown = without_credentials(url)
    if status == 200:
        return
    if status in {401, 403, 407}:
        raise AccessDenied(
            f"{shown} denied access ({status})",
            hint="add credentials to the index URL or to .netrc",
            status=status,
        )
    raise UpstreamUnavailable(
        f"{shown} returned {status} {http.client.responses.get(status, '')}".rstrip(),
        retry_after=_retry_after(headers) if status in TEMPORARY_STATUSES else None,
    )


def _retry_after(headers: Mapping[str, str]) -> float:
    """Return the seconds in the Retry-After header. Dates are ignored."""
    value = headers.get("retry-after", "").strip()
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
    _check_status(response.status, _headers(response), url)
    return 0, response.content_length


def _page_headers(known: Validators | None) -> dict[str, str]:
    # The node is a cache itself, so caches on the way must ask the index.
    return {"Accept": ACCEPT, "Cache-Control": "max-age=0", **_conditions(known)}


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


def _validators(headers: Mapping[str, str]) -> Validators:
    return Validators(headers.get("etag"), headers.get("last-modified"))


def _version(response: PageResponse) -> PageVersion:
    return PageVersion(response.url, response.content_type, _validators(response.headers))


def _page_validators(response: PageResponse) -> Validators:
    """Return the validators of a page. One without gets an ETag, so that it is not stored anew."""
    if (validators := _validators(response.headers)) != Validators():
        return replace(validators, sender=response.sender)
    serial = response.headers.get("x-pypi-last-serial")
    digest = hashlib.sha256(ascii((response.url, serial)).encode() + response.body)
    return Validators(f'{_OWN_ETAG}{digest.hexdigest()[:32]}"', sender=response.sender)
