"""Time-outs in tests: none expires, however busy the machine is, unless the test names it."""

from __future__ import annotations

import asyncio
from typing import Any

from dpip.base.timeouts import VARIABLE, Timeouts


def expiring(**seconds: float) -> dict[str, Any]:
    """Return the variables for a node or a command in which only these time-outs can expire.

    It also changes the delays and ages that it names. `conftest.py` gives every test those without
    any name.
    """
    named = [f"{name}={value:f}" for name, value in seconds.items()]
    # A server inside the test's process runs no periodic task, so no change may wait for it.
    defaults = "all=3600,index_retry=0.01,transport_retry=0.01,silent_server=0,bucket_check=0"
    return {VARIABLE: ",".join([defaults, *named])}


STREAMING = expiring(hash_check=0)
"""Variables for a node that passes a file on while it arrives, unless it has failed before."""


def patient(**seconds: float) -> Timeouts:
    """Return the same as a value, for a test that builds `Settings` or parts of a node itself."""
    return Timeouts.from_environment(expiring(**seconds))


def skip_time(seconds: float) -> None:
    """Put the clock of the running event loop forward, so that a time-out expires exactly now."""
    loop = asyncio.get_running_loop()
    now = loop.time
    loop.time = lambda: now() + seconds  # type: ignore[method-assign]
