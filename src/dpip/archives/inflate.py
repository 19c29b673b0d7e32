"""Decompression with limits on output, memory and nesting, against archive bombs."""

from __future__ import annotations

import bz2
import lzma
import zlib
from typing import TYPE_CHECKING, Protocol

from dpip.archives.errors import InvalidArchive
from dpip.archives.spool import join_pieces

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

PIECE = 2**18
MAX_STREAMS = 10_000
"""Maximum number of concatenated streams in a file."""
MAX_WINDOW = 2**27
"""Memory limit for xz files in bytes. The highest usual level needs half of it."""


class _Unpacker(Protocol):
    @property
    def eof(self) -> bool: ...

    @property
    def unused_data(self) -> bytes: ...

    def decompress(self, data: bytes, /, max_length: int) -> bytes: ...


class Budget:
    """Number of bytes that may still be decompressed from an archive, shared by all its streams."""

    def __init__(self, limit: int) -> None:
        self.left = limit

    @classmethod
    def of_archive(cls, size: int) -> Budget:
        """Allow 64 times the archive's size, and at least 64 MiB.

        Real archives expand up to 15 times, DEFLATE up to 1032 times, and nested streams up to a
        million times.
        """
        return cls(max(64 * size, 64 * 2**20))

    @classmethod
    def of_recipe(cls, size: int) -> Budget:
        """Allow what is needed to rebuild any archive that `of_archive` allows.

        This includes contents, headers, compressed streams and the complete tar.
        """
        return cls(4 * cls.of_archive(size).left)

    def spend(self, count: int) -> None:
        """Subtract `count` bytes.

        Raises InvalidArchive if the budget is exceeded, also in later calls.
        """
        self.left -= count
        if self.left < 0:
            raise InvalidArchive("decompresses to far more data than real archives")


def inflate(data: memoryview, budget: Budget) -> tuple[memoryview, int]:
    """Return content and length of the raw DEFLATE stream (RFC 1951) at the start of `data`.

    Raises InvalidArchive if the stream is damaged or truncated, or exceeds the budget.
    """
    inflater, at = zlib.decompressobj(-zlib.MAX_WBITS), 0

    def read() -> bytes:
        nonlocal at
        piece = bytes(data[at : at + PIECE])
        at += len(piece)
        return piece

    content = join_pieces(_stream(inflater, b"", read, budget))
    return content, at - len(inflater.unused_data)


def _stream(
    unpacker: _Unpacker, packed: bytes, read: Callable[[], bytes], budget: Budget
) -> Iterator[bytes]:
    """Yield the data of one stream, which starts with `packed` and continues with `read`."""
    while not unpacker.eof:
        if not packed and getattr(unpacker, "needs_input", True):
            packed = read()
        try:
            piece = unpacker.decompress(packed, PIECE)
        except (zlib.error, lzma.LZMAError, OSError) as error:
            raise InvalidArchive(f"damaged DEFLATE, bzip2 or xz stream: {error}") from None
        if not piece and not packed and not unpacker.eof:
            raise InvalidArchive("compressed stream is truncated")
        packed = getattr(unpacker, "unconsumed_tail", b"")
        budget.spend(len(piece))
        yield piece


class DecompressedStream:
    """Sequential reader for a file that may be compressed, within a budget."""

    def __init__(self, read: Callable[[int], bytes], budget: Budget) -> None:
        self._pieces = _pieces(lambda: read(PIECE // 4), budget)
        self._held, self._at = b"", 0

    def read(self, count: int) -> bytes:
        """Return the next `count` bytes, or fewer at the end. Raises InvalidArchive."""
        return b"".join(self._take(count))

    def skip(self, count: int) -> None:
        """Skip the next `count` bytes without loading all of them into memory."""
        for _ in self._take(count):
            pass

    def _take(self, count: int) -> Iterator[bytes]:
        while count:
            if self._at == len(self._held):
                self._held, self._at = next(self._pieces, b""), 0
                if not self._held:
                    return
            piece = self._held[self._at : self._at + count]
            self._at += len(piece)
            count -= len(piece)
            yield piece


def _pieces(read: Callable[[], bytes], budget: Budget) -> Iterator[bytes]:
    packed = read()
    make = _unpacker_for(packed)
    if make is None:
        while packed:
            budget.spend(len(packed))
            yield packed
            packed = read()
        return
    for _ in range(MAX_STREAMS):
        unpacker = make()
        yield from filter(None, _stream(unpacker, packed, read, budget))
        packed = unpacker.unused_data or read()
        # Like Python's gzip, go on after any number of zeros: a second stream may hide there.
        while packed and not (packed := packed.lstrip(b"\0")):
            packed = read()
        if not packed:
            return
    raise InvalidArchive(f"file has more than {MAX_STREAMS:,} compressed streams")


def _unpacker_for(start: bytes) -> Callable[[], _Unpacker] | None:
    """Return a factory for the decompressor of a file with this start, or None."""
    if start.startswith(b"\x1f\x8b"):
        return lambda: zlib.decompressobj(16 + zlib.MAX_WBITS)
    if start.startswith(b"BZh"):
        return bz2.BZ2Decompressor
    if start.startswith(b"\xfd7zXZ\0"):
        return lambda: lzma.LZMADecompressor(lzma.FORMAT_XZ, MAX_WINDOW)
    return None
