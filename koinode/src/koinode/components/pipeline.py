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
    from collections.abc import Callable, Sequence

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
        self._processor = node.processor
        self._processor.prepare_handlers = self._prepare
        self.context = HandlerContext(node=node)
        self._needs_previous = False
        self._previous: Bundle | None = None

    @property
    def knowledge_handlers(self) -> list[Any]:
        """The processor's handlers, in order. As in koi-net 2, a node may change this list."""
        return self._processor.handlers

    @knowledge_handlers.setter
    def knowledge_handlers(self, handlers: list[Any]) -> None:
        self._processor.handlers = handlers

    def register_handler(self, handler: Any, rid_types: Any = None, event_types: Any = None) -> Any:
        """Add a handler component; or, with a `HandlerType`, decorate a function `(ctx, kobj)`."""
        if not isinstance(handler, HandlerType):
            self.knowledge_handlers.append(handler)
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

    def _prepare(self, handlers: Sequence[Any]) -> list[Any]:
        """Return the list `knowledge_handlers` in the form that the processor can run."""
        prepared: list[Any] = []
        seen: set[int] = set()
        for handler in handlers:
            if isinstance(handler, FunctionHandler):
                prepared.append(handler)
            elif id(handler) not in seen:  # it registers itself, and a node may add it again
                seen.add(id(handler))
                func = self._adapt(handler.handle, handler.handler_type)
                prepared.append(_Component(handler, handler.handler_type, func))
        if self._needs_previous:
            prepared.append(FunctionHandler(self._remember, HandlerType.Bundle))
        return prepared

    def _remember(self, _: Any, kobj: ProcessedObject) -> None:
        """Keep the bundle that is about to be replaced, for `prev_bundle`.

        The processor handles no other object between this call and the Final phase.
        """
        self._previous = self._cache.read(kobj.rid)

    def _adapt(
        self, handle: Callable[[KnowledgeObject], Any], phase: HandlerType
    ) -> HandlerFunction:
        is_late = phase in _AFTER_THE_CACHE
        self._needs_previous |= is_late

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
