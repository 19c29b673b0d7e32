"""Components that receive events: the web server of a full node, the poller of a partial node."""

from __future__ import annotations

import socket
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any

from ..errors import InvalidConfig, QueueFull, missing_extra
from ..knowledge import KnowledgeSource
from ..protocol.consts import PREFIX
from ..server import STOP_SECONDS
from ..server import app as protocol_app
from .interfaces import ThreadedComponent

if TYPE_CHECKING:
    import uvicorn
    from fastapi import APIRouter, FastAPI

    from ..node import NodeInterface
    from ..protocol.event import Event

START_SECONDS = 10.0
BURST_INTERVAL = 0.25
"""Seconds between polls while they return events."""
MAX_PORTS = 100


@dataclass
class NodeServer(ThreadedComponent):
    """The web server. Subclass it and add routes to `app` in `__post_init__`.

    `app` is a FastAPI application, created on first use. Requests that match none of its routes
    go to the protocol's endpoints. `config` is a `FullNodeConfig`.
    """

    node: NodeInterface
    config: Any

    server: uvicorn.Server | None = field(init=False, default=None)

    def __post_init__(self) -> None:
        """Do nothing; a subclass that overrides this must call it first."""

    @cached_property
    def app(self) -> FastAPI:
        """The FastAPI application, for additional routes."""
        try:
            from fastapi import FastAPI  # noqa: PLC0415 (optional)
        except ImportError as error:
            raise missing_extra() from error
        return FastAPI(title=self.config.koi_net.node_name)

    @cached_property
    def router(self) -> APIRouter:
        """Routes below `/koi-net`."""
        try:
            from fastapi import APIRouter  # noqa: PLC0415 (optional)
        except ImportError as error:
            raise missing_extra() from error
        return APIRouter(prefix=PREFIX)

    def application(self) -> Any:
        """Return the ASGI application that is served."""
        prefix = (self.config.server.path or PREFIX).rstrip("/")
        protocol = protocol_app(self.node, prefix=prefix, lifespan=False)
        if "router" in vars(self):
            self.app.include_router(self.router)
        if "app" not in vars(self):
            return protocol
        self.app.mount("/", protocol)
        return self.app

    def start(self) -> None:
        """Start listening; if the configured port is taken, use the next free one."""
        import uvicorn  # noqa: PLC0415 (slow, and not needed by partial nodes)

        listener = self._listen()
        options: dict[str, Any] = {"lifespan": "off", "log_config": None, "access_log": False}
        options["timeout_graceful_shutdown"] = STOP_SECONDS
        self.server = uvicorn.Server(uvicorn.Config(self.application(), **options))
        self._listener = listener
        super().start()
        deadline = time.monotonic() + START_SECONDS
        while not self.server.started and not self.shutdown_signal.is_set():
            if time.monotonic() > deadline:
                raise InvalidConfig(f"the web server did not start in {START_SECONDS:.0f} s")
            time.sleep(0.01)

    def run(self) -> None:
        """Serve until `stop` is called."""
        assert self.server is not None
        self.server.run(sockets=[self._listener])

    def stop(self) -> None:
        """Finish the requests in progress, and close the port."""
        if self.server is not None:
            self.server.should_exit = True
        super().stop()

    def _listen(self) -> socket.socket:
        server = self.config.server
        profile = self.config.koi_net.node_profile
        derived = profile.base_url == server.url
        wanted = server.port
        if not derived and (profile.base_url or "").startswith(f"http://{server.host}:"):
            # The first start writes base_url into the file, where it outlives a change of the port.
            self.log.warning(
                "this node listens at %s, but peers will connect to %s; unless that is a proxy,"
                " remove koi_net.node_profile.base_url from config.yaml",
                server.url,
                profile.base_url,
            )
        family = socket.AF_INET6 if ":" in server.host else socket.AF_INET
        for port in range(wanted, min(wanted + (MAX_PORTS if derived else 1), 1 << 16)):
            try:
                listener = socket.create_server((server.host, port), family=family, backlog=2048)
            except OSError as error:
                problem = error
                continue
            # Connections inherit this. asyncio does not set it on sockets from create_server, and
            # without it every response waits 40 ms for the acknowledgement of its headers.
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            server.port = listener.getsockname()[1]
            if server.port != wanted:
                if wanted:
                    self.log.info("port %d is taken, using %d", wanted, server.port)
                profile.base_url = self.node.identity.profile.base_url = server.url
            return listener
        raise InvalidConfig(
            f"server.host, server.port: cannot listen on {server.host}:{wanted}: {problem}"
        )


@dataclass
class NodePoller(ThreadedComponent):
    """Polls the peers of a partial node every `poller.polling_interval` seconds."""

    node: NodeInterface
    config: Any

    _unqueued: deque[Event] | None = field(init=False, default=None)
    """Received events for which the queue had no room. The next poll would confirm them."""

    def run(self) -> None:
        """Poll until the node stops."""
        while not self.shutdown_signal.is_set():
            begun = time.monotonic()
            interval = self.config.poller.polling_interval
            if self.poll():
                # A burst comes in portions, so there may be more.
                interval = min(interval, BURST_INTERVAL)
            self.shutdown_signal.wait(max(0.0, interval - (time.monotonic() - begun)))

    def poll(self) -> bool:
        """Poll once, and queue the events received; return whether there were any."""
        events = self._unqueued = self._unqueued or deque(self.node.network.poll_neighbors())
        has_events = bool(events)
        with suppress(QueueFull):
            while events:
                self.node.processor.handle(event=events[0], source=KnowledgeSource.External)
                events.popleft()
        return has_events
