"""Components of `FullNode` and `PartialNode`, which other components request by parameter name.

The names are those of koi-net 2. Each is a thin layer over the `NodeInterface`, which is itself
available as the component `node`.
"""

from __future__ import annotations

from ..cache import Cache
from ..context import HandlerContext
from ..identity import NodeIdentity
from ..network.graph import NetworkGraph
from ..network.request_handler import RequestHandler
from ..network.response_handler import ResponseHandler
from .effector import Effector, HTTPDerefHandler, NetworkResolver
from .objects import UNSIGNED
from .pipeline import KnowledgePipeline
from .queues import EventQueue, KobjQueue
from .server import NodePoller, NodeServer

__all__ = [
    "UNSIGNED",
    "Cache",
    "Effector",
    "EventQueue",
    "HTTPDerefHandler",
    "HandlerContext",
    "KnowledgePipeline",
    "KobjQueue",
    "NetworkGraph",
    "NetworkResolver",
    "NodeIdentity",
    "NodePoller",
    "NodeServer",
    "RequestHandler",
    "ResponseHandler",
]
