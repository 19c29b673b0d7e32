"""Updates of followed IPNS names through a Kubo daemon.

If the daemon uses IPNS over PubSub, it answers from its own memory within a millisecond, so names
are checked every second. Otherwise each check would search the network, which is left to
the regular search for heads.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from dpip.base.backoff import backoff

from ..errors import IpfsError
from ..ipns.keys import parse_name
from ..ipns.records import SECOND

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from ..ipns.record_stores import DiskRecords
    from .rpc import Kubo

POLL_INTERVAL = 1.0
"""Seconds between two checks of the names."""
MAX_RETRY_DELAY = 60.0
"""Maximum delay, in seconds, for names without a record: the daemon searches the network."""


class NameFollower:
    """Stores new records of IPNS names. Call `step` every `POLL_INTERVAL` seconds.

    Nothing is followed unless the daemon uses pubsub for names. `clock` returns nanoseconds since
    1970.
    """

    def __init__(
        self, kubo: Kubo, records: DiskRecords, *, clock: Callable[[], int] = time.time_ns
    ) -> None:
        self._kubo = kubo
        self._records = records
        self._clock = clock
        self._last: dict[str, bytes] = {}
        """The daemon's last answer for each name."""
        self._absent: dict[str, tuple[int, int]] = {}
        """For each name without a record: the number of failed checks, and when the next is due."""

    def step(self, names: Iterable[str]) -> int:
        """Check those of all followed `names` that are due; return the number of new records.

        Names without a record are checked less and less often.
        """
        try:
            if not self._kubo.uses_pubsub_for_names():
                return 0
        except IpfsError:
            return 0
        return sum(map(self._check, names))

    def _check(self, name: str) -> bool:
        failures, due = self._absent.get(name, (0, 0))
        if self._clock() < due:
            return False
        try:
            raw = self._kubo.name_get(name)
        except IpfsError:
            failures += 1
            delay = backoff(failures, first=2 * POLL_INTERVAL, longest=MAX_RETRY_DELAY)
            self._absent[name] = failures, self._clock() + int(delay * SECOND)
            return False
        self._absent.pop(name, None)
        if raw != self._last.get(name):
            self._last[name] = raw
            with contextlib.suppress(IpfsError):
                self._records.put(parse_name(name), raw, self._clock())
                return True
        return False
