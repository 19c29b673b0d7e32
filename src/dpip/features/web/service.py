"""The entry point of the web page: its paths, and a handler that loads it at first use."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.handlers.requests import GET
from dpip.node.access.policy import Access, Route
from dpip.node.interfaces.service import Service
from dpip.node.routing import AND_BELOW

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.features.guard.service import GuardService
    from dpip.features.peers.service import PeersService
    from dpip.features.team.service import TeamService
    from dpip.features.web.application import WebPages
    from dpip.node.core import NodeCore

WEB_PATHS = (
    *("", "search", "project", "network", "members", "mirror"),
    *("sign-in", "static", "uv.toml", "uv.sh"),
)


class WebService(Service):
    """Answers for `WEB_PATHS`. Most nodes are never visited, so the pages load at first use."""

    def __init__(
        self, core: NodeCore, guard: GuardService, peers: PeersService, team: TeamService
    ) -> None:
        self._core = core
        self._features = guard, peers, team
        self.routes = [
            Route(f"/{path}{AND_BELOW}", GET, Access.OWN_CREDENTIALS, lambda _: self.answer)
            for path in WEB_PATHS
        ]
        self._pages: WebPages | None = None

    async def answer(self, request: Request) -> Response:
        """Answer one request."""
        if self._pages is None:
            from dpip.features.web.application import WebPages  # noqa: PLC0415
            from dpip.features.web.views import Views  # noqa: PLC0415

            self._pages = WebPages(self._core, Views(self._core, *self._features))
        return await self._pages.answer(request)

    async def aclose(self) -> None:
        """Stop the work in the background."""
        if self._pages is not None:
            await self._pages.aclose()
