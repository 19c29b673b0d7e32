"""The component `pipeline`, which registers handlers in the style of koi-net 2."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from ..bundle import Bundle
from ..context import HandlerContext
from ..knowledge import HandlerType
from ..knowledge import KnowledgeHandler as FunctionHandler
from ..knowledge import KnowledgeObject as ProcessedObject
from ..processor.default_handlers import STANDARD_HANDLERS
from ..protocol.event import EventType
from ..protocol.knowledge_object import KnowledgeObject
from .objects import CHANGEABLE, for_handler

if TYPE_CHECKING:
    from collections.abc import Callable

    from ..knowledge import HandlerFunction, StopChain
    from ..node import NodeInterface


class KnowledgePipeline:
    """The handlers of a node, in order: functions, and components with a `handle` method."""

    def __init__(self, node: NodeInterface) -> None:
        self._node = node
        self.context = HandlerContext(node=node)
        self.knowledge_handlers: list[Any] = list(node.processor.handlers)
        self._previous: Bundle | None = None

    def register_handler(self, handler: Any, rid_types: Any = None, event_types: Any = None) -> Any:
        """Add a handler component; or, with a `HandlerType`, decorate a function `(ctx, kobj)`."""
        if not isinstance(handler, HandlerType):
            self.knowledge_handlers.append(handler)
            return None

        def decorator(func: Any) -> Any:
            made = FunctionHandler(func, handler, rid_types, event_types=event_types)
            self.knowledge_handlers.append(self.with_context(made))
            self.install()
            return func

        return decorator

    def with_context(self, handler: FunctionHandler) -> FunctionHandler:
        """Return the handler of a function `(ctx, kobj)` as one that the processor can run."""
        return replace(handler, func=self._call(partial(handler.func, self.context)))

    def install(self) -> None:
        """Register the current list `knowledge_handlers` with the processor."""
        handlers = [
            handler
            if isinstance(handler, FunctionHandler)
            else FunctionHandler(
                self._call(handler.handle),
                handler.handler_type,
                handler.rid_types,
                event_types=handler.event_types,
            )
            for handler in self.knowledge_handlers
        ]
        late = {HandlerType.Network, HandlerType.Final}
        if any(one.handler_type in late and one not in STANDARD_HANDLERS for one in handlers):
            handlers.append(FunctionHandler(self._remember, HandlerType.Bundle))
        self._node.processor.handlers[:] = handlers

    def _remember(self, _: Any, kobj: ProcessedObject) -> None:
        """Keep the bundle that an update is about to replace, for `prev_bundle`.

        The processor handles no other object between this call and the Final phase.
        """
        update = kobj.normalized_event_type == EventType.UPDATE
        self._previous = self._node.cache.read(kobj.rid) if update else None

    def _call(self, handle: Callable[[KnowledgeObject], Any]) -> HandlerFunction:
        def run(_: Any, kobj: ProcessedObject) -> ProcessedObject | StopChain | None:
            previous = self._previous
            if previous is not None and previous.rid != kobj.rid:
                previous = None
            result = handle(for_handler(kobj, previous))
            if not isinstance(result, KnowledgeObject):
                return result  # type: ignore[no-any-return]
            return kobj.model_copy(update={name: getattr(result, name) for name in CHANGEABLE})

        return run
