"""Step 4: weighs the concerns of a plan, the list of files that an install needs. No I/O.

A concern (`concerns.py`) is a *problem* if something is known to be lacking, and otherwise a
*doubt*. A *trial* is the real install of a copy by `dpip prefetch --build`.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.features.prefetch.concerns import ConcernKind

if TYPE_CHECKING:
    from dpip.features.prefetch.concerns import Concern
    from dpip.features.prefetch.planning.plan import Plan


class InstallFrom(enum.Enum):
    """Where the install will get its files."""

    THIS_HOME = enum.auto()
    SNAPSHOT = enum.auto()
    WHEELHOUSE = enum.auto()


class Status(enum.IntEnum):
    """The three results, from best to worst. None of them says that an install will succeed."""

    STORED = enum.auto()
    UNKNOWN = enum.auto()
    MISSING = enum.auto()

    def __str__(self) -> str:
        return self.name.lower()


@dataclass(frozen=True, slots=True)
class Verdict:
    """What an install is known to lack, and why it may need more."""

    problems: tuple[Concern, ...] = ()
    doubts: tuple[Concern, ...] = ()
    proved_by: str | None = None
    """The command that has succeeded without the network, if nothing has changed since."""

    @property
    def status(self) -> Status:
        """The verdict in one word."""
        if self.problems:
            return Status.MISSING
        if self.doubts:
            return Status.UNKNOWN
        return Status.STORED

    def of_kind(self, *kinds: ConcernKind) -> list[Concern]:
        """Return the problems and doubts that are of the given kinds."""
        return [concern for concern in (*self.problems, *self.doubts) if concern.kind in kinds]


def verdict_on(
    plan: Plan, source: InstallFrom, *, brings_python: bool = False, is_for_pip: bool = False
) -> Verdict:
    """Weigh the concerns of a plan that `fetching/` has returned, except those that do not apply.

    `brings_python`: the Python travels with the files. `is_for_pip`: pip will install the project,
    so it needs no lock file.
    """
    ignored = set()
    if is_for_pip:
        ignored.add(ConcernKind.NO_LOCK)
    if brings_python:
        ignored.add(ConcernKind.NO_PYTHON)
    if source is InstallFrom.WHEELHOUSE:
        # A wheelhouse has requirements files of its own, which name their Python.
        ignored |= {ConcernKind.NO_LOCK, ConcernKind.NO_PYTHON, ConcernKind.REMOTE_FILE}
    if source is InstallFrom.THIS_HOME:
        # These matter only for files that leave the home, and so lose its pages and rules.
        ignored |= {ConcernKind.WITHDRAWN, ConcernKind.OTHER_MACHINES, ConcernKind.MAY_BE_BLOCKED}
        # A newer release does not stop an offline install: the trial's files are still stored.
        ignored.add(ConcernKind.OUTDATED_TRIAL)
    if source is InstallFrom.THIS_HOME and plan.proved_by:
        # A tool that locks first needs index pages and metadata. The trial has shown that the home
        # has them. A snapshot has only files.
        ignored |= {ConcernKind.NO_LOCK, ConcernKind.OUTDATED_LOCK}
    if any(concern.kind is ConcernKind.HIDDEN_DEPENDENCIES for concern in plan.concerns):
        # That concern already advises making a lock file.
        ignored.add(ConcernKind.NO_LOCK)

    concerns = [concern for concern in plan.concerns if concern.kind not in ignored]
    # A trial is proof only until there is a newer release, and only for the home that it has used.
    is_current = all(concern.kind is not ConcernKind.OUTDATED_TRIAL for concern in plan.concerns)
    if not concerns and source is InstallFrom.THIS_HOME and is_current:
        return Verdict(proved_by=plan.proved_by)
    return Verdict(
        problems=tuple(concern for concern in concerns if concern.is_problem),
        doubts=tuple(concern for concern in concerns if not concern.is_problem),
    )
