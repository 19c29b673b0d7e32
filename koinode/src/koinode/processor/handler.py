"""Handler classes, under the module name of the original package."""

from __future__ import annotations

from ..context import HandlerContext
from ..knowledge import (
    STOP_CHAIN,
    HandlerFunction,
    HandlerType,
    KnowledgeHandler,
    KnowledgeObject,
    StopChain,
)
from ..protocol.event import EventType

__all__ = [
    "STOP_CHAIN",
    "EventType",
    "HandlerContext",
    "HandlerFunction",
    "HandlerType",
    "KnowledgeHandler",
    "KnowledgeObject",
    "StopChain",
]
