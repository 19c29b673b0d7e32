"""Plan of a recipe: one row for each member of an archive, in archive order.

A row depends only on its own member (no offsets, no counters). So the plans of two releases are
equal where the releases are, and content-defined chunks can be shared. Times often change
everywhere, so they are stored separately.

A row consists of encoder, inner encoder and flags (varints), the gzip header if there is an inner
encoder, and the member's header. Both headers are run-length encoded, <varint count> <bytes>
<varint zeros>, because tar headers are mostly zeros. Each begins with its total length, and the
runs go on until that is reached.

Unless it is verbatim, a header has zeros in place of what can be calculated. For a zip, it is the
local header and the central record, without checksum, sizes, offset and time. For a tar, it is all
header blocks of the member, without size, checksum, time and pax times.

`times` has, for each row whose header is not verbatim, the four bytes of a zip's time, or the
eleven digits of a tar's time followed by its pax times. For an inner gzip header it has four bytes
more.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .. import varint
from ..errors import InvalidArchive, InvalidBlock

if TYPE_CHECKING:
    from collections.abc import Iterator

PLAIN = 0
"""Encoder number for uncompressed content."""
VERBATIM = 1
"""Flag: the header is stored as it is, and not as a template."""
COMPRESSED = 2
"""Flag: the compressed stream is stored. The header is verbatim too."""
AFTER_SHIFT = 2
"""The bits from here on are the kind of zip data descriptor after the stream."""
MAX_HEAD = 2**21
_ZEROS = re.compile(rb"\0{3,}")


@dataclass(frozen=True, slots=True)
class Row:
    """How to rebuild one member from its content.

    `encoder` and `inner` are positions in the recipe's list of encoders, starting with 1. `inner`
    is the encoder of a gzip file whose decompressed content is stored.
    """

    head: bytes
    encoder: int = PLAIN
    inner: int = PLAIN
    gzip_header: bytes = b""
    flags: int = 0

    @property
    def verbatim(self) -> bool:
        """True if the header is stored as it is."""
        return bool(self.flags & VERBATIM)

    @property
    def is_compressed(self) -> bool:
        """True if the compressed stream is stored."""
        return bool(self.flags & COMPRESSED)

    @property
    def after(self) -> int:
        """Kind of data descriptor after a zip stream: an index into `zips.DESCRIPTORS`."""
        return (self.flags >> AFTER_SHIFT) % 3


def encode(row: Row) -> bytes:
    """Encode a row."""
    parts = [varint.encode(number) for number in (row.encoder, row.inner, row.flags)]
    if row.inner:
        parts.append(_pack(row.gzip_header))
    parts.append(_pack(row.head))
    return b"".join(parts)


def decode(data: bytes | memoryview) -> Iterator[Row]:
    """Yield the rows of a plan. Raises InvalidArchive if it is damaged."""
    at = 0
    try:
        while at < len(data):
            encoder, at = varint.decode(data, at)
            inner, at = varint.decode(data, at)
            flags, at = varint.decode(data, at)
            gzip_header, at = _unpack(data, at) if inner else (b"", at)
            head, at = _unpack(data, at)
            yield Row(head, encoder, inner, gzip_header, flags)
    except InvalidBlock as error:
        raise InvalidArchive(f"damaged recipe: {error}") from None


def _pack(data: bytes) -> bytes:
    out, at = [varint.encode(len(data))], 0
    for zeros in _ZEROS.finditer(data):
        start, end = zeros.span()
        out += (varint.encode(start - at), data[at:start], varint.encode(end - start))
        at = end
    if at < len(data):
        out += (varint.encode(len(data) - at), data[at:], varint.encode(0))
    return b"".join(out)


def _unpack(data: bytes | memoryview, at: int) -> tuple[bytes, int]:
    size, at = varint.decode(data, at)
    if size > MAX_HEAD:
        raise InvalidArchive("damaged recipe: a header is too long")
    out = bytearray()
    while len(out) < size:
        count, at = varint.decode(data, at)
        out += data[at : at + count]
        zeros, at = varint.decode(data, at + count)
        if len(out) + zeros > size or not count + zeros:
            raise InvalidArchive("damaged recipe: a header has the wrong length")
        out += bytes(zeros)
    return bytes(out), at
