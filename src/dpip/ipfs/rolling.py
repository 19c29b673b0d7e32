"""The rolling hash for content-defined chunking, and murmur3 for sharded directories.

Rabin: the last 16 bytes are a polynomial over GF(2), modulo an irreducible polynomial of degree 53.
A shift and a table add a byte, another table removes one. The parameters are those of Kubo (boxo's
`chunker`); others would give other CIDs.

`_rolling` has the same functions in C. These are used if it could not be built, and to test it.
"""

from __future__ import annotations

import functools
import struct

WINDOW = 16
POLYNOMIAL = 0x3DF305DFB2A805
DEGREE = 53


_MASK64 = (1 << 64) - 1


def rabin(data: bytes, start: int, smallest: int, largest: int, mask: int) -> int:
    """Return the end of the chunk that starts at `start`.

    A chunk ends where the hash has zeros in the bits of `mask`.
    """
    out_table, mod_table = _tables()
    end = min(len(data), start + largest)
    at = start + smallest - WINDOW
    digest = 0
    for first in range(at, end):
        if first >= at + WINDOW:
            digest ^= out_table[data[first - WINDOW]]
        digest = ((digest << 8) & _MASK64 | data[first]) ^ mod_table[digest >> (DEGREE - 8)]
        if first + 1 - start >= smallest and digest & mask == 0:
            return first + 1
    return end


@functools.cache
def _tables() -> tuple[list[int], list[int]]:
    """Return the tables for removing a byte (after 15 more) and for reducing after a shift."""
    out_table = [_modulo(byte << 8 * (WINDOW - 1)) for byte in range(256)]
    mod_table = [_modulo(top << DEGREE) | top << DEGREE for top in range(256)]
    return out_table, mod_table


def _modulo(value: int) -> int:
    while value.bit_length() > DEGREE:
        value ^= POLYNOMIAL << (value.bit_length() - 1 - DEGREE)
    return value


def murmur3(data: bytes) -> int:
    """Return the first 64 bits of MurmurHash3 x64 128 with seed 0 (multihash murmur3-x64-64)."""
    one = two = 0
    whole = len(data) // 16 * 16
    for at in range(0, whole, 16):
        first, second = struct.unpack_from("<QQ", data, at)
        one = _spun(one ^ _mixed_one(first), 27)
        one = ((one + two) * 5 + 0x52DCE729) & _MASK64
        two = _spun(two ^ _mixed_two(second), 31)
        two = ((two + one) * 5 + 0x38495AB5) & _MASK64
    tail = data[whole:]
    two ^= _mixed_two(int.from_bytes(tail[8:], "little"))
    one ^= _mixed_one(int.from_bytes(tail[:8], "little"))
    one, two = one ^ len(data), two ^ len(data)
    one = one + two & _MASK64
    two = two + one & _MASK64
    return _finished(one) + _finished(two) & _MASK64


_C1, _C2 = 0x87C37B91114253D5, 0x4CF5AD432745937F


def _mixed_one(word: int) -> int:
    return _spun(word * _C1 & _MASK64, 31) * _C2 & _MASK64


def _mixed_two(word: int) -> int:
    return _spun(word * _C2 & _MASK64, 33) * _C1 & _MASK64


def _spun(word: int, by: int) -> int:
    return (word << by | word >> (64 - by)) & _MASK64


def _finished(word: int) -> int:
    word = (word ^ word >> 33) * 0xFF51AFD7ED558CCD & _MASK64
    word = (word ^ word >> 33) * 0xC4CEB9FE1A85EC53 & _MASK64
    return word ^ word >> 33
