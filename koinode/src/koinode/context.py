"""`HandlerContext`: the first argument of handler functions `(ctx, kobj)`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    from .cache import BundleCache
    from .identity import NodeIdentity
    from .network.graph import NetworkGraph
    from .network.request_handler import RequestHandler


class HandlerContext:
    """The parts of the node that runs the handler, as attributes.

    `node` is the `NodeInterface`. The classes of `kobj_queue`, `event_queue`, `resolver` and
    `effector` are in `koinode.components`.
    """

    node: Any
    config: Any
    identity: NodeIdentity
    cache: BundleCache
    graph: NetworkGraph
    kobj_queue: Any
    event_queue: Any
    request_handler: RequestHandler
    resolver: Any
    effector: Any

    def __init__(self, **parts: Any) -> None:
        vars(self).update(parts)

    @property
    def config_loader(self) -> Any:
        """The configuration; `save_to_yaml()` writes it."""
        return self.config

    @property
    def handle(self) -> Callable[..., None]:
        """Queue an object: the same as `kobj_queue.push`."""
        push: Callable[..., None] = self.kobj_queue.push
        return push


__all__ = ["HandlerContext"]
