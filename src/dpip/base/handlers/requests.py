"""What handlers need of a request: its headers and body, and a place for open resources."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, TypeVar, cast
from urllib.parse import urlsplit

import msgspec
from starlette.requests import ClientDisconnect

from dpip.base.errors import DpipError
from dpip.base.units import format_limit

if TYPE_CHECKING:
    from collections.abc import Sequence

    from starlette.requests import Request

T = TypeVar("T")
GET = ("GET", "HEAD")
POST = ("POST",)
PUBLIC_URL = "dpip.public_url"
"""Key in the scope of a request that came through a reverse proxy: the server's URL there."""
CONNECTION_NOTES = "dpip.connection_notes"
"""Key in a request's scope: a dictionary that all requests of its connection share."""
CROSS_SITE = "dpip.cross_site"
"""Key in a request's scope: whether the request comes from another web site."""
CLIENT_LABEL = "dpip.client_label"
"""Key in the scope of a request with a valid token: its person or pipeline, for records."""
IS_PIPELINE = "dpip.is_pipeline"
"""Key in the scope of such a request: whether its token is that of a CI job which has signed in."""
ON_READER = "dpip.on_reader"
"""Key in a request's scope: a function of the server, see `note_reader`."""
_RESOURCES = "dpip.resources"


class BadRequest(DpipError):
    """The request is invalid, for example because of its path."""

    slug = "bad-request"
    http_status = 400


class MethodNotAllowed(DpipError):
    """The path does not take this method."""

    slug = "method-not-allowed"
    http_status = 405


def require_method(request: Request, allowed: Sequence[str]) -> None:
    """Raise MethodNotAllowed unless a request has one of these methods."""
    if request.method not in allowed:
        message = f"method {request.method[:20]} is not allowed"
        if request.method == "POST" and request.headers.get("content-type", "").startswith("multi"):
            message += " here; uploads go to /legacy/"  # twine shows no hint
        error = MethodNotAllowed(message)
        raise error.with_headers({"allow": ", ".join(allowed)})


def header(request: Request, name: bytes) -> str | None:
    """Return a header. Repeated ones are joined (RFC 9110, 5.3), unlike in `request.headers`."""
    values = [value for key, value in request.scope["headers"] if key == name]
    return b", ".join(values).decode("latin-1") if values else None


def client_address(request: Request) -> str:
    """Return the IP address of the client; empty if it is unknown."""
    client = request.client
    return client.host if client else ""


def client_label(request: Request) -> str:
    """Return the client for records, such as "alice at 10.0.0.7"; without a token, its address."""
    return request.get(CLIENT_LABEL) or client_address(request)


def base_path(request: Request) -> str:
    """Return the path below which the client sees this server, such as "/python"; mostly ""."""
    return str(urlsplit(request.scope.get(PUBLIC_URL, "")).path)


async def read_body(request: Request, limit: int) -> bytes:
    """Return the body of a request. Raises BadRequest if it is cut off or above `limit` bytes."""
    body = bytearray()
    try:
        async for piece in request.stream():
            body += piece
            if len(body) > limit:
                raise BadRequest(
                    f"the request is too large: the limit is {format_limit(limit)}",
                    hint="send less at a time",
                )
    except ClientDisconnect:
        raise BadRequest("the request is incomplete") from None
    return bytes(body)


async def read_json(request: Request, kind: type[T], limit: int) -> T:
    """Return the JSON body of a request as a type. Raises BadRequest, also as `read_body` does."""
    try:
        return msgspec.json.decode(await read_body(request, limit), type=kind)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise BadRequest(f"the body of the request is invalid: {error}") from None


def resources(request: Request) -> contextlib.AsyncExitStack:
    """Return the stack for what a response needs after its handler has returned: an open file.

    The stack is closed when the request ends. So nothing stays open if the client leaves, or if the
    response is never sent, for example because the file has been blocked in the meantime.
    """
    return cast("contextlib.AsyncExitStack", request.scope[_RESOURCES])


def open_resources(request: Request) -> contextlib.AsyncExitStack:
    """Give a new request its `resources`. Whoever sends the response closes them afterwards."""
    stack = request.scope[_RESOURCES] = contextlib.AsyncExitStack()
    return stack


def note_reader(request: Request) -> None:
    """Tell the server that a request is a reader's, whose connection it then closes last."""
    if on_reader := request.get(ON_READER):
        on_reader()
