"""Waiting for gateways that have answered 429 (Too Many Requests), or 503 with `Retry-After`.

Public gateways allow a client 100 to 200 requests a minute. After a refusal, a `GatewayClient`
sends nothing until its `Pause` is over, and raises `Paused` at once. So other gateways are asked
first, and `RateLimits.retrying` waits only if none of them has the answer.
"""

from __future__ import annotations

import math
import threading
import time
from typing import TYPE_CHECKING, TypeVar

from dpip.base.http.pauses import Pause, Pauses

from ..budget import check_stopped
from ..errors import RateLimited

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")
STOP_CHECK = 0.1
"""Seconds between checks whether the caller of a waiting request has gone."""


class Paused(RateLimited):
    """The gateway at `url` takes no requests during `pause`."""

    def __init__(self, url: str, pause: Pause, message: str = "") -> None:
        limit = f"{url} limits the rate of requests (status {pause.status})"
        super().__init__(message or f"{limit}, and takes none for {_seconds(pause)} s")
        self.url = url
        self.pause = pause
        self.notice = f"{limit}; waiting for {_seconds(pause)} s"


class RateLimits:
    """The pauses of all gateways of a node or a command. Thread-safe.

    A gateway may refuse all requests for `patience` seconds before they fail. `announce` gets a
    sentence for the user when the wait for a pause begins.
    """

    def __init__(self, patience: float, announce: Callable[[str], object] = lambda _: None) -> None:
        self.pauses = Pauses()
        self._patience = patience
        self._announce = announce
        self._lock = threading.Lock()
        self._waits: dict[str, tuple[float, str]] = {}
        """By the URL of a gateway: the end of its last announced pause, and the notice."""
        self.waiting_until = float("-inf")
        """The `time.monotonic` up to which a request waits, or has waited, for a pause."""

    def retrying(self, ask: Callable[[], T]) -> T:
        """Return the result of a request, which is repeated after each pause. Raises RateLimited.

        Other errors of `ask` are raised at once.
        """
        began = time.monotonic()
        while True:
            try:
                return ask()
            except Paused as refusal:
                # The first condition holds for all requests alike, so that an installer's retries
                # do not each wait again. The second ends one that the gateway refuses among others.
                waited = time.monotonic() - began
                if refusal.pause.total() > self._patience or waited > self._patience:
                    raise
                self._wait(refusal)

    def waits(self) -> dict[str, str]:
        """Return the notices of the waits that still last, each by a key that no other has."""
        with self._lock:
            return {
                f"{url} {until}": notice
                for url, (until, notice) in self._waits.items()
                if until > time.monotonic()
            }

    def _wait(self, refusal: Paused) -> None:
        with self._lock:
            now, until = time.monotonic(), time.monotonic() + refusal.pause.remaining()
            announced_until, _ = self._waits.get(refusal.url, (now, ""))
            if now >= announced_until:
                self._waits[refusal.url] = until, refusal.notice
                self._announce(refusal.notice)
            self.waiting_until = max(self.waiting_until, until)
        # Not until the pause ends: a later refusal may extend it beyond the patience.
        while (remaining := until - time.monotonic()) > 0:
            check_stopped()
            time.sleep(min(remaining, STOP_CHECK))


def _seconds(pause: Pause) -> int:
    return math.ceil(pause.remaining())
