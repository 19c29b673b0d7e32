"""Provenance of files (PEP 740): `/integrity/`.

`GET /integrity/<filename>` returns the provenance object of an uploaded file,
`GET /integrity/<key>/<filename>` that of any other file, with the same key as under `/files/`.
Attestations are not verified here; that is up to the client.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip.simple.render import is_file_key
from dpip.simple.repository import FileNotFound
from dpip.simple.server.asgi import send_whole
from dpip.simple.server.file_responses import requested_file
from dpip.simple.server.routes import Router

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.simple.server.asgi import Receive, Scope, Send

MEDIA_TYPE = b"application/vnd.pypi.integrity.v1+json"


class IntegrityApplication(Router):
    """ASGI application for `/integrity/`.

    `find` returns an uploaded file's attestations as a JSON list, or None. `find_stored` returns
    the provenance object of another file by its key, or raises the errors of a FileSource.
    """

    def __init__(
        self, find: Callable[[str], str | None], find_stored: Callable[[str, str], Awaitable[bytes]]
    ) -> None:
        self._find = find
        self._find_stored = find_stored
        super().__init__(
            {
                "GET /integrity/{filename}": self._of_upload,
                "GET /integrity/{_:rest}": self._of_download,
            }
        )

    async def _of_download(self, scope: Scope, _receive: Receive, send: Send) -> None:
        key, filename = requested_file(scope)
        if not is_file_key(key):
            raise FileNotFound(f"no provenance for {filename[:200]!r}")
        body = await self._find_stored(key, filename)
        await send_whole(send, 200, [(b"content-type", MEDIA_TYPE)], body)

    async def _of_upload(self, _scope: Scope, _receive: Receive, send: Send, filename: str) -> None:
        attestations = self._find(filename)
        if attestations is None:
            raise FileNotFound(f"no provenance for {filename[:200]!r}")
        bundle = {
            "publisher": {"kind": "upload"},
            "attestations": msgspec.json.decode(attestations),
        }
        body = msgspec.json.encode({"version": 1, "attestation_bundles": [bundle]})
        await send_whole(send, 200, [(b"content-type", MEDIA_TYPE)], body)
