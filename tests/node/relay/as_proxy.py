"""The requests that the proxy of a command sends to a node in the test's event loop."""

from __future__ import annotations

import json
from typing import Any

import aiohttp
from starlette.requests import Request
from yarl import URL

from dpip.base.http.urls import location_of
from dpip.compose import CompleteNode
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, RELAY, RelayContext
from dpip.node.relay.tool_request import ToolRequest


def request_for(url: str, credentials: str = "", **context: Any) -> ToolRequest:
    scope = {
        "type": "http",
        "method": "GET",
        "path": f"/upstream/{location_of(url)}",
        "query_string": url.partition("?")[2].encode(),
        "headers": [(INDEX_AUTHORIZATION.encode(), credentials.encode())] if credentials else [],
    }
    return ToolRequest(Request(scope), RelayContext(url.partition(":")[0], **context))


async def relay(
    node: CompleteNode,
    node_url: str,
    url: str,
    *,
    sha256: str = "",
    index: str = "",
    credentials: str = "",
    agent: str = "",
) -> bytes | None:
    """Return what a tool gets for a URL; None after any failure.

    `sha256` is that in the command's lock file, and `index` one whose page the tool has read.
    """
    indexes = (index,) if index else ()
    context = RelayContext("http", indexes=indexes, read_from=indexes, sha256=sha256)
    headers = {RELAY: json.dumps(context), "Accept": "text/html"}
    headers["Authorization"] = f"Bearer {node.core.owner.token()}"
    if agent:
        headers["User-Agent"] = agent
    if credentials:
        headers[INDEX_AUTHORIZATION] = credentials
    target = f"{node_url}/upstream/{location_of(url)}{''.join(url.partition('?')[1:])}"
    async with aiohttp.request("GET", URL(target, encoded=True), headers=headers) as response:
        try:
            return await response.read() if response.status == 200 else None
        except aiohttp.ClientPayloadError:
            return None
        finally:
            await node.core.downloader.store_now()  # as at the end of a command
