"""The entry point of the web page: its paths, and a handler that loads it at first use."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.features.web.application import WebPages
    from dpip.features.web.site import WebSite

WEB_PATHS = ("", "search", "project", "network", "mirror", "sign-in", "events", "static", "uv.toml")


class LazyWebPages:
    """Answers for `WEB_PATHS`. Most nodes are never visited, so the pages load at first use."""

    def __init__(self, site: WebSite) -> None:
        self.site = site
        self._pages: WebPages | None = None

    async def answer(self, request: Request) -> Response:
        """Answer one request."""
        if self._pages is None:
            from dpip.features.web.application import WebPages  # noqa: PLC0415

            self._pages = WebPages(self.site)
        return await self._pages.answer(request)

    async def aclose(self) -> None:
        """Delete the search index."""
        if self._pages is not None:
            await self._pages.aclose()
