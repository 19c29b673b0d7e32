"""KOI-net nodes: a complete implementation of the protocol, plain (1.0) and signed (1.1 to 2.1).

Nodes exchange events about the objects that they hold. Queues are durable, the cache is SQLite,
and delivery is concurrent. Start with `NodeInterface`; `server` adds the web server of a full
node, `testing` runs whole networks in one process.
"""

from __future__ import annotations

from .bundle import Bundle, Manifest
from .cache import BundleCache, Cache
from .errors import KoiError
from .knowledge import STOP_CHAIN, HandlerType, KnowledgeHandler, KnowledgeObject, KnowledgeSource
from .node import NodeInterface
from .protocol.event import Event, EventType
from .rid import HTTP, HTTPS, ORN, RID, KoiNetEdge, KoiNetNode, RIDType

__all__ = [
    "HTTP",
    "HTTPS",
    "ORN",
    "RID",
    "STOP_CHAIN",
    "Bundle",
    "BundleCache",
    "Cache",
    "Event",
    "EventType",
    "HandlerType",
    "KnowledgeHandler",
    "KnowledgeObject",
    "KnowledgeSource",
    "KoiError",
    "KoiNetEdge",
    "KoiNetNode",
    "Manifest",
    "NodeInterface",
    "RIDType",
]
