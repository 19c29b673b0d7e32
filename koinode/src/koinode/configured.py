"""`NodeInterface(config=…)`: the constructor of koi-net 1.0 and 1.1."""

from __future__ import annotations

from functools import cached_property, partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from . import routes
from .components import Effector, EventQueue, KnowledgePipeline, KobjQueue, NetworkResolver
from .messages import receive
from .node import NodeInterface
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
        self._receive = partial(receive, self)
        routes.attach(self.identity.rid, self._receive)
        config.save_to_yaml()

    # koi-net 1.1

    @cached_property
    def effector(self) -> Effector:
        """Dereferences RIDs."""
        return Effector(self)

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
        return SimpleNamespace(run=lambda: serve(self, host=address.host, port=address.port))


__all__ = ["ConfiguredNode"]
