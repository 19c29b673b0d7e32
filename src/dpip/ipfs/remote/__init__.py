"""Reading from other machines: their addresses, and a client for trustless gateways.

A `GatewayClient` is one gateway, and sends each `HttpRequest` through `DirectHttp` or the caller's
own transport. `GatewayBlockstore` is a read-only block store over several such `Remote`s.
"""

from dpip.base.http.pool import Dial

from .addresses import gateway_url, parse_address, server_url
from .connections import HttpRequest
from .gateways import Answer, DirectHttp, GatewayBlockstore, GatewayClient, Remote, in_thread

__all__ = [
    "Answer",
    "Dial",
    "DirectHttp",
    "GatewayBlockstore",
    "GatewayClient",
    "HttpRequest",
    "Remote",
    "gateway_url",
    "in_thread",
    "parse_address",
    "server_url",
]
