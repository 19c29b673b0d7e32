"""Routing of requests by method and path, with Starlette. Failures are `DpipError`s."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from starlette import routing
from starlette.convertors import PathConvertor, register_url_convertor
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request

from dpip.simple.repository import FileNotFound
from dpip.simple.server.asgi import BadRequest, MethodNotAllowed

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.simple.server.asgi import Receive, Scope, Send

Handler = Callable[..., Awaitable[None]]
"""Called with scope, receive and send, and the parameters of the path as keywords."""


class _Rest(PathConvertor):
    # Starlette's `path` drops a final newline, so access control would have checked another name.
    regex = "(?s:.*)"


register_url_convertor("rest", _Rest())


class Router:
    """An ASGI application from a table such as `{"GET /files/{key}/{filename}": handler}`.

    GET includes HEAD, and a pattern without a method takes all. `{name:rest}` matches the rest of
    the path, with slashes; the parameter `_` is not passed on. The first match wins.
    """

    def __init__(self, table: Mapping[str, Handler]) -> None:
        routes = []
        for pattern, handler in table.items():
            *methods, path = pattern.split()
            routes.append(routing.Route(path, _Endpoint(handler), methods=methods or None))
        self._router = routing.Router(routes, redirect_slashes=False, default=_not_found)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request. Raises FileNotFound, MethodNotAllowed, and what handlers raise."""
        # With "app", Starlette raises for a wrong method instead of answering in its own format.
        scope.update(app=self, path_params={})
        try:
            await self._router(scope, receive, send)
        except HTTPException as error:
            allowed = ", ".join(sorted((error.headers or {})["Allow"].split(", ")))
            message = f"method {scope['method'][:20]} is not allowed"
            raise MethodNotAllowed(message, allowed=allowed) from None


@dataclass(frozen=True, slots=True)
class _Endpoint:
    handler: Handler

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        parameters = {name: text for name, text in scope["path_params"].items() if name != "_"}
        await self.handler(scope, receive, send, **parameters)


async def _not_found(scope: Scope, _receive: Receive, _send: Send) -> None:
    raise FileNotFound(f"there is nothing at {scope['path'][:200]!r}")


async def read_body(scope: Scope, receive: Receive, limit: int) -> bytes:
    """Return the body of a request. Raises BadRequest if it is cut off or above `limit` bytes."""
    body = bytearray()
    try:
        async for piece in Request(scope, receive).stream():
            body += piece
            if len(body) > limit:
                raise BadRequest("the request is too large")
    except ClientDisconnect:
        raise BadRequest("the request is incomplete") from None
    return bytes(body)
