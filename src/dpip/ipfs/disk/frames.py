"""Frames: compressed groups of blocks in a pack file.

Small blocks compress better together than alone, so up to 256 KiB of them share one zstd frame. A
frame lists its blocks, so that a lost index can be rebuilt from the packs:

    "dpf1"  header length (4)  payload length (4)  CRC-32 of the header (4)  header  payload

The header is one byte (1: the payload is compressed with zstd, 0: it is not), then for each block
the length of its CID, the CID and its size, as varints. Lengths are little-endian.
"""

from __future__ import annotations

import re
import struct
import threading
import zlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

import zstandard

from .. import varint
from ..blockstore import Block
from ..cid import CID, verify
from ..errors import ContentMismatch, Damaged, InvalidBlock, InvalidCid

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

MAGIC = b"dpf1"
FIXED = 16
GROUP = 256 * 2**10
"""Uncompressed size at which a frame is complete."""
COST = 64
"""Bytes that each block counts in addition to its data, which limits the size of headers."""
PLAIN, ZSTD = 0, 1
LEVEL = 9


class _Zstd(threading.local):
    """Each thread has its own compressor and decompressor: they are not thread-safe."""

    def __init__(self) -> None:
        self.compressor = zstandard.ZstdCompressor(level=LEVEL)
        self.decompressor = zstandard.ZstdDecompressor()


_zstd = _Zstd()


@dataclass(frozen=True, slots=True)
class Frame:
    """Header of a frame. `data_at` is the offset of the payload in the frame."""

    compressed: bool
    cids: tuple[CID, ...]
    sizes: tuple[int, ...]
    data_at: int
    data_size: int

    @property
    def length(self) -> int:
        """Total size of the frame in bytes."""
        return self.data_at + self.data_size

    @property
    def plain_size(self) -> int:
        """Uncompressed size of the payload in bytes."""
        return sum(self.sizes)


def encode(blocks: Sequence[Block]) -> bytes:
    """Return a frame with these blocks, compressed if that makes it smaller."""
    plain = b"".join(block.data for block in blocks)
    payload = _zstd.compressor.compress(plain)
    kind = ZSTD if len(payload) < len(plain) - len(plain) // 1024 else PLAIN
    parts = [bytes([kind])]
    for block in blocks:
        raw = block.cid.raw
        parts += (varint.encode(len(raw)), raw, varint.encode(len(block.data)))
    header = b"".join(parts)
    payload = payload if kind == ZSTD else plain
    lengths = struct.pack("<III", len(header), len(payload), zlib.crc32(header))
    return b"".join((MAGIC, lengths, header, payload))


def decode(data: bytes | memoryview) -> Frame:
    """Decode the header of the frame at the start of this data. Raises Damaged."""
    if len(data) < FIXED or data[:4] != MAGIC:
        raise Damaged("frame not found")
    length, payload, crc = struct.unpack("<III", data[4:FIXED])
    header = bytes(data[FIXED : FIXED + length])
    if not header or len(header) != length or zlib.crc32(header) != crc:
        raise Damaged("frame header is damaged")
    cids, sizes, at = [], [], 1
    try:
        while at < length:
            raw, at = varint.decode(header, at)
            cids.append(CID(header[at : at + raw]))
            size, at = varint.decode(header, at + raw)
            sizes.append(size)
    except (InvalidBlock, InvalidCid):
        raise Damaged("frame header is damaged") from None
    return Frame(header[0] == ZSTD, tuple(cids), tuple(sizes), FIXED + length, payload)


def decompress(payload: bytes, plain_size: int) -> bytes:
    """Decompress a payload. Raises Damaged."""
    try:
        # zstd uses the size in its own header, so that must be checked first.
        if zstandard.frame_content_size(payload) not in {plain_size, -1}:
            raise Damaged("frame content does not have the size in its header")
        return _zstd.decompressor.decompress(payload, max_output_size=plain_size)
    except zstandard.ZstdError as error:
        raise Damaged(f"cannot decompress frame: {error}") from None


def scan(data: memoryview) -> Iterator[tuple[int, Frame]]:
    """Yield offset and header of each valid frame in a pack. Damaged frames are skipped."""
    at = 0
    while at + FIXED <= len(data):
        try:
            frame = decode(data[at:])
            blocks(bytes(data[at : at + frame.length]))
            yield at, frame
            at += frame.length
        except (Damaged, ContentMismatch):
            following = re.compile(MAGIC).search(data, at + 1)
            at = following.start() if following else len(data)


def blocks(data: bytes) -> list[Block]:
    """Return the verified blocks of a complete frame. Raises Damaged or ContentMismatch."""
    frame = decode(data)
    plain = data[frame.data_at :]
    if frame.compressed:
        plain = decompress(plain, frame.plain_size)
    blocks, at = [], 0
    for cid, size in zip(frame.cids, frame.sizes, strict=True):
        blocks.append(Block(cid, verify(cid, plain[at : at + size])))
        at += size
    return blocks
