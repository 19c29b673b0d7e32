"""Two steps on the way to a file.

A request with `Cache-Control: only-if-cached` (RFC 9111, 5.2.1.7) is answered from stored files, or
with 504. Other requests are counted.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from starlette.responses import Response

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request

    from dpip.ipfs.disk import Archives
    from dpip.simple.repository import FileSource
    from dpip.simple.server import FileHandler, RequestedFile


class StoredFiles:
    """Answers `only-if-cached` without asking another server.

    `files` has complete archives, `archives` recipes, and `metadata` returns known metadata files.
    """

    def __init__(
        self,
        serve: FileHandler,
        *,
        files: FileSource,
        archives: Archives,
        metadata: Callable[[str], bytes | None],
    ) -> None:
        self._serve = serve
        self._files = files
        self._archives = archives
        self._metadata = metadata

    async def answer(self, request: Request, file: RequestedFile) -> Response:
        """Return a file, or 504 if it is wanted only from the store and is not there."""
        if file.only_stored and not await asyncio.to_thread(self._is_stored, file):
            return Response(None, 504)
        return await self._serve(request, file)

    def _is_stored(self, file: RequestedFile) -> bool:
        """Return whether a file can be served without a request to another server."""
        if self._files.whole(file.key, file.archive_name) is not None:
            return True
        if file.is_metadata:
            return self._metadata(file.key) is not None
        return self._archives.find(file.key) is not None
