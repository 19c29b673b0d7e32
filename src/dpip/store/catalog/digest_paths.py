"""Files that are known by the BLAKE2b-256 digest in their URL, as on the public index.

    https://host/packages/b3/92/2c3e…fdc5/flask-3.1.0-py3-none-any.whl

The store is by SHA-256, which such a URL does not give. So until the file has arrived, it goes by a
key that is made of its path. That key includes the file's name: nobody gets a file under another.

Each download from such a URL is hashed both ways, a large one perhaps after the install. Then a
mark in the catalog leads from the key to the SHA-256. A mark is thus a computed fact, and nobody's
claim. It says neither that the file is still stored, nor who may read it.

A followed index may say which digest a file has on the public index. The file's `ipfs://` URL then
ends like its public one. That is only a claim, against which each download is checked.
"""

from __future__ import annotations

import hashlib
import re
from functools import lru_cache
from typing import BinaryIO, NamedTuple
from urllib.parse import quote, unquote

DIGEST_KEY = "blake2b-"
"""The start of the key of such a file."""
_PATH = r"/packages/([0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{60})/([^/?#]+)"
_URL = re.compile(rf"https?://[^/]+{_PATH}")
_CLAIM = re.compile(rf"(ipfs://[^/]+)/\+public{_PATH}")


class DigestPath(NamedTuple):
    """What a URL says about its file. `blake2b` is in hexadecimal."""

    blake2b: str
    filename: str

    @classmethod
    @lru_cache(256)
    def of(cls, url: str) -> DigestPath | None:
        """Return the digest and the name in a URL; None if it has another form."""
        match = _URL.fullmatch(url)
        return cls(match[1].replace("/", ""), unquote(match[2])) if match else None

    @property
    def key(self) -> str:
        """The key of the file while its SHA-256 is unknown."""
        return DIGEST_KEY + hashlib.sha256(f"{self.blake2b}/{self.filename}".encode()).hexdigest()


def with_claim(folder: str, blake2b: str, filename: str) -> str:
    """Return the URL of a file in an `ipfs://` folder, with the digest that its index claims."""
    path = f"+public/packages/{blake2b[:2]}/{blake2b[2:4]}/{blake2b[4:]}/" if blake2b else ""
    return f"{folder}/{path}{quote(filename)}"


def split_claim(url: str) -> tuple[str, str]:
    """Return a URL without a claimed digest, and that digest or ""."""
    match = _CLAIM.fullmatch(url)
    return (f"{match[1]}/{match[3]}", match[2].replace("/", "")) if match else (url, "")


def new_blake2b() -> hashlib.blake2b:
    """Return an empty hash of the kind that such a URL has."""
    return hashlib.blake2b(digest_size=32)


def blake2b_of(file: BinaryIO) -> str:
    """Read a file to its end, and return its digest in hexadecimal. Raises OSError."""
    hasher = new_blake2b()
    while data := file.read(2**20):
        hasher.update(data)
    return hasher.hexdigest()
