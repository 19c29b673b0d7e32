"""A seekable file over anything that is read by ranges, such as an object in a bucket."""

from __future__ import annotations

import errno
import io
import os
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

MIN_READ = 2**18
"""The smallest range that is requested, in bytes."""


class RangeReader(io.RawIOBase):
    """A file made of range requests, of which it holds only one piece in memory.

    Reading a wheel's metadata takes a few small ranges. Sending the wheel takes one small range,
    and then one for all the rest.

    `read` yields the bytes from a start offset up to a stop offset, in pieces. It may end early
    after the first piece, and is then called again. `size` is the length of the file in bytes.
    """

    def __init__(self, read: Callable[[int, int], Iterable[bytes]], size: int) -> None:
        self._read = read
        self._size = size
        self._position = self._start = 0
        self._data = memoryview(b"")
        """The last piece, which begins at `_start`."""
        self._following: Iterator[bytes] = iter(())

    def close(self) -> None:
        """Give up the current range."""
        self._following = iter(())
        super().close()

    def readable(self) -> bool:
        """Return True."""
        return True

    def seekable(self) -> bool:
        """Return True."""
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """Move to `offset` bytes from the place that `whence` names, as in `io`."""
        origins = (0, self._position, self._size)  # for SEEK_SET, SEEK_CUR and SEEK_END
        position = offset + origins[whence]
        if position < 0:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        self._position = position
        return position

    def readinto(self, buffer: Any) -> int:
        """Copy the next bytes into `buffer`; return their number, which is 0 at the end."""
        if self._position >= self._size:
            return 0
        offset = self._position - self._start
        if not 0 <= offset < len(self._data):
            is_sequential = offset == len(self._data) > 0
            self._data = memoryview(self._next_piece(len(buffer), is_sequential=is_sequential))
            self._start, offset = self._position, 0
        piece = self._data[offset : offset + len(buffer)]
        buffer[: len(piece)] = piece
        self._position += len(piece)
        return len(piece)

    def _next_piece(self, wanted: int, *, is_sequential: bool) -> bytes:
        if is_sequential and (piece := next(self._following, b"")):
            return piece
        # A reader that has used up the last range will probably go on to the end.
        stop = self._size if is_sequential else self._position + max(MIN_READ, wanted)
        pieces = filter(None, self._read(self._position, min(stop, self._size)))
        piece = next(pieces, b"")
        self._following = pieces
        return piece
