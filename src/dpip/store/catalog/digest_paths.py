"""Files that are known by the BLAKE2b-256 digest in their URL, as on the public index.

    https://host/packages/b3/92/2c3e…fdc5/flask-3.1.0-py3-none-any.whl

The store is by SHA-256, which such a URL does not give. So until the file has arrived, it goes by a
key that is made of its path. That key includes the file's name: nobody gets a file under another.

Each download from such a URL is hashed both ways. If the digest is right, a mark in the catalog
leads from the key to the SHA-256. A mark is thus a computed fact, and nobody's claim. It says
neither that the file is still stored, nor who may read it.
"""

from __future__ import annotations

import hashlib
import re
from typing import NamedTuple
from urllib.parse import unquote

DIGEST_KEY = "blake2b-"
"""The start of the key of such a file."""
_URL = re.compile(r"https?://[^/]+/packages/([0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{60})/([^/?#]+)")


class DigestPath(NamedTuple):
    """What a URL says about its file. `blake2b` is in hexadecimal."""

    blake2b: str
    filename: str

    @classmethod
    def of(cls, url: str) -> DigestPath | None:
        """Return the digest and the name in a URL; None if it has another form."""
        found = _URL.fullmatch(url)
        return cls(found[1].replace("/", ""), unquote(found[2])) if found else None

    @property
    def key(self) -> str:
        """The key of the file while its SHA-256 is unknown."""
        return DIGEST_KEY + hashlib.sha256(f"{self.blake2b}/{self.filename}".encode()).hexdigest()


def new_blake2b() -> hashlib.blake2b:
    """Return an empty hash of the kind that such a URL has."""
    return hashlib.blake2b(digest_size=32)
