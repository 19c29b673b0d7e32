"""Whether an address or a connection is from before the last sign that the network has changed.

Nothing watches the system's network. The signs are a connection or a certificate that fails, a
connection that stays silent, and a wake from sleep. They hold for all pools and threads of the
process, which compare the `moment` of what they have kept before they use it again.
"""

from __future__ import annotations

import itertools
import threading

from dpip.base.system.clock import count_wakes

MAX_HOSTS = 1000
_EVERY_HOST = "*"
_moments = itertools.count(1)
_lock = threading.Lock()
_forgotten_before: dict[str, int] = {}
"""By host, or `_EVERY_HOST`."""

Moment = tuple[int, int]
"""The number of wakes so far, and a number that grows. Clocks are too coarse to give an order."""


def moment() -> Moment:
    """Return the present, to keep with an address or a connection."""
    return count_wakes(), next(_moments)


def is_current(host: str, since: Moment) -> bool:
    """Return whether an address of a host, or a connection to it, may still be used."""
    wakes, number = since
    with _lock:
        limit = max(_forgotten_before.get(host, 0), _forgotten_before.get(_EVERY_HOST, 0))
    return number > limit and wakes == count_wakes()


def forget(host: str, before: Moment | None = None) -> None:
    """Drop the addresses and idle connections of a host; with `before`, only the older ones."""
    _, number = before or moment()
    with _lock:
        if len(_forgotten_before) >= MAX_HOSTS:
            _forgotten_before.clear()
            _forgotten_before[_EVERY_HOST] = next(_moments)
        _forgotten_before[host] = max(number, _forgotten_before.get(host, 0))


def forget_all(before: Moment | None = None) -> None:
    """Drop the addresses and idle connections of every host, as `forget` does for one."""
    forget(_EVERY_HOST, before)
