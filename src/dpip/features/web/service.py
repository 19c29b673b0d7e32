"""The entry point of the web page: its paths, and a handler that loads it at first use."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dpip.base.handlers.requests import GET
from dpip.features.web.site import WebSite
from dpip.features.web.visitors import identify
from dpip.node.access.policy import Access, Route
from dpip.node.routing import AND_BELOW
from dpip.node.service import Service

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
        self.site = WebSite(
            core.settings,
            core.stored,
            core.index,
            core.readiness,
            guard,
            traffic=core.traffic,
            peers=peers,
            identify=partial(identify, core.access, core.owner),
            maintenance=core.maintenance,
            team=team,
            defaults=core.defaults,
        )
        self.routes = [
            Route(f"/{path}{AND_BELOW}", GET, Access.OWN_LOGIN, lambda _: self.answer)
            for path in WEB_PATHS
        ]
        self._pages: WebPages | None = None

    async def answer(self, request: Request) -> Response:
        """Answer one request."""
        if self._pages is None:
            from dpip.features.web.application import WebPages  # noqa: PLC0415

            self._pages = WebPages(self.site)
        return await self._pages.answer(request)

    async def aclose(self) -> None:
        """Stop the work in the background."""
        if self._pages is not None:
            await self._pages.aclose()
