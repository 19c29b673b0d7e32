"""The hash of a file on disk."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


def hash_of(path: Path, algorithm: str = "sha256") -> str:
    """Return a hash of a file in hexadecimal. It is read in pieces."""
    # Some indexes list only MD5, which a system in FIPS mode refuses without the flag.
    started = hashlib.new(algorithm, usedforsecurity=False)
    with path.open("rb") as file:
        return hashlib.file_digest(file, lambda: started).hexdigest()
