"""Wrappers of the application that serves `/files/<sha256>/<filename>`.

A request with `Cache-Control: only-if-cached` (RFC 9111, 5.2.1.7) is answered from stored files, or
with 504. Other requests are counted.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from dpip.simple.server.asgi import header, send_whole
from dpip.simple.server.file_responses import METADATA_SUFFIX, requested_file
from dpip.simple.server.page_responses import ONLY_STORED

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.index.files.traffic import Traffic
    from dpip.ipfs.disk.archives import Archives
    from dpip.node.http.mounts import Application
    from dpip.simple.repository import FileSource
    from dpip.simple.server.asgi import Message, Receive, Scope, Send


class StoredFiles:
    """Answers `only-if-cached` without asking another server.

    `files` has complete archives, `archives` recipes, and `metadata` returns known metadata files.
    """

    def __init__(
        self,
        serve: Application,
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
        key, filename = requested_file(scope)
        if filename.endswith(METADATA_SUFFIX):
            is_stored = await asyncio.to_thread(self._has_metadata, key, filename)
        else:
            is_stored = await asyncio.to_thread(self._has_file, key, filename)
        if not is_stored:
            await send_whole(send, 504, [(b"content-length", b"0")])
        else:
            await self._serve(scope, receive, send)

    def _has_metadata(self, key: str, filename: str) -> bool:
        """Return whether a metadata file can be served without a request to another server."""
        whole = self._files.whole(key, filename.removesuffix(METADATA_SUFFIX))
        return whole is not None or self._metadata(key) is not None

    def _has_file(self, key: str, filename: str) -> bool:
        return self._files.whole(key, filename) is not None or self._archives.find(key) is not None


def counting_hits(serve: Application, traffic: Traffic) -> Application:
    """Return `serve`, which answers `/files/<key>/<filename>`, with its cache hits counted."""

    async def application(scope: Scope, receive: Receive, send: Send) -> None:
        async def counting(message: Message) -> None:
            if message.get("status") == 200:
                headers = dict(message["headers"])
                # A file that is passed on without being stored has no ranges.
                if b"accept-ranges" in headers:
                    key, _ = requested_file(scope)
                    traffic.count_response(key, int(headers[b"content-length"]), time.time())
            await send(message)

        is_file = scope["method"] == "GET" and not scope["path"].endswith(METADATA_SUFFIX)
        is_probe = ONLY_STORED in (header(scope, b"cache-control") or "")
        await serve(scope, receive, counting if is_file and not is_probe else send)

    return application
