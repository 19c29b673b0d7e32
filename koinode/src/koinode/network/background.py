"""Event loop in a background thread, which keeps slow peers from blocking the program."""

from __future__ import annotations

import asyncio
import threading
import time
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from ..errors import KoiError

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

T = TypeVar("T")


class Runner(Protocol):
    """Runs the coroutines of the network code. Every method may be called from any thread."""

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine to completion and return its result."""
        ...

    def spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        """Start a coroutine in the background; it has to handle its own errors."""
        ...

    def soon(self, function: Callable[..., None], *args: Any) -> None:
        """Call a function in the event loop's thread."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Pause the calling coroutine."""
        ...

    def time(self) -> float:
        """Return a monotonic time in seconds."""
        ...

    async def gather(self, work: list[Coroutine[Any, Any, T]]) -> list[T]:
        """Run all coroutines, concurrently if possible; return the results in the given order."""
        ...

    def run_pending(self) -> bool:
        """Run pending background work if this runner has no thread; return whether any ran."""
        ...

    def close(self) -> None:
        """Cancel running coroutines and stop."""
        ...


class Background:
    """A Runner with a daemon thread that starts on first use."""

    def __init__(self, name: str = "koi-network") -> None:
        self._name = name
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._lock = threading.Lock()
        self._tasks: set[asyncio.Task[Any]] = set()

    @property
    def running(self) -> bool:
        """Whether the thread has been started."""
        return self._loop is not None

    def _running(self) -> asyncio.AbstractEventLoop:
        with self._lock:
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                self._thread = threading.Thread(
                    target=self._loop.run_forever, name=self._name, daemon=True
                )
                self._thread.start()
            return self._loop

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and return its result; must not be called from the loop's own thread."""
        loop = self._running()
        if threading.current_thread() is self._thread:
            work.close()
            raise KoiError("a blocking call from the network thread would deadlock")
        return asyncio.run_coroutine_threadsafe(work, loop).result()

    def spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        """Start a coroutine in the background."""
        self._running().call_soon_threadsafe(self._start, work)

    def _start(self, work: Coroutine[Any, Any, Any]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def soon(self, function: Callable[..., None], *args: Any) -> None:
        """Call a function in the event loop's thread."""
        self._running().call_soon_threadsafe(function, *args)

    async def sleep(self, seconds: float) -> None:
        """Pause the calling coroutine."""
        await asyncio.sleep(seconds)

    def time(self) -> float:
        """Return the event loop's monotonic time."""
        return time.monotonic()

    async def gather(self, work: list[Coroutine[Any, Any, T]]) -> list[T]:
        """Run all coroutines concurrently."""
        return list(await asyncio.gather(*work))

    def run_pending(self) -> bool:
        """Return False: background work runs in its own thread."""
        return False

    def close(self) -> None:
        """Cancel running coroutines, and stop the loop and its thread."""
        with self._lock:
            loop, thread = self._loop, self._thread
            self._loop = self._thread = None
        if loop is None or thread is None:
            return
        asyncio.run_coroutine_threadsafe(self._cancel_all(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()

    async def _cancel_all(self) -> None:
        me = asyncio.current_task()
        tasks = [task for task in asyncio.all_tasks() if task is not me]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.get_running_loop().shutdown_default_executor()
