"""Provenance of files (PEP 740): `/integrity/`.

`GET /integrity/<filename>` returns the provenance object of an uploaded file,
`GET /integrity/<key>/<filename>` that of any other file, with the same key as under `/files/`.
Attestations are not verified here; that is up to the client.

No page links to the object of an upload. PEP 740 demands a complete HTTPS URL and a trusted
publisher there, and tools that follow the link fail without them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from starlette.responses import Response

from dpip.base.handlers.requests import CROSS_SITE
from dpip.simple.codecs.rendering import is_file_key
from dpip.simple.repository import FileNotFound

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request

    from dpip.simple.server.file_responses import RequestedFile


MEDIA_TYPE = "application/vnd.pypi.integrity.v1+json"


async def provenance_of_download(
    find: Callable[[str, str], Awaitable[bytes]], request: Request, file: RequestedFile
) -> Response:
    """Answer for a file of another index.

    `find` returns its provenance object (PEP 740) as JSON, by key and name.
    """
    # Another web site must start no download.
    if not is_file_key(file.key) or request.get(CROSS_SITE):
        raise FileNotFound(f"no provenance for {file.filename[:200]!r}")
    return Response(await find(file.key, file.filename), media_type=MEDIA_TYPE)


async def provenance_of_upload(
    find: Callable[[str], str | None], _request: Request, filename: str
) -> Response:
    """Answer for an uploaded file.

    `find` gets its name, and returns its attestations as a JSON list, or None.
    """
    if (attestations := find(filename)) is None:
        raise FileNotFound(f"no provenance for {filename[:200]!r}")
    bundle = {"publisher": {"kind": "upload"}, "attestations": msgspec.json.decode(attestations)}
    body = msgspec.json.encode({"version": 1, "attestation_bundles": [bundle]})
    return Response(body, media_type=MEDIA_TYPE)
