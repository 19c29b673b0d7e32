"""Where every request to a node begins and ends: its handler runs, and its response is sent."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from starlette.requests import Request

from dpip.base.errors import DiskFull, DpipError
from dpip.base.handlers.requests import open_resources
from dpip.base.handlers.responses import ErrorResponse
from dpip.base.system.files import NO_SPACE
from dpip.ipc.relay_protocol import DO_NOT_RETRY, PASS_THROUGH
from dpip.node.access.access_control import HostNotAllowed
from dpip.node.access.error_answers import error_response, stopping_tool
from dpip.simple.repository import AccessDenied, UpstreamInvalid, UpstreamUnavailable
from dpip.simple.server import STALE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.responses import Response
    from starlette.types import Message, Receive, Scope, Send

    from dpip.base.handlers.responses import Handler
    from dpip.node.monitoring.metrics import RequestStats

log = logging.getLogger(__name__)
_LONGEST_PATH = 200
_STALE = {(name.encode(), value.encode()) for name, value in STALE.items()}


class InternalError(DpipError):
    """An unexpected error in the node; its log has the details."""

    default_hint = "see the log of the node"


class RequestMonitor:
    """The ASGI application for a handler.

    It counts each request in `stats`, and logs failures. It is the one place that turns the errors
    of handlers into responses. `routes` are the first path segments that have statistics of their
    own; all others count as "other", so that clients cannot create labels. `public_hosts` returns
    the hosts that an error of upstream may name to everybody.
    """

    def __init__(
        self,
        handler: Handler,
        stats: RequestStats,
        is_owner: Callable[[Request], bool],
        routes: frozenset[str] = frozenset(),
        public_hosts: Callable[[], Awaitable[frozenset[str]]] | None = None,
    ) -> None:
        self._handler = handler
        self._stats = stats
        self._is_owner = is_owner
        self._routes = routes
        self._public_hosts = public_hosts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        request = Request(scope, receive)
        began, status = time.perf_counter(), 0
        path = request["path"][:_LONGEST_PATH]
        refused: DpipError | None = None
        broke_off = is_stale = False

        # Only what is sent tells whether a response has begun, and which status koinode gave it.
        async def noting(message: Message) -> None:
            nonlocal status, is_stale
            if message["type"] == "http.response.start":
                status = message["status"]
                is_stale = not _STALE.isdisjoint(message.get("headers", ()))
            await send(message)

        async def deliver(response: Response) -> None:
            nonlocal refused
            if isinstance(response, ErrorResponse):
                self._note_error(f"{request.method} {path}", response)
                # With this status, another host answers in place of the node.
                refused = response.error if response.status_code != PASS_THROUGH else None
            await response(scope, receive, noting)

        try:
            async with open_resources(request):
                await deliver(await self._handler(request))
        except ConnectionError:
            # The client is gone.
            raise
        except Exception as raised:  # noqa: BLE001 - the border of every handler
            error, broke_off = _as_dpip_error(raised, path), bool(status)
            if broke_off:
                # The server closes the connection, because the response is incomplete.
                self._note_broken_off(path, error)
                # The tool sees a broken connection, or a wrong hash, so the command has to give the
                # reason.
                refused = error
            else:
                error = stopping_tool(error, request)
                await deliver(await self._error_response(error, request))
        finally:
            seconds = time.perf_counter() - began
            log.debug("%s %s: HTTP %d in %.3f s", request.method, path, status, seconds)
            is_fault = status >= 500 or status == DO_NOT_RETRY or isinstance(refused, AccessDenied)
            failed = broke_off or (is_fault and refused is not None)
            segment = path[1:].partition("/")[0]
            route = segment if segment in self._routes else "other"
            self._stats.count(route, status, seconds, failed=failed)
            self._stats.recent.add(
                request, began, refused, is_passed_on=status == PASS_THROUGH, is_stale=is_stale
            )

    def _note_broken_off(self, path: str, error: DpipError) -> None:
        self._stats.errors.labels(error.slug).inc()
        cause = f"broke off {path}: {error.slug}"
        log.warning("broke off %s: %s", path, error.message, extra={"cause": cause})

    async def _error_response(self, error: DpipError, request: Request) -> ErrorResponse:
        is_owner = self._is_owner(request)
        is_of_upstream = isinstance(error, UpstreamInvalid | UpstreamUnavailable)
        # To find out where PyPI is may start a pip, so other errors do without.
        hosts: frozenset[str] = frozenset()
        if self._public_hosts and is_of_upstream and not is_owner:
            hosts = await self._public_hosts()
        return error_response(error, for_owner=is_owner, public_hosts=hosts, request=request)

    def _note_error(self, asked: str, response: ErrorResponse) -> None:
        """Count an error response, and log it unless it is the client's fault."""
        error, status = response.error, response.status_code
        self._stats.errors.labels(error.slug).inc()
        if isinstance(error, HostNotAllowed):
            # This is mostly a missing setting. All names share a cause, so none can flood the log.
            self._stats.refused_hosts.add(error.hostname)
            text = "refused a request for the host name %r, which is not in allowed_hosts"
            log.warning(text, error.hostname, extra={"cause": error.slug})
        if status < 500 and not isinstance(error, UpstreamInvalid | UpstreamUnavailable):
            return
        log.warning(
            "%s failed: %s (%s, HTTP %d)",
            asked,
            error.message,
            error.slug,
            status,
            # The text of the error may differ each time.
            extra={"cause": f"{asked}: {error.slug}"},
        )


def _as_dpip_error(error: Exception, path: str) -> DpipError:
    """Return the error for the client. The details of an unexpected one are only for the log."""
    if isinstance(error, DpipError):
        return error
    if isinstance(error, OSError) and error.errno in NO_SPACE:
        return DiskFull("the server's disk is full", hint="free some space there, and try again")
    log.error("answering %s: %s", path, error, exc_info=error)
    return InternalError("the node failed to answer")
