"""How bytes from peers are verified. Pure."""

from __future__ import annotations

import base64
import hashlib
import re
from itertools import accumulate
from typing import TYPE_CHECKING, Protocol

from dpip.ipfs import verify
from dpip.ipfs.errors import ContentMismatch

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.ipfs.unixfs import Extent


class DocumentVerifier(Protocol):
    """Verifies one page or metadata file. Peers request it by `key`."""

    key: str

    def pack(self, body: bytes) -> bytes | None:
        """Return what peers get for upstream's bytes; None if they could not verify it."""
        ...

    def unpack(self, data: bytes) -> bytes | None:
        """Return upstream's bytes from those of a peer; None if they are wrong."""
        ...


class DigestVerifier:
    """For content whose MD5, SHA-1 or SHA-256 is in `tag`, in hexadecimal or Base64.

    MD5 and SHA-1 are good enough, because a forgery needs a second preimage of upstream's bytes.
    """

    def __init__(self, kind: str, tag: str) -> None:
        self.key = hashlib.sha256(f"{kind} {tag!a}".encode()).hexdigest()
        self._base64 = tag.rstrip("=")
        # Servers decorate it, as in `{SHA1{…}}` or `…-gzip`.
        self._hexadecimal = tuple(re.findall("[0-9a-f]{32,}", tag.lower()))

    def unpack(self, data: bytes) -> bytes | None:
        """Return `data` if it has the digest."""
        for name in ("md5", "sha1", "sha256"):
            digest = hashlib.new(name, data, usedforsecurity=False).digest()
            in_base64 = base64.b64encode(digest).decode().rstrip("=")
            if in_base64 == self._base64 or digest.hex().startswith(self._hexadecimal):
                return data
        return None

    def pack(self, body: bytes) -> bytes | None:
        """Return `body` if it has the digest."""
        return self.unpack(body)


class LeafVerifier:
    """Holds the bytes of a file back until they match a leaf of its CID."""

    def __init__(self, leaves: Iterable[Extent]) -> None:
        self.pending = bytearray()
        self._leaves = iter(leaves)
        self._leaf = next(self._leaves, None)

    @classmethod
    def at(cls, leaves: Sequence[Extent], offset: int) -> LeafVerifier | None:
        """Return a verifier from `offset` on; None unless a leaf begins or ends there."""
        starts = list(accumulate((leaf.length for leaf in leaves), initial=0))
        return cls(leaves[starts.index(offset) :]) if leaves and offset in starts else None

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yield the leaves that `data` completes. Raises ContentMismatch and InvalidCid."""
        self.pending += data
        while (leaf := self._leaf) is not None and len(self.pending) >= leaf.length:
            yield verify(leaf.cid, bytes(self.pending[: leaf.length]))
            del self.pending[: leaf.length]
            self._leaf = next(self._leaves, None)
        if leaf is None and self.pending:
            raise ContentMismatch("bytes after the last leaf")
