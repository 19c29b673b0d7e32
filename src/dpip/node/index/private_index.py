"""`/private/`: an index of only those projects that do not come from upstream alone.

A project names it once, in front of the public index. uv asks it for every name, also for those
that other packages need, and goes on to the public index after a 404. So private packages find
each other, and public ones keep their URLs in the lock file.

That makes a 404 a statement: "this name is public". It is never the answer for a private name,
even one without files, nor to somebody who may not know which names are private. The one exception
is for `uv publish`, which asks no other index (`node/access/error_answers.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.node.index.extended_pages import ExtendedPages
from dpip.simple.model import ProjectEntry
from dpip.simple.repository import CredentialsRequired, ProjectNotFound
from dpip.simple.routing import DEFAULT_SOURCE, project_of, uploads_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.simple.page import Page, PageRequest, PageSource
    from dpip.simple.routing import Routes


class NoPrivateFiles(DpipError):
    """A name is private, but has no files. No other index may be asked for it."""

    slug = "no-private-files"
    # uv goes on to its next index after a 404, and shows words of its own for a 403.
    http_status = 409
    default_hint = "check the name, or upload the project"


class PrivateIndex:
    """The PageSource for readers. With `source`, it has only the names of that source."""

    def __init__(self, pages: PageSource, routes: Callable[[], Routes], source: str = "") -> None:
        self._pages = ExtendedPages(pages, routes)
        self._routes = routes
        self._source = source

    async def get(self, request: PageRequest) -> Page:
        """Return a page. Raises ProjectNotFound for public names, and NoPrivateFiles."""
        name = request.name
        if not self._has(name):
            raise ProjectNotFound(f"{name!r} is not a private project")
        try:
            return await self._pages.get(request)
        except ProjectNotFound as error:
            raise NoPrivateFiles(error.message) from None

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield the projects that the routing table names one by one, as it does all uploads."""
        for name in sorted(set(map(project_of, self._routes().names))):
            if self._has(name):
                yield ProjectEntry(name)

    def _has(self, name: str) -> bool:
        routes = self._routes()
        source = routes.source_of(uploads_of(name) if routes.extends(name) else name)
        return source == self._source if self._source else source != DEFAULT_SOURCE


async def require_credentials(_request: Request, name: str = "") -> Response:
    """Answer somebody who is no reader, whatever the name is."""
    del name
    # Tools show only the message.
    raise CredentialsRequired(
        "this index needs credentials: run `dpip join`, or use `__token__` with a token of the node"
    )
