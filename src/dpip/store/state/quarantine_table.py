"""The table `quarantines` of `state.db`, with a copy in memory for the checks of each request."""

from __future__ import annotations

import logging
import threading
from collections import Counter
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.store.quarantine import Quarantine

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.store.state.state import State

log = logging.getLogger(__name__)
MAX_OF_EXTRA_INDEXES = 500
"""Any cloned repository can name an extra index, which must not be able to fill `state.db`."""
MAX_KEY = 2000
"""Characters of the URL of an index and the name of a project together."""
_Key = tuple[str, str]
"""Source and project."""


class Quarantines:
    """The quarantines of a home. Thread-safe. `version` grows with each change."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._lock = threading.Lock()
        self._all: dict[_Key, Quarantine] = {}
        self._by_project: dict[str, list[Quarantine]] = {}
        self._unsaved: dict[_Key, Quarantine | None] = {}
        """Changes that apply although they could not be written. None stands for a removal."""
        self.in_force: list[Quarantine] = []
        """Those that block anything, sorted."""
        self.version = 0
        self.reload()

    def get(self, source: str, project: str) -> Quarantine | None:
        """Return the last quarantine of a project on one index, even if it has ended."""
        return self._all.get((source, project))

    def of_project(self, project: str) -> list[Quarantine]:
        """Return the quarantines of all indexes that block a file of a project."""
        return self._by_project.get(project, [])

    def of_source(self, source: str) -> list[Quarantine]:
        """Return all quarantines of one index, even those that have ended."""
        return [each for each in self._all.values() if each.source == source]

    def reload(self) -> None:
        """Read what other processes have written. Blocks. Raises the errors of `State`."""
        with self._lock:
            self._save()
            rows = self._state.read("SELECT source, project, body FROM quarantines")
            saved = {row[:2]: msgspec.json.decode(row[2], type=Quarantine) for row in rows}
            self._use({**saved, **self._unsaved})

    def update(
        self, changes: Mapping[_Key, Callable[[Quarantine | None], Quarantine | None]]
    ) -> None:
        """Replace quarantines, each by what a function makes of it. Blocks.

        If the disk fails, they apply all the same, and are written later.
        """
        with self._lock:
            for key, change in changes.items():
                before = self._all.get(key)
                if len("".join(key)) <= MAX_KEY and (after := change(before)) != before:
                    self._unsaved[key] = after
            if self._unsaved:
                self._use({**self._all, **self._unsaved})
                self._keep_limit()
                self._save()

    def flush(self) -> None:
        """Try again to write what the disk has refused. Blocks."""
        with self._lock:
            self._save()

    def _keep_limit(self) -> None:
        """Drop the newest quarantine of the host that has most, so that a flood lifts no other."""
        extra = [each for each in self._all.values() if each.host]
        if len(extra) > MAX_OF_EXTRA_INDEXES:
            counts = Counter(each.host for each in extra)
            last = max(extra, key=lambda q: (not q.blocks_anything, counts[q.host], q.since))
            log.warning(
                "too many quarantines; that of %s on %s is not kept", last.project, last.host
            )
            self._unsaved[last.source, last.project] = None
            self._use({**self._all, **self._unsaved})

    def _use(self, quarantines: Mapping[_Key, Quarantine | None]) -> None:
        current = {key: each for key, each in sorted(quarantines.items()) if each is not None}
        if current == self._all:
            return
        self._all = current
        self.in_force = [each for each in current.values() if each.blocks_anything]
        by_project: dict[str, list[Quarantine]] = {}
        for each in self.in_force:
            by_project.setdefault(each.project, []).append(each)
        self._by_project = by_project
        self.version += 1

    def _save(self) -> None:
        def write() -> None:
            with self._state.transaction_for_all_machines() as connection:
                for key, quarantine in self._unsaved.items():
                    connection.execute("DELETE FROM quarantines WHERE source=? AND project=?", key)
                    if quarantine is not None:
                        connection.execute(
                            "INSERT INTO quarantines (source, project, body) VALUES (?,?,?)",
                            (*key, msgspec.json.encode(quarantine).decode()),
                        )

        if self._unsaved:
            try:
                self._state.even_if_full(write)
            except DpipError as error:
                log.warning("cannot save a quarantine: %s", error.message)
            else:
                self._unsaved.clear()
