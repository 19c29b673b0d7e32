"""Work that is put off until an install pauses, so that it takes no processor from the tool."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class Postponement:
    """Lets work wait until nothing has been `busy` for `pause` seconds. Then `on_pause` is called.

    The pause bridges the gaps between the requests of one install.
    """

    def __init__(self, pause: float, on_pause: Callable[[], None] = lambda: None) -> None:
        self._pause = pause
        self._on_pause = on_pause
        self._busy = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_over = asyncio.Event()
        self._is_over.set()

    @contextlib.contextmanager
    def busy(self) -> Iterator[None]:
        """Put the work off during a block, in which a tool is waiting for something else."""
        self._busy += 1
        self._is_over.clear()
        if self._timer is not None:
            self._timer.cancel()
        loop = asyncio.get_running_loop()
        try:
            yield
        finally:
            self._busy -= 1
            if not self._busy:
                self._timer = loop.call_later(self._pause, self.end)

    async def wait(self, at_most: float) -> None:
        """Wait for the pause, but at most some seconds: a busy server never has one."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(at_most):
                await self._is_over.wait()

    def end(self) -> None:
        """Let the work begin now. The next `busy` block puts later work off again."""
        self._is_over.set()
        self._on_pause()
