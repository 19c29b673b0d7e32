"""Serve stored files to peers, without asking upstream.

A request with `Cache-Control: only-if-cached` (RFC 9111, 5.2.1.7) is answered from stored files, or
with 504. A HEAD response names the recipe of the file in `dpip-recipe`, so that the peer can fetch
only missing blocks.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.simple.server.asgi import header, send_whole
from dpip.simple.server.page_responses import ONLY_STORED

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.ipfs.disk.archives import Archives
    from dpip.simple.repository import FileSource
    from dpip.simple.server.asgi import Headers, Receive, Scope, Send

RECIPE = "dpip-recipe"
SIDECAR = ".metadata"


class StoredFiles:
    """ASGI wrapper of the application that serves `/files/<sha256>/<filename>`.

    `files` has complete archives, `archives` recipes, and `metadata` returns known metadata files.
    """

    def __init__(
        self,
        serve: Callable[[Scope, Receive, Send], Awaitable[None]],
        *,
        files: FileSource,
        archives: Archives,
        metadata: Callable[[str], bytes | None],
    ) -> None:
        self._serve = serve
        self._files = files
        self._archives = archives
        self._metadata = metadata

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request."""
        if ONLY_STORED not in (header(scope, b"cache-control") or ""):
            await self._serve(scope, receive, send)
            return
        _, _, key, filename = (*scope["path"].split("/", 3), "", "", "")[:4]
        if filename.endswith(SIDECAR):
            is_stored = await asyncio.to_thread(self._has_metadata, key, filename)
        else:
            is_stored = await asyncio.to_thread(self._has_file, key, filename)
        if not is_stored:
            await send_whole(send, 504, [(b"content-length", b"0")])
        elif scope["method"] == "HEAD":
            await self._describe(send, key)
        else:
            await self._serve(scope, receive, send)

    def _has_metadata(self, key: str, filename: str) -> bool:
        """Return whether a metadata file can be served without a request to another server."""
        whole = self._files.whole(key, filename.removesuffix(SIDECAR))
        return whole is not None or self._metadata(key) is not None

    def _has_file(self, key: str, filename: str) -> bool:
        return self._files.whole(key, filename) is not None or self._archives.find(key) is not None

    async def _describe(self, send: Send, key: str) -> None:
        headers: Headers = [(b"content-length", b"0")]
        archive = await asyncio.to_thread(self._archives.find, key)
        if archive is not None and archive.recipe is not None:
            headers.append((RECIPE.encode(), str(archive.recipe).encode()))
        await send_whole(send, 200, headers)
