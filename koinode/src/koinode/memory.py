"""Limits for the memory and the time that the bodies of requests and responses take."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

MAX_DECODED = 32 << 20
"""The largest `DecodedSize` of a request."""
LOWEST_RATE = 16 << 10
"""Bytes per second, on average, below which a transfer is ended."""
_BYTES_PER_MARK = {b"{": 200, b"[": 100, b",": 50, b":": 50}
"""About what CPython needs for the dictionary, list, item or key that each mark stands for."""
_OTHER_BYTES = bytes(set(range(256)) - set(b"".join(_BYTES_PER_MARK)))


class DecodedSize:
    """Estimates, while JSON arrives in parts, how many bytes it will take once it is decoded.

    Its length does not tell: 16 MB of `[[],[],…]` become 550 MB of lists. Marks inside strings
    are counted too, so the estimate is rather too high than too low.
    """

    def __init__(self) -> None:
        self.length = 0
        self._structure = 0
        self._bytes_per_character = 1
        self._last_byte = b""

    def add(self, part: bytes) -> None:
        """Count the next part."""
        self.length += len(part)
        marks = part.translate(None, _OTHER_BYTES)
        self._structure += sum(marks.count(mark) * size for mark, size in _BYTES_PER_MARK.items())
        # One emoji makes Python use four bytes for each character of its string.
        if not part.isascii() or b"\\u" in self._last_byte + part:
            self._bytes_per_character = 4
        self._last_byte = part[-1:] or self._last_byte

    @property
    def total(self) -> int:
        """The estimate for all parts so far, in bytes."""
        return self.length * self._bytes_per_character + self._structure


class OverBudget(Exception):
    """A transfer was ended, because the bodies of all requests together took too much memory."""


class Transfer:
    """A body that is being received or sent.

    A limit for the whole time would fail every large body on a slow line, and a limit for silence
    alone would let anybody hold a connection with a byte now and then. So each byte postpones the
    deadline by the time that it takes at `LOWEST_RATE`, but to no more than `silence` seconds
    from now.
    """

    def __init__(
        self, deadline: asyncio.Timeout, silence: float, resize: Callable[[int], None]
    ) -> None:
        self._deadline = deadline
        self._silence = silence
        self.resize = resize
        """To be called with the memory that the body takes, whenever that grows."""

    def moved(self, length: int) -> None:
        """Count bytes that were received or sent."""
        now, when = asyncio.get_running_loop().time(), self._deadline.when()
        # A deadline of 0 is that of a transfer which the budget has ended.
        if when and not self._deadline.expired():
            self._deadline.reschedule(min(when + length / LOWEST_RATE, now + self._silence))


class BodyBudget:
    """The memory for all bodies that are being received, worked on or sent. For one event loop.

    When it is used up, the largest transfer is ended, and not the latest. Otherwise a few clients
    that never finish their requests could keep all others out.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._used = 0
        self._transfers: dict[asyncio.Timeout, int] = {}

    @asynccontextmanager
    async def transfer(self, silence: float, *, extra: float = 0.0) -> AsyncIterator[Transfer]:
        """Limit a block that waits for another machine. Raises TimeoutError and OverBudget.

        It may be silent for `silence` seconds, and for `extra` seconds more before its first byte.
        """
        deadline = asyncio.timeout(silence + extra)
        self._transfers[deadline] = 0
        try:
            async with deadline:
                yield Transfer(deadline, silence, partial(self._resize, deadline))
        except TimeoutError:
            if deadline in self._transfers:
                raise
        finally:
            size = self._transfers.pop(deadline, None)
            self._used -= size or 0
        if size is None:
            raise OverBudget

    @contextmanager
    def working_on(self, size: int) -> Iterator[None]:
        """Count a complete body until the block ends. Such a block is never ended early."""
        self._used += size
        try:
            yield
        finally:
            self._used -= size

    def _resize(self, deadline: asyncio.Timeout, size: int) -> None:
        if deadline in self._transfers:
            self._used += size - self._transfers[deadline]
            self._transfers[deadline] = size
        while self._used > self.limit and deadline in self._transfers:
            largest = max(self._transfers, key=self._transfers.__getitem__)
            self._used -= self._transfers.pop(largest)
            if not largest.expired():
                largest.reschedule(0)
        if deadline not in self._transfers:
            raise OverBudget
