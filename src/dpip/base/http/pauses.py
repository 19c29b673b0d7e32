"""The time before which a host gets no further request, after it has asked for a pause.

A host that answers 429, or 503 with `Retry-After`, means all requests of this client, and not just
the refused one. Clients that go on asking get banned. So all requests to a host share one `Pause`:

    pause = pauses.of(host, credentials)
    time.sleep(pause.remaining())        # or fail, or ask another host
    if (response := send()).status == 429:
        pause.begin(retry_after(response.headers.get("retry-after", "")))

This module only keeps the times, and so serves threads as well as coroutines. Whether to wait, and
for how long at most, is up to the caller: a mirror has more patience than an installer.
"""

from __future__ import annotations

import threading
import time
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.base.backoff import backoff

if TYPE_CHECKING:
    from collections.abc import Hashable

LONGEST_PAUSE = 3600.0
"""Seconds. A wrong header must not close a host for as long as a node runs."""
FIRST_GUESS, LONGEST_GUESS = 1.0, 15.0
"""Seconds of the first and of the longest pause, if a host does not say how long to wait."""
FORGOTTEN_AFTER = 60.0
"""Seconds after the end of a pause from which a refusal is the first in a row again."""
MAX_HOSTS = 1000


def retry_after(header: str) -> float | None:
    """Return the seconds that a `Retry-After` header asks for; None if it is empty or invalid.

    The header has a number of seconds or a date (RFC 9110, section 10.2.3). The result is between 0
    and `LONGEST_PAUSE`.
    """
    header = header.strip()
    if header.isascii() and header.isdigit():
        return min(float(header), LONGEST_PAUSE)
    try:
        seconds = parsedate_to_datetime(header).timestamp() - time.time()
    except (ValueError, OverflowError):
        return None
    return min(max(seconds, 0.0), LONGEST_PAUSE)


class Pause:
    """The "not before" time of one host. Thread-safe."""

    def __init__(self) -> None:
        self._not_before = float("-inf")
        self._refusing_since = 0.0
        self._pauses_in_a_row = 0
        self._lock = threading.Lock()

    def remaining(self) -> float:
        """Return the seconds until the host may be asked again; 0 if it may be asked now."""
        return max(0.0, self._not_before - time.monotonic())

    def total(self) -> float:
        """Return the seconds from the first refusal in a row to the end of the present pause."""
        return self._not_before - self._refusing_since if self._pauses_in_a_row else 0.0

    def begin(self, seconds: float | None) -> bool:
        """Take note of a refusal, and return whether a new pause begins with it.

        Without `seconds`, or with 0, each pause in a row is twice as long as the one before.
        """
        with self._lock:
            # Requests that were under way when the pause began are refused too.
            is_new = self.remaining() == 0
            if time.monotonic() > self._not_before + FORGOTTEN_AFTER:
                self._pauses_in_a_row = 0
            if self._pauses_in_a_row == 0:
                self._refusing_since = time.monotonic()
            if is_new:
                self._pauses_in_a_row += 1
            guess = backoff(self._pauses_in_a_row, first=FIRST_GUESS, longest=LONGEST_GUESS)
            self._not_before = max(self._not_before, time.monotonic() + (seconds or guess))
            return is_new

    def note_answer(self) -> None:
        """Take note that a request was not refused. A running pause goes on."""
        with self._lock:
            if self.remaining() == 0:
                self._pauses_in_a_row = 0


class Pauses:
    """The pauses of all hosts that a node or a command asks. Thread-safe."""

    def __init__(self) -> None:
        self._pauses: LRUCache[Hashable, Pause] = LRUCache(MAX_HOSTS)
        self._lock = threading.Lock()

    def of(self, host: Hashable, credentials: Hashable = None) -> Pause:
        """Return the pause of a host. Each set of credentials has a limit of its own there."""
        with self._lock:
            return self._pauses.setdefault((host, credentials), Pause())
