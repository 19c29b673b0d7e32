"""The entry point of the web page: its paths, its data sources, and its shutdown."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.mirror.files.traffic import Traffic
    from dpip.node.access.visitors import Visitor
    from dpip.node.guarding import Guarding
    from dpip.node.index import Index
    from dpip.node.monitoring.status import Readiness
    from dpip.node.stores import Stores
    from dpip.node.web.application import WebApplication
    from dpip.peers.peer import PeerStatus
    from dpip.settings import Settings
    from dpip.simple.server.asgi import Receive, Scope, Send

WEB_PATHS = ("", "search", "project", "network", "mirror", "sign-in", "events", "static")


@dataclass(slots=True)
class WebSite:
    """The application for `WEB_PATHS`. Most nodes are never visited, so it loads at first use."""

    settings: Settings
    stored: Stores
    index: Index
    readiness: Readiness
    guarding: Guarding
    traffic: Traffic
    peers: Callable[[], list[PeerStatus]]
    identify: Callable[[Scope], Visitor]
    stop: asyncio.Event = field(default_factory=asyncio.Event)
    """Ends the event streams, for which a server that stops would wait."""
    _application: WebApplication | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if self._application is None:
            from dpip.node.web.application import WebApplication

            self._application = WebApplication(self)
        await self._application(scope, receive, send)

    async def aclose(self) -> None:
        """Delete the search index."""
        if self._application is not None:
            await self._application.aclose()
