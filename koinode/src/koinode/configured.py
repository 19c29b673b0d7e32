"""`NodeInterface(config=…)`: the constructor of koi-net 1.0 and 1.1."""

from __future__ import annotations

from functools import cached_property
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from . import routes
from .components import Effector, EventQueue, KnowledgePipeline, KobjQueue, NetworkResolver
from .messages import Message, receive
from .node import NodeInterface
from .protocol.api_models import EventsPayload
from .protocol.consts import PREFIX
from .protocol.wire import plain_payload
from .responder import REQUESTS
from .server import serve


class ConfiguredNode(NodeInterface):
    """A node made from a `NodeConfig`; paths are relative to the working directory.

    It accepts peers of every protocol version, unless the configuration forbids it.
    """

    def __init__(self, config: Any, **options: Any) -> None:
        self.config = config
        given = config.node_arguments(Path())
        if config.koi_net.allow_unsigned is None:
            given["allow_unsigned"] = True
        super().__init__(**given, **options)
        config.adopt(self.identity)
        routes.attach(self.identity.rid, self)
        config.save_to_yaml()

    def read_signed(self, body: bytes, kind: Any) -> Message[Any]:
        """Verify a signed message to a route with models."""
        return receive(self, body, kind)

    def check_unsigned(self, model: object, *, is_answering: bool) -> None:
        """Apply the rules of the node's own server to a plain request to a route with models."""
        # Events are also the response to a poll, which FastAPI may validate again.
        is_broadcast = isinstance(model, EventsPayload) and not is_answering
        if is_broadcast or type(model) in REQUESTS.values():
            receive(self, plain_payload(model), type(model))

    def close(self) -> None:
        """Stop, and close the database: for programs that continue without the node."""
        routes.detach(self.identity.rid)
        super().close()

    # koi-net 1.1

    @cached_property
    def effector(self) -> Effector:
        """Dereferences RIDs."""
        return Effector(self, NetworkResolver(self), KobjQueue(self))

    @cached_property
    def pipeline(self) -> KnowledgePipeline:
        """Registers handler functions `(ctx, kobj)`."""
        pipeline = KnowledgePipeline(self)
        vars(pipeline.context).update(
            config=self.config,
            identity=self.identity,
            cache=self.cache,
            graph=self.graph,
            kobj_queue=KobjQueue(self),
            event_queue=EventQueue(self),
            request_handler=self.network.request_handler,
            resolver=NetworkResolver(self),
            effector=self.effector,
        )
        return pipeline

    @property
    def server(self) -> Any:
        """`server.run()` serves the node until it is interrupted."""
        address = self.config.server
        prefix = (address.path or PREFIX).rstrip("/")
        return SimpleNamespace(
            run=lambda: serve(self, host=address.host, port=address.port, prefix=prefix)
        )


__all__ = ["ConfiguredNode"]
