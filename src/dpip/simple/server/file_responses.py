"""Responses with distribution files and their metadata, including range requests.

The rule is that no client ends up with a complete file that is wrong. A file is in one of three
states, and each keeps the rule in its own way:

1. Stored (`WholeFile`). Its hash was verified, so any range of it may be sent.
2. Being downloaded (`ArrivingFile`). It is passed on with a delay of one chunk: the last chunk is
   sent only after the hash was verified, so a wrong file is never a complete response.
3. Only at its host (`UnstoredFile`). On an index without metadata files, uv and poetry read the
   metadata of a wheel with HEAD and a few ranges, also of releases that they then reject. These
   requests start no download: the host is asked for the same bytes. Nothing verifies those, so
   they never go to a client that is completing a file.

A client whose transfer was broken off keeps the beginning, and may ask for the rest weeks later. If
that beginning may be wrong, the file has a new *edition*, and with it a new ETag. Only a client
that names this ETag gets a range (docs/design.md#resuming-a-download).
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, BinaryIO

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.base.handlers.conditions import (
    Span,
    Unsatisfiable,
    is_not_modified,
    is_range_valid,
    parse_range,
)
from dpip.base.handlers.requests import BadRequest, header, resources
from dpip.base.handlers.responses import StreamedResponse, begun, closing, holding_back_last
from dpip.base.handlers.turns import while_connected
from dpip.base.http.urls import ONLY_CACHED
from dpip.base.threads.storage import to_storage_thread
from dpip.simple.codecs.rendering import is_file_key
from dpip.simple.model import is_valid_filename
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    FileUnreadable,
    UpstreamInvalid,
    UpstreamUnavailable,
    WholeFile,
)
from dpip.simple.server.user_agents import agent_of

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

    from dpip.simple.repository import ArrivingFile, FileSource, UnstoredFile, WheelMetadata
    from dpip.simple.server.large_metadata import LargeMetadata

ServeFile = Callable[[Request, str, str], Awaitable[Response]]
"""Answers a request with the file that has a key and a name, if the caller may have it."""
FileHandler = Callable[[Request, "RequestedFile"], Awaitable[Response]]
"""One of the steps behind a `ServeFile`."""

METADATA_SUFFIX = ".metadata"
BINARY = {"content-type": "application/octet-stream"}
METADATA = {"content-type": "text/plain; charset=utf-8"}
RANGES = {"accept-ranges": "bytes"}
FOREVER = {"cache-control": "public, max-age=365000000, immutable"}
REVALIDATE = {"cache-control": "no-cache"}
"""For what is not verified: a client may store it, but must ask before it uses it again."""
BRIEFLY = {"cache-control": "max-age=600"}
READ_SIZE = 2**18
"""Bytes of a file that each client being served holds in memory."""
REMOTE_READ_SIZE = 2**16
"""Less, because the connection to a bucket has large buffers of its own."""
MAX_PART = 8 * 2**20
"""Bytes of a range that are passed on unverified. Whoever wants more is downloading the file."""


class CannotResume(DpipError):
    """The client's partial download may be wrong, so the file must be downloaded again."""

    slug = "cannot-resume"
    http_status = 428
    default_hint = "delete the partial file and download it again"


@dataclass(frozen=True, slots=True)
class RequestedFile:
    """The file that a request is for, whichever path has led to it.

    Access control, the guard and the server hand this on, so that they all mean the same file.
    """

    key: str
    """The key of the file in the node's URLs (`file_key`), usually its SHA-256 in hexadecimal."""
    filename: str
    """It ends with METADATA_SUFFIX if the metadata of an archive is wanted."""
    only_stored: bool
    """Whether no other server may be asked for it."""
    needs_hash: bool = False
    """Whether the client must get none of its bytes without a download of the whole file.

    The guard sets this if only the hash can show that the file is blocked, and the page has none.
    """

    @classmethod
    def of(cls, request: Request, key: str, filename: str) -> RequestedFile:
        """Return a file as a request asks for it.

        The Cache-Control of `request` may forbid asking other servers. `key` is the file's
        `file_key`.
        """
        only_stored = ONLY_CACHED in (header(request, b"cache-control") or "").lower()
        return cls(key, filename, only_stored)

    @property
    def is_metadata(self) -> bool:
        """Whether the metadata of an archive is wanted, not the archive."""
        return self.filename.endswith(METADATA_SUFFIX)

    @property
    def archive_name(self) -> str:
        """The name of the archive that is wanted, or whose metadata is."""
        return self.filename.removesuffix(METADATA_SUFFIX)


async def file_response(
    files: FileSource, request: Request, wanted: RequestedFile, large: LargeMetadata
) -> Response:
    """Return an archive or its metadata. Raises FileNotFound, BadRequest and as `files` does."""
    key, filename = wanted.key, wanted.filename
    if not is_valid_filename(filename):
        raise BadRequest("a file name must not contain a path", path=filename)
    if not is_file_key(key):
        raise FileNotFound(f"invalid file key {key[:80]!r}")
    if wanted.is_metadata:
        read = partial(files.metadata, key, wanted.archive_name)
        return _metadata_response(request, key, await large.read(request, key, read))
    whole = files.whole(key, filename)
    is_in_object_store = whole is not None and whole.archive.path is None
    if is_in_object_store and not wanted.only_stored:
        # The object store may be down; `open` then looks for another source. A request for
        # stored files only must not lead to one.
        whole = None
    if whole is None and (response := await _without_download(files, request, wanted)):
        return response
    file = whole or await _open_while_connected(files, request, wanted)
    if isinstance(file, WholeFile):
        return await _whole_file(request, file, key)
    return await _arriving_file(request, file, key)


async def _open_while_connected(
    files: FileSource, request: Request, wanted: RequestedFile
) -> WholeFile | ArrivingFile:
    """Wait for a file until its client has gone, so that the download knows who still wants it."""
    opening = files.open(wanted.key, wanted.filename, needs_hash=wanted.needs_hash)
    try:
        return await while_connected(request.receive, opening)
    except ClientDisconnect:
        raise ConnectionResetError("the client is gone") from None


async def _without_download(
    files: FileSource, request: Request, wanted: RequestedFile
) -> Response | None:
    """Answer HEAD, or a request for a small range, from the host; None if that cannot be."""
    is_head = request.method == "HEAD"
    may_get_unverified_part = _is_for_part(request) and not wanted.needs_hash
    if not (is_head or may_get_unverified_part):
        return None
    try:
        # From HEAD a tool learns whether it may use ranges, which only the host can say.
        file = await files.unstored(wanted.key, wanted.filename, must_ask=is_head)
        if file is None:
            return None
        return await _unstored_file(request, file)
    except AccessDenied:
        # This is an UpstreamUnavailable too, but a download would be refused just the same.
        raise
    except (FileNotFound, UpstreamInvalid, UpstreamUnavailable):
        # The host may lack ranges, or be down. A download also asks peers and the team.
        return None


def _metadata_response(request: Request, key: str, metadata: WheelMetadata) -> Response:
    body, caching = metadata.body, _cache_control(key) if metadata.is_verified else REVALIDATE
    # If the wheel has other metadata, or is replaced at its URL, a client that asks again must get
    # the new bytes.
    etag = f'"{key if caching is FOREVER else hashlib.sha256(body).hexdigest()}.metadata"'
    headers = {"etag": etag} | caching
    if is_not_modified(header(request, b"if-none-match"), etag):
        return Response(None, 304, headers)
    return Response(body, 200, headers | METADATA)


def _cache_control(key: str) -> dict[str, str]:
    # The content behind a URL can change, that behind a hash cannot.
    return BRIEFLY if key.startswith("url-") else FOREVER


def _is_for_part(request: Request) -> bool:
    """Return whether a client wants to look at a range, as opposed to completing a download.

    Whoever resumes a download takes the result for the verified file. pip sends If-Range then.
    `curl -C -` does not, but its range is open, as in `bytes=5000-`, whereas tools that read
    metadata name the end of theirs.
    """
    ranges = header(request, b"range")
    if not ranges:
        return False
    is_resuming = bool(header(request, b"if-range")) or ranges.endswith("-")
    return not is_resuming


async def _unstored_file(request: Request, file: UnstoredFile) -> Response | None:
    """Answer with what the host says about a file; None if the file has to be downloaded."""
    # Without a validator, no cache joins these unverified bytes with those of the real file.
    # Not `no-store`: uv would not keep the metadata, which `uv lock --offline` needs.
    headers = REVALIDATE
    span = None
    if file.read is not None:
        # Ranges are offered only if the host has them. Otherwise the tool downloads the wheel, as
        # it would without dpip.
        headers = REVALIDATE | RANGES
        try:
            span = parse_range(header(request, b"range"), file.size)
        except Unsatisfiable:
            return _unsatisfiable(REVALIDATE, file.size)
    status, content = _describe(span, file.size)
    if request.method == "HEAD":
        return Response(b"", status, headers | content)
    if file.read is None or span is None:
        return None
    if span.length >= min(file.size, MAX_PART):
        # A range that covers the whole file is a download by another name, and must be verified.
        return None
    if span.length <= READ_SIZE:
        return Response(await file.read(span.start, span.length), status, headers | content)
    # If the first piece fails, the caller can still turn to a download.
    pieces = await begun(request, _pieces(file.read, span))
    return StreamedResponse(pieces, status, headers | content)


async def _pieces(
    read: Callable[[int, int], Awaitable[bytes]], span: Span
) -> AsyncGenerator[bytes]:
    """Yield a range of a file at its host.

    Each piece is a request of its own. With one for all, a client that reads slowly would hold one
    of the few connections to the host.
    """
    for start in range(span.start, span.end, READ_SIZE):
        yield await read(start, min(READ_SIZE, span.end - start))


async def _whole_file(request: Request, whole: WholeFile, key: str) -> Response:
    is_local = whole.archive.path is not None
    try:
        file = resources(request).enter_context(whole.archive.open())
        if not is_local:
            # A remote store fails at the first read, which must come before the status line.
            await _read_remote(file, 1)
    except OSError as error:
        # Not a 404, which installers do not retry.
        raise FileUnreadable(f"the stored file cannot be opened: {error.strerror}") from None

    def read(span: Span) -> AsyncIterator[bytes]:
        return file_chunks(file, span.start, span.length, is_local=is_local)

    return _resumable(request, whole, whole.archive.size, key, read)


async def _arriving_file(request: Request, file: ArrivingFile, key: str) -> Response:
    # A file that is passed on without being stored has a connection to its host already. It must
    # be closed even if the body is never read, as after HEAD or 304.
    await resources(request).enter_async_context(closing(file.chunks))

    def read(span: Span) -> AsyncIterator[bytes]:
        return holding_back_last(_cut(file.chunks, span))

    if file.size is not None and file.resumable:
        return _resumable(request, file, file.size, key, read)
    # No ranges: either the host has not said the size, or the file is passed on without being
    # stored, as on a full disk, and a second request would be a second, unverified transfer.
    # Without a size, the body is sent in chunks.
    headers = _cache_control(key) | BINARY
    if file.size is not None:
        # pip resumes only if it knows the length. It then sends this ETag, which no other
        # response has, so it gets the complete file.
        headers |= {"content-length": str(file.size), "etag": f'"{file.sha256}.passed-on"'}
    everything = Span(0, 2**63)
    return StreamedResponse(read(everything), 200, headers)


def _resumable(
    request: Request,
    file: WholeFile | ArrivingFile,
    size: int,
    key: str,
    read: Callable[[Span], AsyncIterator[bytes]],
) -> Response:
    """Answer a request that may have conditions and a range. `read` yields the bytes of a range."""
    etag = f'"{file.sha256}"'
    if file.sha256.startswith("url-"):
        # Its hash is not known yet, and the URL may have had another file before.
        etag = f'"{secrets.token_hex(16)}"'
    elif file.edition:
        # pip sends the ETag of its partial file as If-Range. That of an earlier edition no longer
        # matches, so it gets the complete file.
        etag = f'"{file.sha256}.{file.edition}"'
    headers = {"etag": etag} | _cache_control(key) | RANGES
    if is_not_modified(header(request, b"if-none-match"), etag):
        return Response(None, 304, headers)
    try:
        span = _span(request, etag, size, needs_etag=file.edition > 0)
    except Unsatisfiable:
        return _unsatisfiable(headers, size)
    status, content = _describe(span, size)
    if request.method == "HEAD" or size == 0:
        return Response(None, status, headers | content)
    return StreamedResponse(read(span or Span(0, size)), status, headers | content)


def _unsatisfiable(headers: dict[str, str], size: int) -> Response:
    return Response(None, 416, headers | {"content-range": f"bytes */{size}"})


def _describe(span: Span | None, size: int) -> tuple[int, dict[str, str]]:
    """Return the status and the headers about the content, for a range or for the complete file."""
    if span is None:
        return 200, BINARY | {"content-length": str(size)}
    content_range = f"bytes {span.start}-{span.end - 1}/{size}"
    return 206, BINARY | {"content-length": str(span.length), "content-range": content_range}


def _span(request: Request, etag: str, size: int, *, needs_etag: bool) -> Span | None:
    """Return the range to send, or None for the complete file.

    With `needs_etag`, clients may have a wrong beginning of the file, and must show that theirs is
    of this edition. Raises Unsatisfiable and CannotResume.
    """
    wanted, if_range = header(request, b"range"), header(request, b"if-range")
    if wanted is None or not is_range_valid(if_range, etag):
        return None
    if needs_etag and if_range is None:
        # `curl -C -` and `wget -c` send no ETag, and would append a correct end to a wrong
        # beginning. The complete file keeps curl from that.
        if agent_of(request).appends_blindly:
            # Wget would skip as many bytes of it as it has, and append the rest.
            raise CannotResume("the partial file may be wrong, because an earlier download failed")
        return None
    return parse_range(wanted, size)


async def _cut(chunks: AsyncIterator[bytes], span: Span) -> AsyncGenerator[bytes, None]:
    """Yield the data inside the range. All chunks are read, so that the hash is checked."""
    position = 0
    async for chunk in chunks:
        # The range, counted from the beginning of this chunk.
        start, end = max(span.start - position, 0), span.end - position
        position += len(chunk)
        if end > 0 and start < len(chunk):
            yield chunk[start:end]


async def _read_remote(file: BinaryIO, length: int) -> bytes:
    reading = to_storage_thread(file.read, length)
    try:
        return await asyncio.shield(reading)
    except asyncio.CancelledError:
        # The file is closed next, which would make the event loop wait for this read.
        await asyncio.gather(reading, return_exceptions=True)
        raise


async def file_chunks(
    file: BinaryIO, offset: int, count: int, *, is_local: bool
) -> AsyncGenerator[bytes]:
    """Yield `count` bytes of a file from `offset` on. Raises FileNotFound if it is shorter.

    The caller closes `file`, which must be seekable. A local file is read in the event loop,
    because a thread would cost more than the read; any other in a thread.
    """
    file.seek(offset)
    while count:
        length = min(READ_SIZE if is_local else REMOTE_READ_SIZE, count)
        data = file.read(length) if is_local else await _read_remote(file, length)
        if not data:
            raise FileNotFound("the stored file was truncated while it was being sent")
        count -= len(data)
        yield data
