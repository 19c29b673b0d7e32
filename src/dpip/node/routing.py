"""Hands the table of routes (`application.py`) to Starlette's router."""

from __future__ import annotations

from functools import cache, partial
from typing import TYPE_CHECKING, Any

from starlette import routing
from starlette.convertors import PathConvertor, register_url_convertor

from dpip.base.handlers.requests import require_method
from dpip.node.access.policy import nothing_at

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from starlette.requests import Request
    from starlette.responses import Response
    from starlette.types import ASGIApp

    from dpip.base.handlers.responses import Handler
    from dpip.node.access.policy import Endpoint, Route, View

    Protect = Callable[[Route, Callable[[View], Endpoint]], Endpoint]

AND_BELOW = "{_:below}"
"""The end of a route's path for a handler that reads the rest of the path itself."""


class _Rest(PathConvertor):
    # Starlette's `path` drops a final newline, so a handler would get another name than was sent.
    regex = "(?s:.*)"


class _Below(PathConvertor):
    regex = "(?s:/.*)?"


register_url_convertor("rest", _Rest())
register_url_convertor("below", _Below())


def router(
    routes: Iterable[Route], protect: Protect, serve: Callable[[Handler], ASGIApp]
) -> ASGIApp:
    """Return the application for some routes. The first whose path matches answers.

    `protect` applies the access rule of a route. `serve` adds what holds for all requests, also for
    those to unknown paths. It must return an object: Starlette takes a function for a handler.
    """
    rows = [routing.Route(route.path, serve(_handler(route, protect))) for route in routes]
    return routing.Router(rows, redirect_slashes=False, default=serve(_not_found))


def _handler(route: Route, protect: Protect) -> Handler:
    protected = protect(route, partial(_built_later, route))

    async def answer(request: Request) -> Response:
        parameters = {name: text for name, text in request.path_params.items() if name != "_"}
        return await protected(request, **parameters)

    return answer


def _built_later(route: Route, view: View) -> Endpoint:
    """Return a handler that is built at its first request. Most nodes never need some of them."""
    built = cache(partial(route.build, view))

    async def answer(request: Request, *args: Any, **parameters: str) -> Response:
        endpoint = built()
        # Starlette would check the method before the access rule. Its 405 would then tell
        # strangers of a path that does not exist for them.
        if route.methods is not None:
            require_method(request, route.methods)
        return await endpoint(request, *args, **parameters)

    return answer


async def _not_found(request: Request) -> Response:
    raise nothing_at(request)
