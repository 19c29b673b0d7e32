"""What a process has failed to store, and why.

A node that cannot store a page or a file passes it on all the same, so no tool notices. Whoever
stores one notes the outcome here. Commands ask for the failures since their start. A failure that
no success has followed is a problem of the node (`node/health/problems.py`).
"""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from threading import Lock
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from dpip.base.errors import DpipError

Stored = Literal["page", "file", "metadata file"]


@dataclass(frozen=True, slots=True)
class StoreFailure:
    """The last failure to store one kind of thing. `at` is in seconds since the epoch."""

    kind: Stored
    reason: str
    hint: str
    at: float
    is_mended: bool = False

    def __str__(self) -> str:
        line = f"storing a {self.kind} failed: {self.reason}"
        if self.hint:
            line += f"; {self.hint}"
        return line


class StoreFailures:
    """The last failure of each kind. Thread-safe."""

    def __init__(self) -> None:
        self._last: dict[Stored, StoreFailure] = {}
        self._lock = Lock()

    def note(self, kind: Stored, error: DpipError | None) -> None:
        """Note the outcome of storing something; None stands for success."""
        with self._lock:
            if error is not None:
                self._last[kind] = StoreFailure(kind, error.message, error.hint, time.time())
            elif kind in self._last:
                self._last[kind] = replace(self._last[kind], is_mended=True)

    def since(self, start: float) -> list[StoreFailure]:
        """Return the failures since a time, even if something else has been stored afterwards."""
        with self._lock:
            return [failure for failure in self._last.values() if failure.at >= start]

    def lasting(self) -> list[StoreFailure]:
        """Return the failures after which nothing of their kind has been stored."""
        return [failure for failure in self.since(0) if not failure.is_mended]
