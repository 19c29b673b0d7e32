"""The one way out for a tool's request that the node has no answer for.

A handler raises NotForPackages if a URL is neither a page nor a package that it knows, or if the
tool may have more luck with the host than the node. The command's proxy then asks the host itself,
and the node never sees the response. But that response may be a package: `lamp @ URL` can have any
URL, and dpip does not find those in a script or in the dependencies of a wheel. So this is the last
place where the user's wishes can be enforced:

- A file whose name is blocked is refused.
- If the node is offline, everything is refused.
- If any hash is blocked, the node fetches the response in the proxy's place. It passes it on as it
  is and stores nothing, but sends the last bytes only if their hash is not blocked.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

from starlette.responses import Response, StreamingResponse

from dpip.base.handlers.requests import resources
from dpip.base.handlers.responses import begun, holding_back_last
from dpip.ipc.relay_protocol import PASS_THROUGH, PASSED_ON
from dpip.node.relay.errors import NotForPackages
from dpip.simple.client import ask, body
from dpip.simple.repository import NotStored, UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.tool_request import ToolRequest

_NOT_FOR_HOST = (b"host", b"authorization", b"cookie", b"connection", b"accept-encoding", b"dpip-")
"""The beginnings of headers that are for the node, or that the node's HTTP client sets itself."""
_FOR_PART = (b"range", b"if-")
"""Those with which a host may send only a part, or nothing. Only a whole response has a hash."""
_RESPONSE_HEADERS = frozenset(
    {b"content-disposition", b"content-encoding", b"content-length", b"content-type"}
    | {b"location", b"retry-after", b"set-cookie", b"www-authenticate"}
)
"""What the tool gets. Other headers could offer ranges, or pass for the node's own notes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PassThrough:
    """Decides whether the proxy may ask a host itself."""

    rules: ReleaseRules
    connections: ToolConnections
    is_offline: bool

    async def answer(self, request: ToolRequest, reason: str) -> Response:
        """Raise NotForPackages, with `reason`, if the proxy may ask the host.

        Otherwise raise the error that refuses the request, or return the host's checked response.
        """
        await self.rules.wait_until_loaded()
        filename = request.location.rstrip("/").rpartition("/")[2]
        await self.rules.check_filename(filename, request.url, request.context.indexes)
        if not (self.is_offline or self.rules.blocks_hashes):
            raise NotForPackages(reason)
        if request.wants_stored:
            # That is how a cache says that it lacks something (RFC 9111, 5.2.1.7).
            return Response(None, 504)
        if self.is_offline:
            raise NotStored(f"{filename[:200]} is not stored, and the node is offline")
        return await self._checked_response(request, filename)

    async def _checked_response(self, request: ToolRequest, filename: str) -> Response:
        headers = {
            name.decode().title(): value.decode("latin-1")
            for name, value in request.http.headers.raw
            if not name.startswith((*_NOT_FOR_HOST, *_FOR_PART))
        }
        headers["Accept-Encoding"] = "identity"
        # The tool follows a redirect itself, so that each URL passes the rules.
        transport = self.connections.transport(request)
        asking = ask(transport, request.url, headers, raw=True, follow=False)
        answer = await resources(request.http).enter_async_context(asking)
        if answer.status == PASS_THROUGH:
            # The proxy would take it for the node's permission to ask the host.
            raise UpstreamInvalid(f"the host of {filename[:200]} has answered {answer.status}")
        digest = hashlib.sha256()

        async def hashed() -> AsyncIterator[bytes]:
            async for piece in body(answer, request.url):
                digest.update(piece)
                yield piece

        async def check() -> None:
            await self.rules.check_file(digest.hexdigest(), filename)

        response: Response
        if request.http.method == "HEAD":
            response = Response(None, answer.status)
        else:
            # A small file is one piece, so its block is still answered with a status and a reason.
            pieces = await begun(request.http, holding_back_last(hashed(), check))
            response = StreamingResponse(pieces, answer.status)
        received = ((name.lower(), value) for name, value in answer.raw_headers)
        response.raw_headers = [field for field in received if field[0] in _RESPONSE_HEADERS]
        response.raw_headers.append((PASSED_ON.encode(), b"1"))
        return response
