"""Reading from other machines: their addresses, and a client for trustless gateways.

A `GatewayClient` is one gateway, and sends each `HttpRequest` through `DirectHttp` or the caller's
own transport. `GatewayBlockstore` is a read-only block store over several such `Remote`s, and
`RateLimits` lets it wait for one that has answered 429. `FetchingBlockstore` puts local blocks in
front of it, and reads files and whole DAGs with few requests. `Paths` is for gateways that
take paths in place of CIDs.
"""

from dpip.base.http.pool import Dial

from .addresses import gateway_urls, parse_address, server_url
from .connections import Answer, DirectHttp, HttpRequest
from .fetching import FetchingBlockstore, stream_dag
from .gateways import GatewayBlockstore, GatewayClient, Remote, in_thread
from .paths import Paths
from .rate_limits import RateLimits

__all__ = [
    "Answer",
    "Dial",
    "DirectHttp",
    "FetchingBlockstore",
    "GatewayBlockstore",
    "GatewayClient",
    "HttpRequest",
    "Paths",
    "RateLimits",
    "Remote",
    "gateway_urls",
    "in_thread",
    "parse_address",
    "server_url",
    "stream_dag",
]
