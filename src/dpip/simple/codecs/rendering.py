"""Rendering of project pages, with an ETag.

File URLs are relative to the page, `../../files/<key>/<filename>`, so they work under any host
name. The key is the file's SHA-256. If the index does not provide it, the key is
`url-<SHA-256 of the URL and the other hashes>`, and the node maps it back.
"""

from __future__ import annotations

import gzip
import hashlib
import re
from dataclasses import dataclass, replace
from string import ascii_letters, digits
from typing import TYPE_CHECKING
from urllib.parse import quote

from dpip.simple.codecs import html_codec, json_codec

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.simple.model import File, Project

GZIP_LEVEL = 3
"""Takes half the time of level 5, for pages that are 7 % larger."""

_UNRESERVED = f"{ascii_letters}{digits}._~-".encode()
_KEY = re.compile(r"(?:url-|blake2b-)?[0-9a-f]{64}")
"""A file's SHA-256. Without one, a hash of its URL, or of the BLAKE2b digest in that."""


@dataclass(slots=True)
class RenderedPage:
    """A project page as the node sends it.

    `etag` is the quoted ETag; each encoding adds its own suffix. The other encodings are empty
    until somebody needs them: see `add_json_gzip` and `add_html`.
    """

    json: bytes
    """The uncompressed page in JSON (PEP 691)."""
    etag: str
    last_serial: int | None = None
    """The index's number for the last change of the project; None if it has none."""
    json_gzip: bytes = b""
    """`json`, compressed with gzip."""
    html: bytes = b""
    """The uncompressed page in HTML (PEP 503)."""
    html_gzip: bytes = b""
    """`html`, compressed with gzip."""

    @property
    def size(self) -> int:
        """Bytes of all encodings that it has so far."""
        return sum(map(len, (self.json, self.json_gzip, self.html, self.html_gzip)))


def file_key(file: File) -> str:
    """Return the key of a file in served URLs: its SHA-256, or else one made from its URL."""
    if sha256 := file.sha256:
        return sha256
    # Signatures in a query change, while a hash identifies the file.
    identity = f"{file.url.partition('?')[0]} {sorted(file.hashes.items())}"
    return f"url-{hashlib.sha256((identity if file.hashes else file.url).encode()).hexdigest()}"


def file_keys(files: Sequence[File]) -> list[str]:
    """Return `file_key` of each file, in order."""
    return [file.hashes.get("sha256") or file_key(file) for file in files]


def is_file_key(text: str) -> bool:
    """Return whether `text` is a valid file key."""
    return _KEY.fullmatch(text) is not None


def served_urls(files: Sequence[File]) -> list[str]:
    """Return the URLs of files on the node, in order and relative to the project page."""
    names = [file.filename for file in files]
    if "".join(names).encode().translate(None, _UNRESERVED):
        names = list(map(quote, names))
    return [f"../../files/{key}/{name}" for key, name in zip(file_keys(files), names, strict=True)]


def render(project: Project, urls: Sequence[str] | None = None) -> RenderedPage:
    """Render a page with `urls` for its files, in order; by default, the node's own.

    If the project is quarantined, no file is listed. Call it in a thread if there are thousands of
    files.
    """
    if project.status == "quarantined":
        project, urls = replace(project, files=()), ()
    json = json_codec.encode_json_page(
        project, served_urls(project.files) if urls is None else urls
    )
    # Most processors have instructions for SHA-256.
    etag = f'"{hashlib.sha256(json).hexdigest()[:24]}"'
    return RenderedPage(json, etag, project.last_serial)


def compress(body: bytes) -> bytes:
    """Compress a body as pages are sent and stored."""
    return gzip.compress(body, GZIP_LEVEL, mtime=0)


def add_json_gzip(page: RenderedPage) -> None:
    """Compress the JSON of a page, unless that is done."""
    if not page.json_gzip:
        page.json_gzip = compress(page.json)


def add_html(page: RenderedPage) -> None:
    """Make the HTML of a page, unless that is done."""
    if not page.html_gzip:
        page.html = html_codec.encode_html_page(json_codec.decode_json_page(page.json))
        page.html_gzip = compress(page.html)
