"""Client for an index: project pages, the project list, and files with ranges.

It requests JSON and accepts HTML (PEP 691). It stores nothing: the caller keeps the *validators* of
what it has, an ETag or a date, and passes them back as `known`.

**Pages.** `page_response` returns whatever the index answers, which the relay passes on to a tool.
`fetch` adds what the node needs for its own index: errors by `answers.py`, retries, and decoding.
The answer to a request with `known` is "not modified" in two cases:

1. The index says so, with 304.
2. The index has no validators at all, and sends the same bytes again. Such a page gets an ETag that
   is made up here, from its hash.

**Files** are read exactly as they are sent, because their hash is that of these bytes. A download
can be resumed, and small ranges can be read without one.

`ask` and `body` send any other request to an index, and raise the same errors. Importing this
module loads aiohttp.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import math
import re
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, TypeVar

import aiohttp
from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.http.async_transport import SHORT_PAUSE, AsyncTransport
from dpip.base.http.credentials import HOW_TO_AUTHENTICATE
from dpip.base.http.errors import OWN_ERROR, BadAnswer, HostPaused, PrivateAddress, Unreachable
from dpip.base.http.pauses import FIRST_GUESS, requested_pause, retry_after
from dpip.base.http.urls import (
    MAX_REDIRECTS,
    NOT_FOUND,
    REDIRECTS,
    filename_in,
    index_root,
    origin_of,
    redirected,
    without_credentials,
)
from dpip.base.units import format_limit
from dpip.simple.answers import (
    LOGIN_HINT,
    MAX_LIST_START,
    NOT_A_PAGE,
    IndexAnswer,
    IndexResponse,
    Stored,
    begins_project_list,
    judge,
)
from dpip.simple.codecs.project_list import HtmlListReader, JsonListReader
from dpip.simple.model import MEDIA_PREFIX
from dpip.simple.names import normalize, project_from_filename
from dpip.simple.page import HEADERS, PageResponse, PageStep, Validators
from dpip.simple.repository import (
    CERTIFICATE_HINT,
    CLOCK_HINT,
    AccessDenied,
    FileNotFound,
    ForbiddenAddress,
    HostBusy,
    NoResponse,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.pauses import Patience
    from dpip.simple.model import Project, ProjectEntry

T = TypeVar("T")
ACCEPT = f"{MEDIA_PREFIX}v1+json, {MEDIA_PREFIX}v1+html;q=0.2, text/html;q=0.1"
PIECE = 2**18
QUICK = 2**18
"""Size of pages that are decoded in the event loop; larger ones in a thread."""
TEMPORARY_STATUSES = frozenset(
    {408, 425, 429, 500, 502, 503, 504, 520, 521, 522, 523, 524, 527, 530}
)
"""Status codes of temporary errors. Those from 520 on are Cloudflare's, for a failing origin."""
bypasses_caches: ContextVar[bool] = ContextVar("bypasses_caches", default=False)
"""Set in a task whose requests for pages no cache on the way may answer (`Freshness.RELOADED`)."""

_OWN_ETAG = 'W/"dpip-'
"""The start of an ETag that was made up here, for a page without validators."""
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
    """What to send with the next conditional request for this page."""
    left_out: Mapping[str, str] = field(default_factory=dict)
    stale: bool = False
    conflicts: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    """The part of `left_out` for which two sources of the page give different hashes."""
    is_outage: bool = field(default=False, kw_only=True)
    """The index cannot be reached, so the page may list files that cannot be downloaded."""
    is_closed: bool = field(default=False, kw_only=True)
    """It is from an index that takes the place of upstream for this project."""
    index_url: str = field(default="", compare=False)
    response: PageResponse | None = field(default=None, compare=False)
    decoded: Project | None = field(default=None, compare=False)
    steps: tuple[PageStep, ...] = field(default=(), compare=False)
    """What has changed the project since the index sent it, in order."""

    def after(self, step: PageStep) -> Fetched:
        """Return the response with the project that a step has made."""
        return replace(self, project=step.after, steps=(*self.steps, step))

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
    """The bytes in order. It raises UpstreamUnavailable if the connection breaks."""
    offset: int
    size: int | None
    validators: Validators


@dataclass(frozen=True, slots=True)
class Range:
    """A part of a file. `size` is that of the complete file, or None."""

    data: bytes
    """The bytes that the server has sent, which no hash has verified."""
    offset: int
    """The position of the first of them in the file, counted from 0."""
    size: int | None


class IndexClient:
    """Client for the index at a URL, including the files on its pages.

    Args:
        index_url: The base URL, such as "https://index.example/simple/". It may contain
            credentials.
        connection: Proxies and certificates. Default: those of the environment.
        timeout: Seconds to wait for a host that does not respond.
        max_page_size: The limit for a page in bytes, after decompression.
        transport: An existing HTTP client, in place of `connection` and `timeout`.
        own_pages_only: Treat a page that redirects to another host as missing. pypiserver and
            GitLab send the names that they lack to the public index, where a stranger may own them.
        retry_delay: Seconds before the second attempt of a request.
        stored: Returns what the caller has of a project from this index.
    """

    def __init__(
        self,
        index_url: str,
        connection: ConnectionSettings | None = None,
        *,
        timeout: float = 30.0,
        max_page_size: int = 256 * 2**20,
        transport: AsyncTransport | None = None,
        own_pages_only: bool = False,
        retry_delay: float = 0.2,
        stored: Callable[[str], Stored] = lambda _: Stored.NO_PAGE,
    ) -> None:
        self._stored = stored
        self._delays = (retry_delay, 3 * retry_delay)
        """Seconds before the second and the third attempt of a request."""
        self._own_pages_only = own_pages_only
        self._root = index_url.rstrip("/") + "/"
        self._max_page_size = max_page_size
        self._transport = transport or AsyncTransport(index_url, connection, timeout=timeout)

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
        """Return the project page for a normalized name. Raises the errors of `fetch`."""
        project = (await self.fetch(name)).project
        if project is None:
            raise UpstreamInvalid(f"{self._shown(name)} sent 304 for an unconditional request")
        return project

    async def fetch(
        self, name: str, known: Validators | None = None, *, insist: bool = True
    ) -> Fetched:
        """Return a project page, unless it still matches the validators in `known`.

        `name` must be normalized. `insist` retries after temporary errors; a caller turns it off
        if the index is down and it has a page to fall back on. Raises ProjectNotFound,
        UpstreamUnavailable, UpstreamInvalid.
        """
        url, root = f"{self._root}{name}/", index_root(self._root) or ""

        async def attempt() -> Fetched:
            stored = self._stored(name)
            # An index may also send a project on to PyPI because the login for it has expired.
            if self._own_pages_only or stored is Stored.PROTECTED_PAGE:
                response = await self._own_page(url, known)
            else:
                response = await self.page_response(url, known)
            answer = judge_response(name, url, response, stored, is_conditional=known is not None)
            if answer is not IndexAnswer.PAGE:
                raise _error_for(answer, name, url, response, stored)
            if response.status == 304:
                return received(response, known, root)
            # Decoding is part of the attempt, so that a truncated page is requested again.
            return await decoded(response, name, root)

        if insist:
            return await self._retry(attempt)
        return await attempt()

    async def _own_page(self, url: str, known: Validators | None) -> PageResponse:
        """Follow redirects on the index's host only, so that no other host learns the name."""
        first = url
        for _ in range(MAX_REDIRECTS + 1):
            response = await self.page_response(url, known, follow=False)
            target = response.headers.get("location")
            if response.status not in REDIRECTS or not target:
                return response
            try:
                before, url = url, redirected(url, target)
            except BadAnswer as error:
                raise UpstreamInvalid(error.message) from None
            is_downgrade = before.startswith("https:") and not url.startswith("https:")
            # Scheme and port may change, as in a redirect from http to https.
            is_other_host = origin_of(url).host != origin_of(self._root).host
            if is_downgrade or is_other_host:
                return response
        raise UpstreamInvalid(f"{without_credentials(first)}: more than {MAX_REDIRECTS} redirects")

    async def page_response(
        self,
        url: str,
        known: Validators | None = None,
        *,
        follow: bool = True,
    ) -> PageResponse:
        """Return the response for the page of a project, whatever its status.

        It is 304 if the page still matches `known`. Unless `follow` is set, a redirect is returned.
        Raises UpstreamUnavailable and UpstreamInvalid.
        """
        if known is None or known.sender:
            # A page with a sender is a copy from the team server or from a peer. An index's 304
            # says that its own page has not changed, and nothing about what somebody else has sent
            # with the same ETag. So the request has no condition.
            known = Validators()
        # The node is a cache itself, so caches on the way must ask the index.
        caching = "no-cache, max-age=0" if bypasses_caches.get() else "max-age=0"
        headers = {"Accept": ACCEPT, "Cache-Control": caching, **_conditions(known)}
        async with ask(self._transport, url, headers, follow=follow) as answer:
            page = await _gather(body(answer, url), self._max_page_size, url)
        response = self._response(answer, page)
        if response.status != 200:
            return response
        # An index without validators never answers 304. The made-up ETag is a hash of the page, so
        # it shows that there is nothing to decode or to store.
        if not _has_validators(response) and known == _page_validators(response):
            return structs.replace(response, status=304, body=b"")
        return response

    def _response(self, answer: aiohttp.ClientResponse, page: bytes) -> PageResponse:
        # The URL after any redirects: relative links on the page start from there.
        url = str(answer.url.with_user(None))
        has_credentials = "Authorization" in answer.request_info.headers
        cookies = tuple(answer.headers.getall("Set-Cookie", ()))
        return PageResponse(
            url,
            answer.status,
            _headers(answer),
            page,
            has_credentials=has_credentials,
            cookies=cookies,
        )

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield the project list in the order of the index, in constant memory."""
        async with ask(self._transport, self._root, {"Accept": ACCEPT}) as response:
            if response.status != 200:
                error = _status_error(response.status, _headers(response), self._root)
                if response.status in NOT_FOUND:
                    raise error.with_hint(f"check that URL; {LOGIN_HINT}")
                raise error
            is_json = self._response(response, b"").is_json
            reader = JsonListReader() if is_json else HtmlListReader()
            async for data in body(response, self._root):
                for entry in await asyncio.to_thread(reader.feed, data):
                    yield entry
            for entry in reader.finish():
                yield entry

    async def lists_projects(self) -> bool:
        """Return whether the page at the index's URL lists projects. Only its start is read.

        Raises FileNotFound if there is no such page, and the errors of `projects`.
        """
        start = b""
        async with ask(self._transport, self._root, {"Accept": ACCEPT}) as response:
            if response.status in NOT_FOUND:
                raise FileNotFound("the index has no list of projects")
            if response.status != 200:
                raise _status_error(response.status, _headers(response), self._root)
            is_json = self._response(response, b"").is_json
            async for data in body(response, self._root):
                start += data
                if len(start) >= MAX_LIST_START:
                    break
        if is_json:
            return b'"projects"' in start
        return begins_project_list(start, without_credentials(self._root))

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        """Download a file from `offset` on, or from its start if that is not possible.

        To resume a download, pass the validators of its first part as `known`, so that parts of
        different files are never combined. Raises FileNotFound, UpstreamUnavailable and
        UpstreamInvalid. If the connection breaks, `chunks` raises UpstreamUnavailable.
        """
        # Sizes, ranges and the hash are those of the file itself, so the server must not compress
        # it. `raw` keeps a .tar.gz intact that is labelled "Content-Encoding: gzip" regardless.
        headers = {"Accept-Encoding": "identity"}
        if offset:
            headers["Range"] = f"bytes={offset}-"
            headers.update(_if_range(known or Validators()))
        async with ask(self._transport, url, headers, raw=True) as response:
            start, size = _position(response, url)
            # From 0 if the server has no ranges, or the file has changed: the caller starts over.
            if start not in {0, offset}:
                raise UpstreamInvalid(f"{url} sent another range than requested")
            yield FileStream(body(response, url), start, size, _validators(_headers(response)))

    async def is_unchanged(self, url: str, known: Validators) -> bool:
        """Return whether a file still has its validators, of which it must have one.

        Raises the errors of `open_file`.
        """
        # Not HEAD, for which signed links are not valid. Not If-Modified-Since, to which a host
        # answers 304 after an older file has been put back.
        headers = {"Accept-Encoding": "identity", "Range": "bytes=0-0"}
        headers |= _conditions(Validators(known.etag))
        async with ask(self._transport, url, headers, raw=True) as response:
            if response.status == 304 and known.etag:
                return True
            _position(response, url)
            return known != Validators() and _validators(_headers(response)) == known

    async def read(self, url: str, limit: int) -> bytes:
        """Return a small resource. Raises UpstreamInvalid if it exceeds `limit` bytes."""

        async def attempt() -> bytes:
            async with self.open_file(url) as stream:
                return await _gather(stream.chunks, limit, url)

        return await self._retry(attempt)

    async def read_tail(self, url: str, length: int) -> Range:
        """Return the last `length` bytes of a file, or all of a shorter one, by one range request.

        Raises UpstreamInvalid if the server does not support it, so that the complete file is never
        downloaded.
        """
        return await self._retry(lambda: self._read_range(url, f"bytes=-{length}", length))

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return `length` bytes from `offset` on, or fewer at the end of the file.

        `length` must be at least 1.
        """
        span = f"bytes={offset}-{offset + length - 1}"
        return await self._retry(lambda: self._read_range(url, span, length))

    async def _read_range(self, url: str, wanted: str, length: int) -> Range:
        headers = {"Accept-Encoding": "identity", "Range": wanted}
        async with ask(self._transport, url, headers, raw=True) as response:
            start, size = _position(response, url)
            # A server without ranges sends the whole file, which will do if it is small enough.
            is_small = size is not None and size <= length
            if response.status != 206 and not is_small:
                raise UpstreamInvalid(f"{url} does not support range requests")
            data = await _gather(body(response, url), length, url)
            return Range(data, start, size)

    async def _retry(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Send a request, and up to two more times after temporary errors.

        Somebody is waiting, so it gives up once a little more than one time-out has passed in all.
        An index that stays unresponsive is asked twice at most.
        """
        clock = asyncio.get_running_loop().time
        until = clock() + self._transport.timeout + self._delays[-1]
        for delay in self._delays:
            try:
                return await attempt()
            except DpipError as error:
                if clock() > until or not is_retryable(error):
                    raise
                await asyncio.sleep(max(delay, error.retry_after or 0.0))
        return await attempt()

    def _shown(self, name: str) -> str:
        return f"{without_credentials(self._root)}{name}/"


@contextlib.asynccontextmanager
async def ask(
    transport: AsyncTransport,
    url: str,
    headers: Mapping[str, str],
    *,
    data: bytes | None = None,
    raw: bool = False,
    follow: bool = True,
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Open a request as `AsyncTransport.request` does; read its body with `body`.

    Raises NoResponse for everything that keeps an answer from arriving, and UpstreamInvalid for a
    redirect that is not followed. What the caller raises between goes through untouched.

    `data` is the body of a POST; None is a GET. `raw` is for the download of a file, which is not
    decompressed and waits for a free slot.
    """
    async with contextlib.AsyncExitStack() as stack:
        with _mapped_errors(url, NoResponse):
            if raw:
                await stack.enter_async_context(transport.pool.file_slot(url))
                await stack.enter_async_context(transport.pool.starting_file(url))
            response = await transport.request(url, headers, data=data, raw=raw, follow=follow)
        yield await stack.enter_async_context(response)


async def body(response: aiohttp.ClientResponse, url: str) -> AsyncIterator[bytes]:
    """Yield the body in pieces. Raises UpstreamUnavailable where it breaks off.

    `response` is an open one from `ask`. Error messages name `url`.
    """
    with _mapped_errors(url):
        async for piece in response.content.iter_chunked(PIECE):
            yield piece


@contextlib.contextmanager
def _mapped_errors(
    url: str, unavailable: type[UpstreamUnavailable] = UpstreamUnavailable
) -> Iterator[None]:
    """Turn errors of HTTP and of the system into those of an upstream."""
    try:
        shown = without_credentials(url)
    except ValueError as error:
        raise UpstreamInvalid(f"an address in the index is not a URL: {error}") from None

    def failure(message: str, cause: str, retry_after: float | None = 0) -> UpstreamUnavailable:
        error = unavailable(message, retry_after=retry_after)
        error.project, error.cause = _project_at(url), cause
        return error

    try:
        yield
    except PrivateAddress as error:
        raise ForbiddenAddress(str(error)) from None
    except HostPaused as error:
        raise _busy(url, "has asked for a pause", error.retry_after or 0.0) from None
    except BadAnswer as error:
        raise UpstreamInvalid(error.message) from None
    except Unreachable as error:
        raise failure(error.message, "", None if error.permanent else 0) from None
    except TimeoutError:
        cause = "did not answer in time"
        raise failure(f"{shown} {cause}", cause) from None
    except aiohttp.ClientConnectorCertificateError as error:
        cause = f"cannot be trusted: {error}"
        untrusted = failure(f"{shown} {cause}", cause, retry_after=None)
        untrusted.is_untrusted = True
        hint = CLOCK_HINT if "not yet valid" in str(error) else CERTIFICATE_HINT
        raise untrusted.with_hint(hint) from None
    except (aiohttp.InvalidURL, aiohttp.NonHttpUrlClientError, ValueError) as error:
        raise UpstreamInvalid(f"{shown} is not a URL that can be fetched: {error}") from None
    except aiohttp.ClientConnectorError as error:
        # Its own text includes the address of a Python object.
        cause = f"cannot connect to {error.host}:{error.port}: {error.strerror}"
        raise failure(f"{shown} cannot be fetched: {cause}", cause) from None
    except (aiohttp.ClientError, OSError) as error:
        cause = str(error) or type(error).__name__
        raise failure(f"{shown} cannot be fetched: {cause}", cause) from None


def judge_response(
    name: str,
    url: str,
    response: PageResponse,
    stored: Stored,
    *,
    is_conditional: bool,
    is_public_host: bool = False,
) -> IndexAnswer:
    """Return what the response to a request for `url` says about the project `name`."""
    facts = IndexResponse(
        name,
        url,
        response.status,
        response.body,
        has_credentials=response.has_credentials,
        is_conditional=is_conditional,
        is_public_host=is_public_host,
        has_location="location" in response.headers,
    )
    return judge(facts, stored)


def _error_for(
    answer: IndexAnswer, name: str, url: str, response: PageResponse, stored: Stored
) -> DpipError:
    """Return the error for an answer that is no page."""
    status, has_page = response.status, stored is not Stored.NO_PAGE
    if answer is IndexAnswer.NO_PROJECT and status in REDIRECTS:
        return ProjectNotFound(
            f"the index has no project {name!r}: it redirects to another server",
            hint="if the index has moved, use its new URL",
            project=name,
        )
    if answer is IndexAnswer.NO_PROJECT:
        return ProjectNotFound(f"the index has no project {name!r}", project=name, status=status)
    if status == 200:
        error = UpstreamUnavailable(f"{url} {NOT_A_PAGE}", retry_after=0)
        # Some servers have one page for all that they lack.
        error.project, error.cause, error.is_host_failure = name, NOT_A_PAGE, has_page
    elif status in NOT_FOUND | REDIRECTS:
        message = f"{url} {_returned(status)}, although it has had this project"
        error = AccessDenied(message, hint=LOGIN_HINT, status=status)
        error.is_hidden, error.is_host_failure = True, False
    else:
        error = _status_error(status, response.headers, url)
        # Indexes on object stores answer 403 for the names that they lack.
        error.is_host_failure = has_page or status != 403
    return error


async def decoded(response: PageResponse, name: str, index_url: str) -> Fetched:
    """Return the page in a response with the status 200. Raises UpstreamInvalid.

    `name` must be normalized. A large page is decoded in a thread.
    """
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
    """Return a response with the status 200 or 304, without decoding it.

    `known` are the validators that the request had, which remain valid after a 304.
    """
    # A 304 need not repeat all validators, and has no body to make one up from.
    is_unchanged = response.status == 304
    validators = known if is_unchanged and known else _page_validators(response)
    return Fetched(
        None, validators, stale=response.is_stale, index_url=index_url, response=response
    )


def is_retryable(error: DpipError) -> bool:
    """Return whether an error is temporary and short enough to retry while a client is waiting.

    Its `retry_after` decides.
    """
    return error.retry_after is not None and error.retry_after <= SHORT_PAUSE


async def patiently(attempt: Callable[[], Awaitable[T]], patience: Patience) -> T:
    """Make an attempt, and again after each pause that a host asks for.

    `attempt` must be safe to repeat. `patience` decides how long to wait, and tells the user.
    Raises HostBusy if the pauses take too long, and the other errors of the attempt.
    """
    waited = 0.0
    while True:
        try:
            result = await attempt()
        except HostBusy as busy:
            seconds = busy.retry_after or FIRST_GUESS
            if not patience.will_wait(busy.host, seconds, waited):
                raise
            waited += seconds
            await asyncio.sleep(seconds)
        else:
            patience.note_answer()
            return result


def metadata_url(url: str) -> str:
    """Return the URL of a distribution's metadata file (PEP 658).

    The query of `url` is kept, and its fragment is dropped.
    """
    # The suffix belongs to the path: before the signature of a signed link, and without the hash.
    location, mark, query = url.partition("#")[0].partition("?")
    return f"{location}.metadata{mark}{query}"


def file_too_large(filename: str, max_file_size: int) -> UpstreamInvalid:
    """Return the refusal of a file because of that setting."""
    return UpstreamInvalid(
        f"{filename} is larger than {format_limit(max_file_size)}",
        hint="increase the setting max_file_size to allow it",
    )


async def _gather(chunks: AsyncIterator[bytes], limit: int, url: str) -> bytes:
    parts: list[bytes] = []
    size = 0
    async for chunk in chunks:
        size += len(chunk)
        if size > limit:
            raise UpstreamInvalid(f"{url} is larger than {format_limit(limit)}")
        parts.append(chunk)
    return b"".join(parts)


def _headers(response: aiohttp.ClientResponse) -> dict[str, str]:
    # What a node says about its errors shows whether its 503 asks for a pause.
    names = (*HEADERS, OWN_ERROR) if response.status == 503 else HEADERS
    headers = {name: ", ".join(response.headers.getall(name, ())) for name in names}
    # aiohttp keeps bytes that are not UTF-8 as surrogates, which cannot be stored.
    return {name: text.encode(errors="replace").decode() for name, text in headers.items() if text}


def _project_at(url: str) -> str:
    """Return the normalized name of the project whose page or file has a URL."""
    last = filename_in(url.rstrip("/"))
    return project_from_filename(last.removesuffix(".metadata")) or normalize(last)


def _status_error(status: int, headers: Mapping[str, str], url: str) -> UpstreamUnavailable:
    """Return the error for a status that the request should not have got."""
    if status in {401, 403, 407}:
        message = f"{url} denied access ({status})"
        denied = AccessDenied(message, hint=HOW_TO_AUTHENTICATE, status=status)
        denied.project = _project_at(url)
        return denied
    cause = _returned(status)
    if (seconds := requested_pause(status, headers)) is not None:
        return _busy(url, cause, seconds)
    error = UpstreamUnavailable(f"{url} {cause}")
    error.project, error.cause = _project_at(url), cause
    if status in TEMPORARY_STATUSES:
        # With `retry_after`, even 0, the request is repeated here, and then by the package tool.
        error.retry_after = retry_after(headers.get("retry-after", "")) or 0.0
    return error


def check_not_busy(status: int, headers: Mapping[str, str], url: str) -> None:
    """Raise HostBusy if a response asks for a pause.

    The names in `headers` must be in lower case, unless the mapping ignores their case.
    """
    if (seconds := requested_pause(status, headers)) is not None:
        raise _busy(url, _returned(status), seconds)


def _returned(status: int) -> str:
    return f"returned {status} {http.client.responses.get(status, '')}".rstrip()


def _busy(url: str, cause: str, seconds: float) -> HostBusy:
    rest = f"; it takes requests again in {math.ceil(seconds)} s" if seconds else ""
    error = HostBusy(f"{url} {cause}{rest}", retry_after=seconds)
    error.project, error.cause, error.host = _project_at(url), cause, origin_of(url).host
    return error


def _position(response: aiohttp.ClientResponse, url: str) -> tuple[int, int | None]:
    """Return the offset of the response's first byte, and the size of the complete file."""
    if response.status in NOT_FOUND:
        raise FileNotFound(f"{url} no longer exists on the index")
    if response.status == 416:
        raise UpstreamInvalid(f"{url} has no data in the requested range")
    if response.status == 206:
        match = _CONTENT_RANGE.fullmatch(response.headers.get("Content-Range", "").strip())
        if match is None:
            raise UpstreamInvalid(f"{url} sent a range without a valid Content-Range")
        start, _, size = match.groups()
        # "bytes 0-99/*": the server does not know the size.
        return int(start), None if size == "*" else int(size)
    if response.status != 200:
        error = _status_error(response.status, _headers(response), url)
        # An index may forbid single files, as one does that scans them for malware.
        error.is_host_failure = response.status != 403
        raise error
    return 0, response.content_length


def _conditions(known: Validators) -> dict[str, str]:
    headers: dict[str, str] = {}
    # The index has never heard of an ETag that was made up here.
    if known.etag and not known.etag.startswith(_OWN_ETAG):
        headers["If-None-Match"] = known.etag
    if known.last_modified:
        headers["If-Modified-Since"] = known.last_modified
    return headers


def _if_range(known: Validators) -> dict[str, str]:
    # Parts may be combined only with a strong validator (RFC 9110, section 13.1.5).
    if known.etag and not known.etag.startswith("W/"):
        return {"If-Range": known.etag}
    return {"If-Range": known.last_modified} if known.last_modified else {}


def _validators(headers: Mapping[str, str]) -> Validators:
    return Validators(headers.get("etag"), headers.get("last-modified"))


def _has_validators(response: PageResponse) -> bool:
    return _validators(response.headers) != Validators()


def _page_validators(response: PageResponse) -> Validators:
    """Return the validators of a page. One without gets an ETag, so that it is not stored anew."""
    if _has_validators(response):
        return replace(_validators(response.headers), sender=response.sender)
    return Validators(f'{_OWN_ETAG}{response.digest[:32]}"', sender=response.sender)
