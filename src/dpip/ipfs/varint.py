"""Unsigned varints: seven bits per byte, least significant first.

Multiformats (https://github.com/multiformats/unsigned-varint) allows at most nine bytes and only
the shortest encoding. Protobuf allows ten bytes and 64 bits.
"""

from __future__ import annotations

from .errors import InvalidBlock

MAX_BYTES = 9
_SMALL = [bytes([n]) for n in range(128)]


def encode(number: int) -> bytes:
    """Return the shortest encoding of a number from 0 to 2**64 - 1."""
    if 0 <= number < 0x80:
        return _SMALL[number]
    if not 0 <= number < 1 << 64:
        raise InvalidBlock(f"{number} does not fit an unsigned varint")
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def decode(data: bytes | memoryview, at: int = 0) -> tuple[int, int]:
    """Decode the number at offset `at`; return it and the offset after it.

    Raises InvalidBlock if it is truncated, longer than nine bytes or not the shortest encoding.
    """
    number, end = _read(data, at, MAX_BYTES)
    if end - at > 1 and data[end - 1] == 0:
        raise InvalidBlock("varint is not the shortest encoding")
    return number, end


def decode_protobuf(data: bytes, at: int = 0) -> tuple[int, int]:
    """Decode a 64-bit number by protobuf's rules; return it and the offset after it."""
    number, end = _read(data, at, 10)
    if number >= 1 << 64:
        raise InvalidBlock("protobuf varint is larger than 64 bits")
    return number, end


def _read(data: bytes | memoryview, at: int, longest: int) -> tuple[int, int]:
    number = 0
    for shift in range(0, 7 * longest, 7):
        if at >= len(data):
            raise InvalidBlock("varint is truncated")
        byte = data[at]
        at += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number, at
    raise InvalidBlock(f"varint is longer than {longest} bytes")
