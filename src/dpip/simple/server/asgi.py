"""ASGI helpers: types, response functions, and HTTP status codes of errors."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, BinaryIO
from urllib.parse import urlsplit

import msgspec

from dpip.errors import DpipError
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    ForbiddenAddress,
    LoginRequired,
    NodeRefused,
    NotStored,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.server.negotiation import NotAcceptable

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Headers = list[tuple[bytes, bytes]]

READ_SIZE = 2**18
"""Bytes of a file that each client being served holds in memory."""
PUBLIC_URL = "dpip.public_url"
"""Key in the scope of a request that came through a reverse proxy: the server's URL there."""


class BadRequest(DpipError):
    """The request is invalid, for example because of its path."""

    slug = "bad-request"


class MethodNotAllowed(DpipError):
    """The path does not take this method."""

    slug = "method-not-allowed"


class CannotResume(DpipError):
    """The client's partial download may be wrong, so the file must be downloaded again."""

    slug = "cannot-resume"
    default_hint = "delete the partial file and download it again"


# Temporary errors are 503 (see `status_of`), which pip, uv and poetry retry. An offline node
# answers 404, because uv and poetry would retry any 5xx for many seconds.
STATUSES: tuple[tuple[type[DpipError], int], ...] = (
    (ProjectNotFound, 404),
    (FileNotFound, 404),
    (BadRequest, 400),
    (LoginRequired, 401),
    (MethodNotAllowed, 405),
    (CannotResume, 428),
    (NotAcceptable, 406),
    (ForbiddenAddress, 403),
    (UpstreamInvalid, 502),
    (NotStored, 404),
    # Not 403: for a page, uv would hide the reason and tell the user to check their login.
    (NodeRefused, 424),
    (UpstreamUnavailable, 504),
)


def status_of(error: DpipError) -> int:
    """Return the HTTP status for an error."""
    if isinstance(error, UpstreamUnavailable) and error.retry_after is not None:
        return 503
    # A 401 would make the client send its own login, but it is the node's that was refused.
    if isinstance(error, AccessDenied) and error.status == 403:
        return 403
    for kind, status in STATUSES:
        if isinstance(error, kind):
            return status
    return 502 if error.side == "theirs" else 500


def header(scope: Scope, name: bytes) -> str | None:
    """Return a request header. Repeated headers are joined (RFC 9110, section 5.3)."""
    values = [value for key, value in scope["headers"] if key == name]
    return b", ".join(values).decode("latin-1") if values else None


def base_path(scope: Scope) -> str:
    """Return the path below which the client sees this server, such as "/python"; mostly ""."""
    return str(urlsplit(scope.get(PUBLIC_URL, "")).path)


async def send_whole(send: Send, status: int, headers: Headers, body: bytes = b"") -> None:
    """Send a complete response."""
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


async def send_file(send: Send, file: BinaryIO, offset: int, count: int, *, is_local: bool) -> None:
    """Send `count` bytes of a file as the whole body. Raises FileNotFound if it is shorter.

    A local file is read in the event loop, because a thread would cost more than the read.
    """
    file.seek(offset)
    while count:
        length = min(READ_SIZE, count)
        data = file.read(length) if is_local else await asyncio.to_thread(file.read, length)
        if not data:
            raise FileNotFound("the stored file was truncated while it was being sent")
        count -= len(data)
        await send({"type": "http.response.body", "body": data, "more_body": count > 0})


def error_body(slug: str, message: str, hint: str) -> bytes:
    """Return the JSON of an error response."""
    return msgspec.json.encode({"error": slug, "message": message, "hint": hint})


async def send_error(send: Send, error: DpipError, *, status: int | None = None) -> None:
    """Send an error as JSON, with headers that prevent caching.

    The exception is part of the ASGI message, so that other layers can log it and the server can
    use it as the reason phrase, which is all that installers show.
    """
    body = error_body(error.slug, error.message, error.hint)
    headers = [
        (b"content-type", b"application/json"),
        (b"content-length", b"%d" % len(body)),
        (b"cache-control", b"no-store"),
        (b"x-content-type-options", b"nosniff"),
    ]
    if isinstance(error, MethodNotAllowed):
        headers.append((b"allow", error.context.get("allowed", "GET, HEAD").encode()))
    if isinstance(error, LoginRequired):
        headers.append((b"www-authenticate", b'Basic realm="dpip"'))
    if error.retry_after is not None:
        headers.append((b"retry-after", b"%d" % max(1, math.ceil(error.retry_after))))
    start = {"status": status or status_of(error), "headers": headers, "error": error}
    await send({"type": "http.response.start", **start})
    await send({"type": "http.response.body", "body": body})
