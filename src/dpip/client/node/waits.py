"""Tells the user why a command stands still: its node waits for the gateway of a followed index.

The node cannot say that in a response, because the response is what is late. So a thread asks it.
"""

from __future__ import annotations

import contextlib
import sys
import threading
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.ipc.admin import WAITS, Admin

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.ipc.process import RunningNode
    from dpip.settings import Settings

INTERVAL = 0.5
"""Seconds between two questions to the node."""


class WaitNotices:
    """Prints each wait of the current `node` once, between `start` and `stop`."""

    def __init__(self, settings: Settings, node: Callable[[], RunningNode]) -> None:
        self._settings = settings
        self._node = node
        self._printed: set[str] = set()
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Start the thread, if the node may have to ask a gateway."""
        if self._settings.followed_indexes and not self._settings.offline:
            self._stopping = threading.Event()
            self._thread = threading.Thread(
                target=self._run, args=[self._stopping], name="wait-notices", daemon=True
            )
            self._thread.start()

    def stop(self, *, wait: bool = False) -> None:
        """End the thread. A process that is going to fork has to `wait` for that."""
        self._stopping.set()
        if wait and self._thread is not None:
            self._thread.join()

    def _run(self, stopping: threading.Event) -> None:
        # After an error, the node has ended.
        with contextlib.suppress(DpipError):
            while not stopping.wait(INTERVAL):
                for key, notice in Admin(self._settings.home, self._node()).get(WAITS).items():
                    if key not in self._printed:
                        self._printed.add(key)
                        sys.stderr.write(f"dpip: {notice}\n")
