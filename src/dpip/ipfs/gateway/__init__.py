"""HTTP servers for IPFS content (https://specs.ipfs.tech/http-gateways/).

`serve` answers requests for the trustless gateway (blocks, CAR files and IPNS records,
which clients verify) and the path gateway (files and directories, for clients that trust the
server). Inside it, `dispatch.answer` turns a `GatewayRequest` into a `GatewayResponse` without
Starlette. `DelegatedRouter` tells clients who has a block. Both read in threads of their own
(`GatewayWorkers`). The client is in `remote`.
"""

from .content import ContentSource, resolve_names
from .request import ContentPath
from .routing import DelegatedRouter, RoutingPeer
from .server import serve
from .workers import GatewayWorkers

__all__ = [
    "ContentPath",
    "ContentSource",
    "DelegatedRouter",
    "GatewayWorkers",
    "RoutingPeer",
    "resolve_names",
    "serve",
]
