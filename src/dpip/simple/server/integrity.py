"""Provenance of files (PEP 740): `/integrity/`.

`GET /integrity/<filename>` returns the provenance object of an uploaded file,
`GET /integrity/<key>/<filename>` that of any other file, with the same key as under `/files/`.
Attestations are not verified here; that is up to the client.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from starlette.responses import Response

from dpip.simple.codecs.rendering import is_file_key
from dpip.simple.repository import FileNotFound

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request

    from dpip.simple.server.file_responses import RequestedFile


MEDIA_TYPE = "application/vnd.pypi.integrity.v1+json"


class ProvenanceResponses:
    """Answers requests for provenance.

    `find` returns an uploaded file's attestations as a JSON list, or None. `find_stored` returns
    the provenance object of another file by its key, or raises the errors of a FileSource.
    """

    def __init__(
        self, find: Callable[[str], str | None], find_stored: Callable[[str, str], Awaitable[bytes]]
    ) -> None:
        self._find = find
        self._find_stored = find_stored

    async def of_download(self, _request: Request, file: RequestedFile) -> Response:
        """Return the provenance of a file from another index."""
        if not is_file_key(file.key):
            raise FileNotFound(f"no provenance for {file.filename[:200]!r}")
        return Response(await self._find_stored(file.key, file.filename), media_type=MEDIA_TYPE)

    async def of_upload(self, _request: Request, filename: str) -> Response:
        """Return the provenance of an uploaded file."""
        attestations = self._find(filename)
        if attestations is None:
            raise FileNotFound(f"no provenance for {filename[:200]!r}")
        bundle = {
            "publisher": {"kind": "upload"},
            "attestations": msgspec.json.decode(attestations),
        }
        body = msgspec.json.encode({"version": 1, "attestation_bundles": [bundle]})
        return Response(body, media_type=MEDIA_TYPE)
