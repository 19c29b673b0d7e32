"""Gzip headers and trailers (RFC 1952)."""

from __future__ import annotations

import struct
import zlib
from dataclasses import dataclass

from dpip.archives.errors import InvalidArchive
from dpip.archives.inflate import Budget, inflate

MAGIC = b"\x1f\x8b\x08"
TIME = slice(4, 8)
"""Position of the time in the header."""
_FLAGS, _CRC, _EXTRA, _NAME, _COMMENT = 3, 2, 4, 8, 16
_LONGEST = 4096


@dataclass(frozen=True, slots=True)
class Gzip:
    """A gzip member: header, compressed stream and content."""

    header: bytes
    stream: memoryview
    content: memoryview


def read(data: memoryview, budget: Budget) -> Gzip:
    """Decompress a buffer that contains exactly one gzip member.

    Raises InvalidArchive for anything else, or if the trailer is wrong.
    """
    header = _header(bytes(data[:_LONGEST]))
    content, stream_size = inflate(data[len(header) :], budget)
    end = len(header) + stream_size
    if data[end:] != trailer(content):
        raise InvalidArchive("gzip trailer is wrong or not at the end")
    return Gzip(header, data[len(header) : end], content)


def _header(start: bytes) -> bytes:
    if start[:3] != MAGIC or len(start) < 18:
        raise InvalidArchive("not gzip")
    flags, at = start[_FLAGS], 10
    if flags & ~(_CRC | _EXTRA | _NAME | _COMMENT | 1):
        raise InvalidArchive("gzip header has unknown flags")
    if flags & _EXTRA:
        at += 2 + int.from_bytes(start[at : at + 2], "little")
    for flag in (_NAME, _COMMENT):
        if flags & flag:
            at = start.find(b"\0", at) + 1
            if at == 0:
                raise InvalidArchive("gzip header is truncated")
    at += 2 if flags & _CRC else 0
    if at > len(start):
        raise InvalidArchive("gzip header is truncated")
    return start[:at]


def trailer(content: memoryview) -> bytes:
    """Return the trailer (checksum and size) for this content."""
    return struct.pack("<II", zlib.crc32(content), len(content) & 0xFFFFFFFF)
