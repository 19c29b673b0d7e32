"""A seekable file over anything that is read by ranges, such as an object in a bucket."""

from __future__ import annotations

import errno
import io
import os
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

MIN_READ, MAX_READ = 2**18, 2**23
"""The smallest and the largest range that is requested, in bytes."""


class RangeReader(io.RawIOBase):
    """A file made of range requests, which grow while it is read sequentially.

    Reading a wheel's metadata takes a few small ranges, but sending the wheel takes all of it.

    Args:
        read: Returns the bytes from a start offset up to a stop offset.
        size: The length of the file in bytes.
    """

    def __init__(self, read: Callable[[int, int], bytes], size: int) -> None:
        self._read = read
        self._size = size
        self._position = self._start = 0
        self._data = memoryview(b"")
        """The last range, which begins at `_start`."""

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
            # A reader that has used up the last range will probably go on, so it gets four times as
            # much. After a jump, the ranges start small again.
            is_sequential = offset == len(self._data)
            ahead = 4 * len(self._data) if is_sequential else 0
            stop = self._position + min(MAX_READ, max(MIN_READ, len(buffer), ahead))
            self._data = memoryview(self._read(self._position, min(stop, self._size)))
            self._start, offset = self._position, 0
        piece = self._data[offset : offset + len(buffer)]
        buffer[: len(piece)] = piece
        self._position += len(piece)
        return len(piece)
