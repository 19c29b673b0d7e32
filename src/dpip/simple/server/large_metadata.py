"""Slows down requests for the few metadata files that are very large.

A wheel of 16 kB can have 16 MB of metadata, and anybody can publish one. The node reads metadata in
its event loop, which is fastest for the usual few kilobytes. For a large file that blocks all other
requests for a tenth of a second, so such requests take turns, with pauses in between.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.base.handlers.turns import Turns

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request

    from dpip.simple.repository import WheelMetadata

LARGE = 2**20
"""Bytes. Hardly any real package has more metadata."""
SECONDS_PER_BYTE = 0.03 / 2**20
"""The pause after a large file has been read. Reading it takes about a quarter of that."""
MAX_REMEMBERED = 10_000


class LargeMetadata:
    """Remembers which wheels have large metadata, and reads those one at a time."""

    def __init__(self) -> None:
        self._sizes: dict[str, int] = {}
        """By the key of the wheel."""
        self._turns = Turns(total=1, per_client=1)

    async def read(
        self, request: Request, key: str, read: Callable[[], Awaitable[WheelMetadata]]
    ) -> WheelMetadata:
        """Return what `read` returns for the wheel with this key, and raise what it raises.

        Raises ConnectionResetError if the client of `request` goes away while it waits.
        """
        if size := self._sizes.get(key):
            turn = await self._turns.take_while_connected(request)
            # The turn ends by the clock, so that an index which hangs cannot keep it.
            asyncio.get_running_loop().call_later(size * SECONDS_PER_BYTE, turn.close)
        metadata = await read()
        if len(metadata.body) > LARGE:
            if len(self._sizes) >= MAX_REMEMBERED:
                self._sizes.clear()
            self._sizes[key] = len(metadata.body)
        return metadata
