"""Single-threaded Runner for tests, which runs background tasks on request."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Generator
from heapq import heappop, heappush
from typing import Any, TypeVar

T = TypeVar("T")


class _Pause:
    """An awaitable that passes its duration to the scheduler."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds

    def __await__(self) -> Generator[float, None, None]:
        yield self._seconds


class Scheduler:
    """Runs coroutines in the order in which they were started; pauses use virtual time."""

    def __init__(self) -> None:
        self._time = 0.0
        self._ready: deque[Coroutine[Any, Any, Any]] = deque()
        self._asleep: list[tuple[float, int, Coroutine[Any, Any, Any]]] = []
        self._count = 0

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and return its result; pauses end immediately."""
        while True:
            try:
                work.send(None)
            except StopIteration as end:
                result: T = end.value
                return result

    def spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        """Start a coroutine, which runs when the test advances the time or waits for this node."""
        self._ready.append(work)

    def soon(self, function: Callable[..., None], *args: Any) -> None:
        """Call a function immediately, because there is only one thread."""
        function(*args)

    async def sleep(self, seconds: float) -> None:
        """Pause for a virtual duration."""
        await _Pause(seconds)

    def time(self) -> float:
        """Return the virtual time."""
        return self._time

    async def gather(self, work: list[Coroutine[Any, Any, T]]) -> list[T]:
        """Run the coroutines one after the other."""
        return [await one for one in work]

    def run_pending(self) -> bool:
        """Run all coroutines that are ready; return whether there were any."""
        ran = bool(self._ready)
        for _ in range(len(self._ready)):
            self._run(self._ready.popleft())
        return ran

    def advance(self, seconds: float) -> None:
        """Advance the virtual time and resume the coroutines whose pause is over."""
        self._time += seconds
        while self._asleep and self._asleep[0][0] <= self._time:
            self._ready.append(heappop(self._asleep)[2])
        self.run_pending()

    def _run(self, work: Coroutine[Any, Any, Any]) -> None:
        try:
            pause = work.send(None)
        except StopIteration:
            return
        self._count += 1
        heappush(self._asleep, (self._time + float(pause), self._count, work))

    def close(self) -> None:
        """Cancel the pending coroutines."""
        for work in [*self._ready, *(work for _, _, work in self._asleep)]:
            work.close()
        self._ready.clear()
        self._asleep.clear()
