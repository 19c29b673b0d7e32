"""The key `deny` of a mirror on a team's server, as blocks for its members.

The other keys of `mirror.toml` choose what the server stores, and members get the rest from the
index. But whoever denies a project wants nobody to have it.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import state as file_state
from dpip.features.guard.rules import Action, RuleEntry, Subject
from dpip.features.guard.team_rules import TeamRules
from dpip.store.checks.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from pathlib import Path

    from dpip.features.team.stored_rules import Teams

    ReadDenied = Callable[[], Collection[str]]
    """Returns the names and patterns that the mirror denies. Raises DpipError if it is invalid."""

AUTHOR = "mirror.toml"
"""The `by` of these blocks."""
RETRY = 5.0
"""Seconds after which an invalid file is read again: the fault may be in one that it names."""


class Denials:
    """What a server denies. A slip in `mirror.toml` lifts nothing, and holds no other rule back."""

    def __init__(self, mirror_config: Path, read: ReadDenied, teams: Teams) -> None:
        self._path, self._read, self._teams = mirror_config, read, teams
        self._last: tuple[str, float, list[RuleEntry] | DpipError] = "", 0.0, []

    def version(self) -> object:
        """Return a value that changes whenever `blocks` may have changed."""
        is_invalid = isinstance(self._last[2], DpipError)
        return file_state(str(self._path)), is_invalid and time.monotonic() // RETRY

    def blocks(self) -> list[RuleEntry]:
        """Return a block for each name or pattern. Blocks, and raises the errors of `State`."""
        if not isinstance(found := self._in_file(), DpipError):
            return found
        if (body := self._teams.stored_body()) is None:
            return []
        rules, _ = msgspec.json.decode(body, type=tuple[TeamRules, msgspec.Raw])
        return [entry for entry in rules.rule_entries if entry.by == AUTHOR]

    def problem(self) -> Problem | None:
        """Return why the file does not count, on a node that has issued rules."""
        with contextlib.suppress(DpipError):
            if self._teams.last_issued() and isinstance(error := self._in_file(), DpipError):
                message = "mirror.toml is invalid, so members keep its last valid `deny`."
                hint = error.hint or f"correct {self._path}"
                return Problem("rules", message, hint, f"({error.message})", is_degraded=True)
        return None

    def _in_file(self) -> list[RuleEntry] | DpipError:
        state, period = file_state(str(self._path)), time.monotonic() // RETRY
        last_state, last_period, found = self._last
        if state != last_state or (isinstance(found, DpipError) and period != last_period):
            try:
                found = [self._block(name) for name in sorted(self._read())]
            except DpipError as error:
                found = error
            self._last = state, period, found
        return found

    def _block(self, name: str) -> RuleEntry:
        changed_at = 0.0
        with contextlib.suppress(OSError):
            changed_at = self._path.stat().st_mtime
        return RuleEntry(Action.BLOCK, Subject(name), "its mirror denies it", AUTHOR, changed_at)
