"""The component `pipeline`, which registers handlers in the style of koi-net 2."""

from __future__ import annotations

from dataclasses import dataclass, replace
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
    from ..rid import RIDType


_AFTER_THE_CACHE = {HandlerType.Network, HandlerType.Final}


@dataclass(frozen=True, eq=False)
class _Component:
    """A handler component for the processor. It may set its filters after it has registered."""

    component: Any
    handler_type: HandlerType
    func: HandlerFunction

    def wants_type(self, kind: RIDType) -> bool:
        return not self.component.rid_types or kind in self.component.rid_types

    def wants_event(self, kobj: ProcessedObject) -> bool:
        return not self.component.event_types or kobj.event_type in self.component.event_types


class KnowledgePipeline:
    """Adds handlers to those of the processor: functions, and components with a `handle` method."""

    def __init__(self, node: NodeInterface) -> None:
        self._cache = node.cache
        self.context = HandlerContext(node=node)
        self.knowledge_handlers: list[Any] = node.processor.handlers
        self._remembering = FunctionHandler(self._remember, HandlerType.Bundle)
        self._previous: Bundle | None = None

    def register_handler(self, handler: Any, rid_types: Any = None, event_types: Any = None) -> Any:
        """Add a handler component; or, with a `HandlerType`, decorate a function `(ctx, kobj)`."""
        if not isinstance(handler, HandlerType):
            func = self._adapt(handler.handle, handler.handler_type)
            self.knowledge_handlers.append(_Component(handler, handler.handler_type, func))
            return None

        def decorator(func: Any) -> Any:
            self.add_function(FunctionHandler(func, handler, rid_types, event_types=event_types))
            return func

        return decorator

    def add_function(self, handler: FunctionHandler) -> None:
        """Add a default handler, or that of a function `(ctx, kobj)`."""
        if handler not in STANDARD_HANDLERS:
            func = self._adapt(partial(handler.func, self.context), handler.handler_type)
            handler = replace(handler, func=func)
        self.knowledge_handlers.append(handler)

    def _remember(self, _: Any, kobj: ProcessedObject) -> None:
        """Keep the bundle that is about to be replaced, for `prev_bundle`.

        The processor handles no other object between this call and the Final phase.
        """
        self._previous = self._cache.read(kobj.rid)

    def _adapt(
        self, handle: Callable[[KnowledgeObject], Any], phase: HandlerType
    ) -> HandlerFunction:
        is_late = phase in _AFTER_THE_CACHE
        if is_late and self._remembering not in self.knowledge_handlers:
            self.knowledge_handlers.append(self._remembering)

        def run(_: Any, kobj: ProcessedObject) -> ProcessedObject | StopChain | None:
            is_update = is_late and kobj.normalized_event_type == EventType.UPDATE
            previous = self._previous if is_update else None
            if previous is not None and previous.rid != kobj.rid:
                previous = None
            result = handle(for_handler(kobj, previous))
            if not isinstance(result, KnowledgeObject):
                return result  # type: ignore[no-any-return]
            return kobj.model_copy(update={name: getattr(result, name) for name in CHANGEABLE})

        return run
