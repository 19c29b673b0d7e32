"""Runs an ASGI application for a request that aiohttp has parsed.

Beyond what ASGI specifies, applications can rely on this:

- `path` begins with a slash, and there is at most one Host header, which is well-formed.
  `raw_path` and `query_string` are the bytes that the client sent, except for `SETUP_PREFIX`.
- `client` and `server` are never None. They and `scheme` come from the socket, never from the
  headers of a proxy.
- A request without a valid token has been charged to the `StrangerBudget`.
- A request counts as a stranger's until the application calls `note_reader` for it.
- `send` raises ConnectionError if the client is gone; `receive` does if the body is incomplete.
- A response that is not finished reaches the client as a broken transfer.
- A string under the key "reason" of `http.response.start` becomes the reason phrase, which is all
  that installers show of an error.
"""

from __future__ import annotations

import asyncio
import logging
import re
from functools import partial
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import unquote

from aiohttp import HttpVersion10, HttpVersion11, web
from aiohttp.http import HttpProcessingError, RawRequestMessage
from starlette.requests import Request
from yarl import URL

from dpip.base.handlers.requests import CONNECTION_NOTES, ON_READER, open_resources
from dpip.base.http.own_urls import SETUP_PREFIX
from dpip.node.http.stranger_budget import FREE_HEAD

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

    from dpip.base.handlers.responses import Handler
    from dpip.node.http.connection import Connection

log = logging.getLogger(__name__)

WRITE_SIZE = 2**18
"""Bytes that are written at once, which a client must read within `Limits.write_time`."""
MAX_REASON = 300
_UNPRINTABLE = re.compile("[^ -~]+")
_WITH_PREFIX = tuple(
    f"{SETUP_PREFIX}/{name}/" for name in ("simple", "upstream", "files", "integrity")
)
"""Only what tools need has a second path: a reverse proxy may deny others, such as /metrics."""
# No fragment: programs disagree on whether it belongs to the path.
_TARGET = re.compile(
    r"(?:(?i:https?)://(?P<host>[^/?#]*)|(?=/))(?P<path>[^?#]*)\??(?P<query>[^#]*)"
)
_HOST = re.compile(rb"(?:\[[0-9A-Fa-f:.]+\]|[\w.~-]+)(?::[0-9]{0,5})?")
_RTSP = re.compile(rb"\s*[A-Z_]+ +\S+ +RTSP/")
"""aiohttp's parser takes this protocol for HTTP."""


class InvalidRequest(Exception):
    """A request that aiohttp accepts, but that a proxy or an application could misread."""


def application_of(handler: Handler) -> ASGIApp:
    """Return the application for a port with a single handler, which raises no errors."""

    async def application(scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        async with open_resources(request):
            response = await handler(request)
            await response(scope, receive, send)

    return application


def aiohttp_server(application: ASGIApp) -> web.Server:
    """Return the object to which each `Connection` passes its requests. Needs a running loop."""
    return web.Server(partial(_answer, application), request_factory=_make_request)


def _make_request(message: RawRequestMessage, *rest: Any) -> web.BaseRequest:
    """Return aiohttp's request for what its parser has found, without the URL that it has decoded.

    aiohttp fails, and answers nothing, if a request has no target or a host with invalid Punycode.
    Applications get the target as the client sent it, so nobody needs the decoded one.
    """
    message = message._replace(url=URL(), path=message.path or "")
    return web.BaseRequest(message, *rest, loop=asyncio.get_running_loop())  # type: ignore[misc]


async def _answer(application: ASGIApp, request: web.BaseRequest) -> web.StreamResponse:
    """Answer a request. If the application fails, send an error or break the response off."""
    connection = cast("Connection", request.protocol)
    if not connection.is_admitted:
        return _error(503, "busy", "too many connections")
    try:
        scope = _scope(request, connection)
    except InvalidRequest as error:
        return _error(400, "bad-request", str(error))
    exchange = _Exchange(request, connection)
    connection.begin_request()
    try:
        if not await _may_enter(request, scope, connection):
            return _error(503, "busy", "too many large requests without a token")
        await application(scope, exchange.receive, exchange.send)
    except Exception as error:  # noqa: BLE001 - the border of every application
        if not (isinstance(error, ConnectionError) and request.transport is None):
            _log_failure(scope, error)
    finally:
        connection.end_request()
        if request.content.is_eof() and request.content.exception() is None:
            # A body that nobody has read would stay in memory until the next request.
            request.content.read_nowait()
    if exchange.response is None:
        return _error(500, "internal-error", "see the log of the node")
    if not exchange.is_complete:
        # Otherwise aiohttp would send the last chunk, and the body would look complete.
        connection.force_close()
    return exchange.response


async def _may_enter(request: web.BaseRequest, scope: Scope, connection: Connection) -> bool:
    """Charge a request without a valid token to the budget; return whether it may enter."""
    budget = connection.budget
    head_size = len(request.raw_path) + sum(len(k) + len(v) for k, v in request.raw_headers)
    # Most requests cost nothing, so their tokens need not be checked twice. The check gets a copy
    # of the scope, because it makes notes there.
    may_cost = head_size > FREE_HEAD or request.body_exists
    if may_cost and await budget.has_valid_token(Request(dict(scope))):
        connection.note_reader()
        return True
    connection.count_body(request.content)
    if head_size <= FREE_HEAD:
        return not connection.is_body_refused
    # While it waits, the connection can be closed to make room for another, like an idle one.
    connection.wait_for_client(connection.limits.idle_time)
    has_turn = await budget.wait_for_head(connection.address, head_size)
    connection.wait_for_response()
    return has_turn and not (connection.is_body_refused or connection.is_lost)


def _log_failure(scope: Scope, error: Exception) -> None:
    # Errors with a slug are expected, and need no traceback.
    is_expected = hasattr(error, "slug")
    log.error("answering %s: %s", scope["path"], error, exc_info=None if is_expected else error)


def _error(status: int, slug: str, message: str) -> web.Response:
    body = {"error": slug, "message": message}
    response = web.json_response(body, status=status, headers={"server": "dpip"})
    response.force_close()
    return response


def _scope(request: web.BaseRequest, connection: Connection) -> Scope:
    """Return the ASGI scope of a request. Raises InvalidRequest."""
    if request.version not in {HttpVersion10, HttpVersion11} or _RTSP.match(connection.first_bytes):
        raise InvalidRequest("only HTTP/1.1 and HTTP/1.0 are supported")
    if request.content.exception() is not None:
        raise InvalidRequest("invalid chunk")
    coding = request.headers.get("transfer-encoding")
    if coding is not None and (coding.lower() != "chunked" or request.version == HttpVersion10):
        raise InvalidRequest("unsupported transfer coding")
    target = _TARGET.fullmatch(request.raw_path)
    if target is None or not request.raw_path.isascii():
        raise InvalidRequest("the target is neither a path nor a URL")
    headers = [(name.lower(), value.strip(b" \t")) for name, value in request.raw_headers]
    if target["host"] is not None:
        # RFC 9112, section 3.2.2: the host of a whole URL replaces the Host header.
        headers = [(b"host", target["host"].encode()), *(h for h in headers if h[0] != b"host")]
    hosts = [value for name, value in headers if name == b"host"]
    if len(hosts) > 1 or not all(map(_HOST.fullmatch, hosts)):
        raise InvalidRequest("invalid Host header")
    path = target["path"] or "/"
    if path.startswith(_WITH_PREFIX):
        # Here, so that all checks see the same path. Links on pages are relative, and keep it.
        path = path.removeprefix(SETUP_PREFIX)
    return {
        "type": "http",
        CONNECTION_NOTES: connection.notes,
        "asgi": {"version": "3.0", "spec_version": "2.4"},
        "http_version": f"1.{request.version.minor}",
        "method": request.method,
        "scheme": "https" if request.protocol.ssl_context else "http",
        "path": unquote(path),
        "raw_path": path.encode(),
        "query_string": target["query"].encode(),
        "root_path": "",
        "headers": headers,
        "client": connection.ends.client,
        "server": connection.ends.server,
        ON_READER: connection.note_reader,
    }


class _Exchange:
    """Implements `receive` and `send` for one request."""

    def __init__(self, request: web.BaseRequest, connection: Connection) -> None:
        self._request = request
        self._connection = connection
        self._has_more_body = True
        self._expects_continue = (
            request.version == HttpVersion11
            and request.headers.get("expect", "").lower() == "100-continue"
            and not request.content.is_eof()
        )
        self._has_response_body = True
        self._sent = 0
        self.response: web.StreamResponse | None = None
        self.is_complete = False

    async def receive(self) -> Message:
        """Return the next part of the request's body; after the last, wait for the end."""
        if self.is_complete or not self._has_more_body:
            await self._connection.request_ended.wait()
            return {"type": "http.disconnect"}
        content, transport = self._request.content, self._request.transport
        if self._expects_continue and self.response is None and transport is not None:
            self._expects_continue = False
            transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self._connection.wait_for_client(self._connection.limits.body_time)
        try:
            body = await content.readany()
        except (OSError, HttpProcessingError, web.RequestPayloadError) as error:
            is_invalid = not isinstance(error, OSError)
            if is_invalid and self.response is None and transport is not None:
                transport.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
            self._connection.force_close()
            raise ConnectionResetError("the body of the request is incomplete") from error
        finally:
            self._connection.wait_for_response()
        if self._connection.is_body_refused:
            # Its last piece may have been the one that did not fit.
            raise ConnectionResetError("there is no room for the body of the request")
        self._has_more_body = not content.at_eof()
        return {"type": "http.request", "body": body, "more_body": self._has_more_body}

    async def send(self, message: Message) -> None:
        """Send the start of the response, or a part of its body."""
        if self._connection.is_lost:
            raise ConnectionResetError("the client is gone")
        kind = message["type"]
        try:
            if kind == "http.response.start" and self.response is None:
                await self._start(message)
            elif kind == "http.response.body" and self.response is not None:
                await self._write(self.response, message)
            else:
                raise RuntimeError(f"unexpected message {kind}")
        except ConnectionError:
            self._connection.force_close()
            raise

    async def _start(self, message: Message) -> None:
        status, text = message["status"], message.get("reason")
        reason = None if text is None else _UNPRINTABLE.sub(" ", text[:MAX_REASON])
        headers = [
            (name.decode("ascii"), value.decode(errors="replace"))
            for name, value in message.get("headers", ())
        ]
        # `Response` sends the head with the body, so a node that is killed cuts no small page in
        # two. Tools retry a request without a response, but not one with half of it.
        length = next((int(value) for name, value in headers if name == "content-length"), None)
        kind = web.Response if length is not None and length <= WRITE_SIZE else web.StreamResponse
        response = kind(status=status, reason=reason, headers=headers)
        response.headers.setdefault("server", "dpip")
        if self._must_close(response):
            response.force_close()
        self._has_response_body = self._request.method != "HEAD" and status not in {204, 304}
        self._connection.begin_response()
        await response.prepare(self._request)
        self.response = response

    def _must_close(self, response: web.StreamResponse) -> bool:
        request = self._request
        return (
            response.headers.get("connection") == "close"
            # Without "100 Continue" the client may or may not send its body.
            or self._expects_continue
            # aiohttp drops what arrives together with such a request, so the next may begin
            # anywhere.
            or "upgrade" in request.headers
            # HTTP/1.0 has no chunks.
            or (request.version == HttpVersion10 and response.content_length is None)
        )

    async def _write(self, response: web.StreamResponse, message: Message) -> None:
        is_last = not message.get("more_body", False)
        if self._has_response_body:
            body, length = memoryview(message.get("body", b"")), response.content_length
            self._sent += len(body)
            if length is not None and (self._sent > length or (is_last and self._sent < length)):
                raise RuntimeError("the body is not as long as its content-length")
            for start in range(0, len(body), WRITE_SIZE):
                await response.write(body[start : start + WRITE_SIZE])
        if is_last:
            await response.write_eof()
            self.is_complete = True
            # aiohttp does not wait after small responses, of which a client can ask for many.
            await self._request.writer.drain()
            self._connection.request_ended.set()
        else:
            # A fast client never blocks a write, and would keep the loop from all others.
            await asyncio.sleep(0)
