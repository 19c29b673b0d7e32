"""Threads for the work of a request that may have to wait for a bucket.

`asyncio.to_thread` has only six threads on two cores, and pages and `/readyz` need them too. So a
few downloads from a bucket that hangs would stop the whole node.
"""

from __future__ import annotations

import asyncio
import contextvars
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, ParamSpec, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

P = ParamSpec("P")
T = TypeVar("T")
STORAGE_THREADS = ThreadPoolExecutor(32, "storage")


def to_storage_thread(
    function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
) -> asyncio.Future[T]:
    """Like `asyncio.to_thread`, in one of these threads."""
    context = contextvars.copy_context()
    return asyncio.get_running_loop().run_in_executor(
        STORAGE_THREADS, lambda: context.run(function, *args, **kwargs)
    )
