"""Chunkers: split files into chunks exactly as Kubo does for the same chunker string.

Content-defined chunkers (https://specs.ipfs.tech/unixfs/, `ipfs add --chunker`) end a chunk where a
hash of the last few bytes has zeros in its low bits. So a change in a file only affects chunks near
it. `rabin` hashes 16 bytes with a polynomial over GF(2), `fastcdc` uses a gear table. The hash
starts anew with each chunk, so `cut` depends only on the data from `start` on.

Kubo's rolling hash is in `rolling.py`, and in C if that could be built.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from ..errors import InvalidArgument

try:
    from .. import _rolling as rolling
except ImportError:  # built without a compiler
    from .. import rolling  # type: ignore[no-redef]

if TYPE_CHECKING:
    from collections.abc import Iterator

MAX_CHUNK = 2 * 2**20 - 256
"""Maximum chunk size in bytes: larger blocks are rejected by IPFS implementations."""


RABIN_WINDOW = 16


class Chunker(Protocol):
    """Finds the ends of chunks.

    `cut(data, start)` needs `max_size` bytes after `start`, or the rest of the file.
    """

    @property
    def max_size(self) -> int:
        """Longest chunk, in bytes."""
        ...

    def cut(self, data: bytes, start: int) -> int:
        """Return the end of the chunk that begins at `start`."""
        ...


@dataclass(frozen=True, slots=True)
class Fixed:
    """Chunks of a fixed size. The last one may be shorter."""

    max_size: int

    def cut(self, data: bytes, start: int) -> int:
        """Return the end of the chunk that begins at `start`."""
        return min(start + self.max_size, len(data))


@dataclass(frozen=True, slots=True)
class Rabin:
    """Rabin fingerprint chunker, `rabin-<min>-<avg>-<max>`."""

    min_size: int
    avg_size: int
    max_size: int

    def cut(self, data: bytes, start: int) -> int:
        """Return the end of the chunk that begins at `start`."""
        mask = (1 << self.avg_size.bit_length() - 1) - 1
        return rolling.rabin(data, start, self.min_size, self.max_size, mask)


class FastCDC:
    """FastCDC chunker. Chunks are between a quarter of `avg_size` and four times `avg_size`."""

    def __init__(self, avg_size: int) -> None:
        from pyfastcdc import FastCDC as Gear  # noqa: PLC0415 - slow, rarely needed

        self.max_size = 4 * avg_size
        self._gear = Gear(avg_size, min_size=avg_size // 4, max_size=4 * avg_size)

    def cut(self, data: bytes, start: int) -> int:
        """Return the end of the chunk that begins at `start`."""
        first = next(self._gear.cut_buf(memoryview(data)[start : start + self.max_size]))
        return start + first.length


class Splitter:
    """Splits a stream into chunks, with little copying."""

    def __init__(self, chunker: Chunker) -> None:
        self._chunker = chunker
        self._held: list[bytes | memoryview] = []
        self._length = 0

    def push(self, data: bytes) -> Iterator[memoryview]:
        """Add data and yield the chunks that are complete."""
        if not data:
            return
        self._held.append(data)
        self._length += len(data)
        if self._length < self._chunker.max_size:
            return
        joined, start = self._join(), 0
        view = memoryview(joined)
        while len(joined) - start >= self._chunker.max_size:
            end = self._chunker.cut(joined, start)
            yield view[start:end]
            start = end
        self._held = [view[start:]] if start < len(joined) else []
        self._length = len(joined) - start

    def finish(self) -> list[memoryview]:
        """Return the remaining chunks."""
        joined, start, chunks = self._join(), 0, []
        while start < len(joined):
            end = self._chunker.cut(joined, start)
            chunks.append(memoryview(joined)[start:end])
            start = end
        self._held, self._length = [], 0
        return chunks

    def _join(self) -> bytes:
        first = self._held[0] if self._held else b""
        return first if len(self._held) == 1 and isinstance(first, bytes) else b"".join(self._held)


def chunker(text: str) -> Chunker:
    """Return the chunker for a string of `ipfs add --chunker`.

    `size-N`, `rabin`, `rabin-AVG`, `rabin-MIN-AVG-MAX`, and dpip's own `fastcdc-AVG`.
    Raises InvalidArgument for unknown names and invalid sizes.
    """
    name, *numbers = text.split("-")
    if name == "rabin":
        numbers = [number.rpartition(":")[2] for number in numbers]
    if not all(number.isascii() and number.isdigit() and len(number) < 9 for number in numbers):
        raise InvalidArgument(f"invalid chunker {text!r}: sizes must be numbers of bytes")
    chosen = _named(name, [int(number) for number in numbers])
    if chosen is None:
        raise InvalidArgument(f"unknown chunker {text!r}, or its sizes are out of range")
    return chosen


def _named(name: str, sizes: list[int]) -> Chunker | None:
    match name, sizes:
        case "size", [size] if 1 <= size <= MAX_CHUNK:
            return Fixed(size)
        case "rabin", []:
            return Rabin(87381, 262144, 393216)
        case "rabin", [avg] if avg >= RABIN_WINDOW * 3 and avg * 3 // 2 <= MAX_CHUNK:
            return Rabin(avg // 3, avg, avg + avg // 2)
        case "rabin", [low, avg, high] if RABIN_WINDOW <= low < avg < high <= MAX_CHUNK:
            return Rabin(low, avg, high)
        case "fastcdc", [avg] if 1024 <= avg <= MAX_CHUNK // 4:
            return FastCDC(avg)
    return None
