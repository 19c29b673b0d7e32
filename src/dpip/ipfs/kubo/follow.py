"""Updates of followed IPNS names through a Kubo daemon.

If the daemon uses IPNS over PubSub, it answers from its own memory within a millisecond, so names
are checked every second. Otherwise each check would search the network, which is left to
the regular search for heads.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from typing import TYPE_CHECKING

from ..errors import IpfsError
from ..ipns.keys import parse_name
from ..ipns.records import SECOND

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from ..ipns.record_stores import RecordStore
    from .rpc import Kubo

log = logging.getLogger(__name__)
POLL_INTERVAL = 1.0
"""Seconds between two checks of the names."""
MAX_RETRY_DELAY = 60.0
"""Maximum delay, in seconds, for names without a record: the daemon searches the network."""
STOP_TIMEOUT = 2.0
"""Seconds that `stop` waits for the current check, which may search the network."""


class NameFollower:
    """Stores new records of some names. Use `start` and `stop` for its thread, or call `step`."""

    def __init__(
        self,
        kubo: Kubo,
        names: Iterable[str],
        records: RecordStore,
        *,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        self._kubo = kubo
        self._last = dict.fromkeys(names, b"")
        self._absent = dict.fromkeys(self._last, 0)
        self._due = dict.fromkeys(self._last, 0)
        self._records = records
        self._clock = clock
        self._wake = threading.Event()
        self._thread: threading.Thread | None = None
        self.problem = ""
        """Error of the last check, or an empty string."""

    def step(self) -> int:
        """Check all names that are due; return the number of new records.

        Names without a record are checked less and less often.
        """
        try:
            if not self._last or not self._kubo.uses_pubsub_for_names():
                return 0
        except IpfsError:
            return 0
        now = self._clock()
        return sum(self._check(name) for name in self._last if self._due[name] <= now)

    def start(self) -> None:
        """Start the thread if there are names to follow."""
        if self._last:
            self._thread = threading.Thread(target=self._run, name="kubo-names", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Stop after the current check."""
        self._wake.set()
        if self._thread is not None:
            self._thread.join(STOP_TIMEOUT)

    def _run(self) -> None:
        while not self._wake.is_set():
            try:
                self.step()
                self.problem = ""
            except Exception as error:  # the thread must survive any error
                log.exception("request for IPNS names to the IPFS daemon failed, retrying")
                self.problem = str(error) or type(error).__name__
            self._wake.wait(POLL_INTERVAL)

    def _check(self, name: str) -> bool:
        found = []
        with contextlib.suppress(IpfsError):
            found.append(self._kubo.name_get(name))
        self._absent[name] = 0 if found else self._absent[name] + 1
        if not found:
            pause = min(MAX_RETRY_DELAY, POLL_INTERVAL * 2.0 ** min(self._absent[name], 10))
            self._due[name] = self._clock() + int(pause * SECOND)
        for raw in found:
            if raw == self._last[name]:
                return False
            self._last[name] = raw
            with contextlib.suppress(IpfsError):
                self._records.put(parse_name(name), raw, self._clock())
                return True
        return False
