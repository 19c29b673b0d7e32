"""The time before which a host gets no further request, after it has asked for a pause.

A host that answers 429, or 503 with `Retry-After`, means all requests of this client, and not just
the refused one. Clients that go on asking get banned. So all requests to a host share one `Pause`:

    pause = pauses.of(host, credentials)
    time.sleep(pause.remaining())        # or fail, or ask another host
    response = send()
    pause.note(response.status, response.headers)

This module only keeps the times, and so serves threads as well as coroutines. Whether to wait, and
for how long at most, is up to the caller: a mirror has more `Patience` than an installer.
"""

from __future__ import annotations

import math
import sys
import threading
import time
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.base.backoff import backoff
from dpip.base.http.errors import OWN_ERROR, HostPaused

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Mapping

LONGEST_PAUSE = 3600.0
"""Seconds. A wrong header must not close a host for as long as a node runs."""
FIRST_GUESS, LONGEST_GUESS = 1.0, 15.0
"""Seconds of the first and of the longest pause, if a host does not say how long to wait."""
FORGOTTEN_AFTER = 60.0
"""Seconds after the end of a pause from which a refusal is the first in a row again."""
MAX_HOSTS = 1000
LONGEST_WAIT = 300.0
"""Seconds for which a mirror, an import or a prefetch waits, while no request is answered."""
NOTE_INTERVAL = 10.0
"""The least seconds between two messages about waiting."""


def retry_after(header: str) -> float | None:
    """Return the seconds that a `Retry-After` header asks for; None if it is empty or invalid.

    The header has a number of seconds or a date (RFC 9110, section 10.2.3). The result is between 0
    and `LONGEST_PAUSE`.
    """
    header = header.strip()
    if header.isascii() and header.isdigit():
        return min(float(header), LONGEST_PAUSE)
    try:
        date = parsedate_to_datetime(header)
        # One of HTTP's three formats names no zone, and means GMT like the others.
        seconds = date.replace(tzinfo=date.tzinfo or UTC).timestamp() - time.time()
    except (ValueError, OverflowError):
        return None
    return min(max(seconds, 0.0), LONGEST_PAUSE)


def requested_pause(status: int, headers: Mapping[str, str]) -> float | None:
    """Return the seconds of the pause that a response asks for; None if it asks for none.

    They are 0 for a 429 that does not say how long to wait.
    `headers` must have its names in lower case, or ignore their case.
    """
    seconds = retry_after(headers.get("retry-after", ""))
    if status == 429:
        return seconds or 0.0
    # A node answers 503 for any one page or file that has failed. That means no other request,
    # unless it passes on the pause of a host.
    if status == 503 and seconds and headers.get(OWN_ERROR, HostPaused.slug) == HostPaused.slug:
        return seconds
    return None


class Pause:
    """The "not before" time of one host. Thread-safe."""

    def __init__(self) -> None:
        self._not_before = float("-inf")
        self._refusing_since = 0.0
        self._pauses_in_a_row = 0
        self._lock = threading.Lock()
        self.status = 429
        """The status of the last refusal, for messages."""

    def remaining(self) -> float:
        """Return the seconds until the host may be asked again; 0 if it may be asked now."""
        return max(0.0, self._not_before - time.monotonic())

    def total(self) -> float:
        """Return the seconds from the first refusal in a row to the end of the present pause."""
        return self._not_before - self._refusing_since if self._pauses_in_a_row else 0.0

    def begin(self, seconds: float | None, status: int = 429) -> None:
        """Take note of a refusal, which begins a pause or may prolong the present one.

        Without `seconds`, or with 0, each pause in a row is twice as long as the one before.
        """
        with self._lock:
            self.status = status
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

    def note(self, status: int, headers: Mapping[str, str], *, may_begin: bool = True) -> bool:
        """Take note of a response; return whether it asks for a pause."""
        if (seconds := requested_pause(status, headers)) is None:
            self.note_answer()
        elif may_begin:
            self.begin(seconds, status)
        return seconds is not None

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


def _print_note(message: str) -> None:
    sys.stderr.write(f"note: {message}\n")


class Patience:
    """How long a command waits for hosts that ask for pauses. Thread-safe.

    All its requests share `LONGEST_WAIT`, which starts anew whenever one of them is answered. So a
    long job may be paused any number of times, but ends if a host stays closed. `say` gets a
    message for the user; by default, that goes to standard error.
    """

    def __init__(self, say: Callable[[str], object] = _print_note) -> None:
        self._say = say
        self._refused_since: float | None = None
        self._quiet_until = float("-inf")
        self._lock = threading.Lock()

    def will_wait(self, host: str, seconds: float, waited: float) -> bool:
        """Return whether to wait for some seconds and repeat a request. If so, tell the user.

        `waited` are the seconds that this request has waited before.
        """
        with self._lock:
            now = time.monotonic()
            if self._refused_since is None:
                self._refused_since = now
            # A host may refuse one URL for ever, and answer all others.
            if max(now - self._refused_since, waited) + seconds > LONGEST_WAIT:
                return False
            # All requests that were under way are refused at about the same time.
            if now >= self._quiet_until:
                self._quiet_until = now + max(seconds, NOTE_INTERVAL)
                self._say(f"{host} asks for a pause; waiting for {math.ceil(seconds)} s")
            return True

    def note_answer(self) -> None:
        """Take note that a request was not refused."""
        with self._lock:
            self._refused_since = None
