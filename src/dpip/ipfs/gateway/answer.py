"""Gateway responses, and the headers that they share."""

from __future__ import annotations

from dataclasses import dataclass
from email.utils import formatdate
from http import HTTPStatus
from typing import TYPE_CHECKING

from ..errors import (
    InvalidArgument,
    InvalidCid,
    InvalidPath,
    IpfsError,
    LimitExceeded,
    NoLink,
    NotFound,
    Unavailable,
)
from ..ipns.records import SECOND
from .request import GO_SAFE, quote_path

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .request import GatewayRequest

PIECE = 256 * 1024
"""Small pieces are joined to this size, in bytes, before they are sent."""
IMMUTABLE = "public, max-age=29030400, immutable"
SHARED_HEADERS = {
    "access-control-allow-origin": "*",
    "access-control-allow-methods": "GET, HEAD, OPTIONS",
    "access-control-allow-headers": "Content-Type, Range, User-Agent, X-Requested-With",
    "access-control-expose-headers": (
        "Content-Length, Content-Range, X-Chunked-Output, X-Ipfs-Path, X-Ipfs-Roots, "
        "X-Stream-Output"
    ),
}


@dataclass(frozen=True, slots=True)
class GatewayResponse:
    """Status, headers and body: bytes, or a stream of pieces.

    `length` is the size of a stream, or of what HEAD leaves out, if known.
    """

    status: int
    headers: dict[str, str]
    body: bytes | Iterator[bytes] = b""
    length: int | None = None
    holds_nodes: bool = False
    """Whether the stream keeps decoded nodes in memory between its pieces."""


def joined(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Join the small pieces of a stream."""
    pending: list[bytes] = []
    size = 0
    try:
        for piece in pieces:
            pending.append(piece)
            size += len(piece)
            if size >= PIECE:
                yield b"".join(pending) if len(pending) > 1 else piece
                pending, size = [], 0
    except IpfsError:
        # Clients can use the data before a missing block.
        yield b"".join(pending)
        raise
    if pending:
        yield b"".join(pending)


def cache_headers(max_age: int | None, now: int) -> dict[str, str]:
    """Return the headers for content that may be cached for `max_age` seconds; None is forever.

    `now` is when its name was resolved, in nanoseconds since 1970.
    """
    if max_age is None:
        return {"cache-control": IMMUTABLE}
    headers = {"last-modified": formatdate(now / SECOND, usegmt=True)}
    if max_age:
        headers["cache-control"] = f"public, max-age={max_age}"
    return headers


STATUSES: tuple[tuple[type[IpfsError], HTTPStatus], ...] = (
    (NotFound, HTTPStatus.NOT_FOUND),
    (NoLink, HTTPStatus.NOT_FOUND),
    (InvalidCid, HTTPStatus.BAD_REQUEST),
    (InvalidPath, HTTPStatus.BAD_REQUEST),
    (InvalidArgument, HTTPStatus.BAD_REQUEST),
    (LimitExceeded, HTTPStatus.BAD_REQUEST),
    (Unavailable, HTTPStatus.BAD_GATEWAY),
)


def response_for_error(error: IpfsError) -> GatewayResponse:
    """Return the response for an error of this package."""
    statuses = (status for kind, status in STATUSES if isinstance(error, kind))
    return error_response(next(statuses, HTTPStatus.INTERNAL_SERVER_ERROR), str(error))


def error_response(status: HTTPStatus, message: str) -> GatewayResponse:
    """Return an error response with a plain-text message."""
    headers = {"content-type": "text/plain; charset=utf-8", "x-content-type-options": "nosniff"}
    text = message.encode("utf-8", "backslashreplace") + b"\n"
    return GatewayResponse(status, headers, text)


def redirect(status: HTTPStatus, location: str) -> GatewayResponse:
    """Return a redirect."""
    return GatewayResponse(
        status, {"location": location, "content-type": "text/html; charset=utf-8"}
    )


def not_modified(request: GatewayRequest, headers: dict[str, str]) -> GatewayResponse | None:
    """Return a 304 response if the client has the ETag in `headers`, weak or strong; else None."""
    known = {tag.strip().removeprefix("W/") for tag in request.header("if-none-match").split(",")}
    if not known & {"*", headers["etag"].removeprefix("W/")}:
        return None
    selected = {k: v for k, v in headers.items() if k in {"etag", "cache-control"}}
    return GatewayResponse(HTTPStatus.NOT_MODIFIED, selected)


def disposition(kind: str, filename: str) -> str:
    """Return a Content-Disposition header with the file name in ASCII and UTF-8."""
    plain = "".join(letter if letter.isascii() else "_" for letter in filename)
    ascii_name, utf8_name = quote_path(plain, GO_SAFE), quote_path(filename, GO_SAFE)
    return f"{kind}; filename=\"{ascii_name}\"; filename*=UTF-8''{utf8_name}"
