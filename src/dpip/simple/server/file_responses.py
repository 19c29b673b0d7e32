"""Responses with distribution files and their metadata, including range requests.

Complete files are sent by the ASGI zero-copy extension if the server has it. Files that are being
downloaded are passed on with a delay of one chunk: the last chunk is sent only after the hash was
verified, so a wrong file is never a complete response.

Tools read the metadata of a wheel with HEAD and a few ranges, also of releases that they then
reject. These requests start no download: the host is asked for the same bytes.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING

from dpip.simple.model import is_valid_filename
from dpip.simple.render import is_file_key
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    FileUnreadable,
    ReadsParts,
    UpstreamInvalid,
    UpstreamUnavailable,
    Vouching,
    WholeFile,
)
from dpip.simple.server.asgi import BadRequest, CannotResume, header, send_file, send_whole
from dpip.simple.server.conditions import (
    Span,
    Unsatisfiable,
    is_not_modified,
    is_range_valid,
    parse_range,
)
from dpip.simple.server.page_responses import ONLY_STORED

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from dpip.simple.repository import ArrivingFile, FileSource
    from dpip.simple.server.asgi import Headers, Scope, Send

METADATA_SUFFIX = ".metadata"
BINARY = (b"content-type", b"application/octet-stream")
METADATA = (b"content-type", b"text/plain; charset=utf-8")
RANGES = (b"accept-ranges", b"bytes")
FOREVER = (b"cache-control", b"public, max-age=365000000, immutable")
UNSURE = (b"cache-control", b"no-cache")
BRIEFLY = (b"cache-control", b"max-age=600")
MAX_PART = 8 * 2**20
"""Bytes of a range that are held in memory. Whoever wants more is downloading the file."""
NEEDS_HASH = "dpip.needs_hash"
"""Key in the scope of a request that must get no bytes of a file without its download."""


def requested_file(scope: Scope) -> tuple[str, str]:
    """Return key and file name of `/<route>/<key>/<filename>`; empty where the path has none.

    Access control, the guard and the server all use this, so that they mean the same file.
    """
    _, _, key, filename = (*scope["path"].split("/", 3), "", "", "")[:4]
    return key, filename


class FileResponses:
    """Handles `/files/<key>/<filename>` and `/files/<key>/<filename>.metadata`."""

    def __init__(self, files: FileSource) -> None:
        self._files = files

    async def answer(self, scope: Scope, send: Send, key: str, filename: str) -> None:
        """Handle a request. Raises FileNotFound, BadRequest and the errors of the source."""
        if not is_valid_filename(filename):
            raise BadRequest("a file name must not contain a path", path=filename)
        if not is_file_key(key):
            raise FileNotFound(f"invalid file key {key[:80]!r}")
        if filename.endswith(METADATA_SUFFIX):
            await self._metadata(scope, send, key, filename.removesuffix(METADATA_SUFFIX))
            return
        whole = self._files.whole(key, filename)
        is_remote = whole is not None and whole.archive.path is None
        if is_remote and ONLY_STORED not in (header(scope, b"cache-control") or ""):
            # The store may be down; `open` then looks for another source.
            whole = None
        if whole is None and await self._answer_without_download(scope, send, key, filename):
            return
        found = whole or await self._files.open(key, filename)
        if isinstance(found, WholeFile):
            await _send_whole_file(scope, send, found, key)
        else:
            await _send_arriving(scope, send, found, key)

    async def _answer_without_download(
        self, scope: Scope, send: Send, key: str, filename: str
    ) -> bool:
        """Answer HEAD, or a request for a small range, from the host; return whether it is done."""
        is_head, wanted = scope["method"] == "HEAD", header(scope, b"range")
        # Whoever resumes a download takes the result for the verified file. Not all send If-Range.
        is_resumed = header(scope, b"if-range") or (wanted or "").endswith("-")
        is_for_part = wanted and not (is_resumed or scope.get(NEEDS_HASH))
        if not (is_head or is_for_part) or not isinstance(self._files, ReadsParts):
            return False
        try:
            file = await self._files.unstored(key, filename, must_ask=is_head)
            if file is None:
                return False
            span = parse_range(wanted, file.size) if file.read else None
            if is_head:
                body = b""
            elif file.read and span and span.length < min(file.size, MAX_PART):
                body = await file.read(span.start, span.length)
            else:
                return False
        except Unsatisfiable:
            assert file is not None, "its size was compared"
            await _send_unsatisfiable(send, [UNSURE], file.size)
            return True
        except AccessDenied:
            raise
        except (FileNotFound, UpstreamInvalid, UpstreamUnavailable):
            # The host may lack ranges, or be down. A download also asks peers and the team.
            return False
        # Without a validator, no cache joins these unverified bytes with those of the real file.
        # Not `no-store`: uv would not keep the metadata, which `uv lock --offline` needs.
        await _start(send, [UNSURE, RANGES] if file.read else [UNSURE], span, file.size)
        await send({"type": "http.response.body", "body": body})
        return True

    async def _metadata(self, scope: Scope, send: Send, key: str, filename: str) -> None:
        body = await self._files.metadata(key, filename)
        etag, caching = f'"{key}.metadata"', _cache_control(key)
        if isinstance(self._files, Vouching) and not self._files.vouches(key):
            # The wheel itself may have other metadata, which is not known yet.
            etag, caching = f'"{hashlib.sha256(body).hexdigest()}.metadata"', UNSURE
        headers: Headers = [(b"etag", etag.encode()), caching]
        if is_not_modified(header(scope, b"if-none-match"), etag):
            await send_whole(send, 304, headers)
            return
        headers += (METADATA, (b"content-length", b"%d" % len(body)))
        await send_whole(send, 200, headers, body)


def _cache_control(key: str) -> tuple[bytes, bytes]:
    # The content behind a URL can change, that behind a hash cannot.
    return BRIEFLY if key.startswith("url-") else FOREVER


async def _send_whole_file(scope: Scope, send: Send, found: WholeFile, key: str) -> None:
    try:
        file = found.archive.open()
        if found.archive.path is None:
            # A remote store fails at the first read, which must come before the status line.
            await asyncio.to_thread(file.read, 1)
    except OSError as error:
        # Not a 404, which installers do not retry.
        raise FileUnreadable(f"the stored file cannot be opened: {error.strerror}") from None
    with file:
        answer = await _begin(scope, send, found, found.archive.size, key)
        if answer is not None:
            is_local = found.archive.path is not None
            await send_file(send, file, answer.start, answer.length, is_local=is_local)


async def _begin(
    scope: Scope, send: Send, found: WholeFile | ArrivingFile, size: int, key: str
) -> Span | None:
    """Send the start of a response. Return the range to send, or None if there is no body."""
    etag = f'"{found.sha256}.{found.edition}"' if found.edition else f'"{found.sha256}"'
    headers: Headers = [(b"etag", etag.encode()), _cache_control(key), RANGES]
    if is_not_modified(header(scope, b"if-none-match"), etag):
        await send_whole(send, 304, headers)
        return None
    try:
        span = _span(scope, etag, size, checked=found.edition > 0)
    except Unsatisfiable:
        await _send_unsatisfiable(send, headers, size)
        return None
    sent = await _start(send, headers, span, size)
    if scope["method"] == "HEAD" or sent.length == 0:
        await send({"type": "http.response.body"})
        return None
    return sent


async def _send_unsatisfiable(send: Send, headers: Headers, size: int) -> None:
    headers += ((b"content-range", b"bytes */%d" % size), (b"content-length", b"0"))
    await send_whole(send, 416, headers)


async def _start(send: Send, headers: Headers, span: Span | None, size: int) -> Span:
    """Send the status and headers for a range, or for the complete file; return what follows."""
    status, sent = 200, Span(0, size)
    if span is not None:
        status, sent = 206, span
        value = b"bytes %d-%d/%d" % (span.start, span.end - 1, size)
        headers.append((b"content-range", value))
    headers += (BINARY, (b"content-length", b"%d" % sent.length))
    await send({"type": "http.response.start", "status": status, "headers": headers})
    return sent


def _span(scope: Scope, etag: str, size: int, *, checked: bool) -> Span | None:
    """Return the range to send, or None for the complete file.

    If `checked`, the client must send the ETag. Otherwise `curl -C -` and `wget -c` would append a
    correct end to a wrong beginning.
    """
    wanted, condition = header(scope, b"range"), header(scope, b"if-range")
    if wanted is None or not is_range_valid(condition, etag):
        return None
    if checked and condition is None:
        if (header(scope, b"user-agent") or "").startswith("Wget"):
            # Wget would use a part of the complete file.
            raise CannotResume("the partial file may be wrong, because an earlier download failed")
        return None
    return parse_range(wanted, size)


async def _send_arriving(scope: Scope, send: Send, found: ArrivingFile, key: str) -> None:
    if found.size is not None and found.resumable:
        span = await _begin(scope, send, found, found.size, key)
        if span is None:
            return
    else:
        # Ranges are not supported. Without a size, the body is sent in chunks.
        headers: Headers = [_cache_control(key), BINARY]
        if found.size is not None:
            # pip resumes only if it knows the length. It then sends this ETag, which no other
            # response has, so it gets the complete file.
            headers.append((b"content-length", b"%d" % found.size))
            headers.append((b"etag", b'"%b.passed-on"' % found.sha256.encode()))
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        span = Span(0, 2**63)
    async with contextlib.aclosing(_cut(found.chunks, span)) as chunks:
        previous = b""
        async for chunk in chunks:
            if previous:
                await send({"type": "http.response.body", "body": previous, "more_body": True})
            previous = chunk
        await send({"type": "http.response.body", "body": previous})


async def _cut(chunks: AsyncIterator[bytes], span: Span) -> AsyncGenerator[bytes, None]:
    """Yield the data inside the range. All chunks are read, so that the hash is checked."""
    position = 0
    try:
        async for chunk in chunks:
            start, end = max(span.start - position, 0), span.end - position
            position += len(chunk)
            if end > 0 and start < len(chunk):
                yield chunk[start:end]
    finally:
        # Release the source if the client has disconnected.
        if isinstance(chunks, AsyncGenerator):
            await chunks.aclose()
