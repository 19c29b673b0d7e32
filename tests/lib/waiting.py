"""The one way in which tests wait: for a condition, never for time to pass."""

from __future__ import annotations

import asyncio
import inspect
import time
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

T = TypeVar("T")

PATIENCE = 110.0
"""Seconds after which a test fails. They allow for a round in which nodes catch up on events."""


def until(condition: Callable[[], T | None], seconds: float = PATIENCE) -> T:
    """Call `condition` until it returns a true value, and return that."""
    delays = _delays(seconds)
    while not (found := condition()):
        time.sleep(next(delays))
    return _checked(found)


async def until_async(condition: Callable[[], T | None], seconds: float = PATIENCE) -> T:
    """The same in a coroutine, whose event loop goes on meanwhile."""
    delays = _delays(seconds)
    while not (found := condition()):  # noqa: ASYNC110 - there is no event for it
        await asyncio.sleep(next(delays))
    return _checked(found)


def _checked(found: T) -> T:
    assert not inspect.iscoroutine(found), "a condition must not be `async`: it would always hold"
    return found


def _delays(seconds: float) -> Iterator[float]:
    """Yield delays that grow: most conditions hold at once, and some are costly to check."""
    deadline, delay = time.monotonic() + seconds, 0.002
    while time.monotonic() < deadline:
        yield delay
        delay = min(1.5 * delay, 0.1)
    raise AssertionError(f"the condition did not hold within {seconds:.0f} seconds")
