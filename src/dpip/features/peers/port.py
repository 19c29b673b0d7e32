"""Opens the peer port and looks for peers as the settings say, also while the node runs.

Only `lan` and `cluster` open the port. It serves nothing but peers, so the node's index, web page
and gateway stay on `host`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip.base.errors import PortTaken
from dpip.node.http.asgi_adapter import application_of
from dpip.node.http.limits import Limits
from dpip.node.http.server import serve
from dpip.settings import cluster_address

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from starlette.types import ASGIApp

    from dpip.base.handlers.responses import Handler
    from dpip.features.peers.network import PeerNetwork
    from dpip.node.http.stranger_budget import StrangerBudget
    from dpip.settings import Settings

log = logging.getLogger(__name__)
MAX_CONNECTIONS = 2048
LIVE_SETTINGS = ("lan", "cluster", "peer_port", "cluster_secret")


class PeerPort:
    """Runs the search of `network`, and `handler` on the peer port."""

    def __init__(
        self, settings: Settings, network: PeerNetwork, handler: Handler, budget: StrangerBudget
    ) -> None:
        self._settings = settings
        self._network = network
        self._application = application_of(handler)
        self._budget = budget
        self._changed = asyncio.Event()

    def apply(self, settings: Settings) -> None:
        """Start again, after one of `LIVE_SETTINGS` has changed. Downloads wait for the peers."""
        self._settings = settings
        self._network.expect_search()
        self._changed.set()

    async def run(self) -> None:
        """Take part in the network until cancelled."""
        while True:
            self._changed.clear()
            self._network.expect_search()
            async with _listening(self._application, self._settings, self._budget) as port:
                searching = asyncio.create_task(self._network.search(self._settings, port))
                either = [searching, asyncio.create_task(self._changed.wait())]
                try:
                    await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
                    if searching.done():
                        searching.result()
                finally:
                    for task in either:
                        task.cancel()
                    await asyncio.wait(either)


@contextlib.asynccontextmanager
async def _listening(
    application: ASGIApp, settings: Settings, budget: StrangerBudget
) -> AsyncIterator[int]:
    """Serve on the peer port, or on a free one if that is taken; yield the port, 0 for none."""
    if not (settings.lan or settings.cluster):
        yield 0
        return
    stop = asyncio.Event()
    url: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    is_local = not settings.lan and cluster_address(settings.cluster)[0] == "127.0.0.1"

    async def serve_on(port: int) -> None:
        try:
            await serve(
                application,
                host="127.0.0.1" if is_local else "",
                port=port,
                ready=url.set_result,
                stop=stop,
                limits=Limits(connections=MAX_CONNECTIONS),
                budget=budget,
                grace=0.0,
            )
        except PortTaken:
            if not port:
                raise
            await serve_on(0)

    server = asyncio.create_task(serve_on(settings.peer_port))
    try:
        either: list[asyncio.Future[Any]] = [server, url]
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        if server.done():
            server.result()
        port = urlsplit(url.result()).port or 0
        log.info("sharing public files with peers on port %d", port)
        yield port
    finally:
        stop.set()
        await asyncio.wait([server])
