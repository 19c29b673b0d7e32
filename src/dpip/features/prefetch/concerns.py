"""Why an install may fail without a network. Each step adds what it finds; `verdict.py` weighs it.

Such a reason is a *concern*. It is a *problem* if something is known to be lacking, and otherwise
a *doubt*. For a single package or line, the steps of `dpip prefetch` add a concern instead of
raising an error, because the others are still worth fetching.

Do not add doubts that predict what a tool will do. That list can never be finished, and only a
*trial*, the real install by `--build`, says that a project installs offline
(docs/design.md#stored-results).
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.resolver.errors import LoginNeeded

if TYPE_CHECKING:
    from dpip.base.errors import DpipError
    from dpip.projects.build_needs import BuildNeeds


class ConcernKind(enum.Enum):
    """What a concern is about. The kind decides how grave a concern is, and what ends it."""

    MISSING = enum.auto()
    """A file is known to be needed, and cannot be had."""
    UNSOLVED = enum.auto()
    """dpip cannot follow a requirement, or finds no solution. The project's own tool may."""
    LOGIN_NEEDED = enum.auto()
    """An index may have a package that it shows only after a login.

    No trial runs then, because it could build a stranger's package of the same name.
    """
    HIDDEN_DEPENDENCIES = enum.auto()
    """A file has dependencies that only its tool can find, as when setup.py computes them."""
    UNBUILT = enum.auto()
    """Only a build can show all that a package needs."""
    UNCERTAIN = enum.auto()
    """The tool may choose differently, for example because of a setting that dpip ignores."""
    OTHER_TOOL = enum.auto()
    """Another tool or Python may install the file and choose differently. No trial shows that."""
    NO_LOCK = enum.auto()
    """The tool would first make a lock file, which takes the metadata of other platforms too."""
    OUTDATED_LOCK = enum.auto()
    """The lock file lacks a requirement, or has another hash of its project."""
    OUTDATED_TRIAL = enum.auto()
    """The versions are those of a trial install, and there is a newer release since."""
    NO_PYTHON = enum.auto()
    """The tool would have to download the project's Python."""
    REMOTE_FILE = enum.auto()
    """The tool reads a requirements file from the web for each install."""
    MAY_BE_BLOCKED = enum.auto()
    """A package has blocked releases, and only a build can tell its version."""
    WITHDRAWN = enum.auto()
    """The offline machine may take a file that its index has yanked, deleted or never had.

    A snapshot cannot mark a file as such, so no snapshot is written.
    """
    OTHER_MACHINES = enum.auto()
    """A lock file has a file for other machines than the target, which the index lacks."""


@dataclass(frozen=True, slots=True)
class Concern:
    """One reason why an install may fail. `remedy` says what to do, if dpip knows."""

    kind: ConcernKind
    reason: str
    remedy: str | None = None
    package: str | None = None
    """The name of the unbuilt package."""
    source: str | None = None
    """What identifies the unbuilt package: the SHA-256 of its archive, its commit, or its path."""
    build: BuildNeeds | None = None
    """The build requirements of the unbuilt package, if these are what dpip has doubts about."""
    newer_release: str | None = None
    """The release that has made a trial outdated, in the form of `Trial.newer_releases`."""
    needs_build: bool = False
    """Whether `dpip prefetch --build` can solve the problem, on the target's platform."""

    @property
    def is_problem(self) -> bool:
        """Whether something is known to be lacking. Any other concern is called a doubt."""
        return self.kind in {
            ConcernKind.MISSING,
            ConcernKind.UNSOLVED,
            ConcernKind.LOGIN_NEEDED,
            ConcernKind.HIDDEN_DEPENDENCIES,
        }

    def __str__(self) -> str:
        if self.remedy:
            return f"{self.reason}; {self.remedy}"
        return self.reason


def missing(reason: str, remedy: str | None = None) -> Concern:
    """Return the concern for a file that cannot be had."""
    return Concern(ConcernKind.MISSING, reason, remedy)


def unsolved(reason: str, *, needs_build: bool = False) -> Concern:
    """Return the concern for a requirement that dpip cannot meet."""
    return Concern(ConcernKind.UNSOLVED, reason, needs_build=needs_build)


def unbuilt(reason: str, package: str, source: str, build: BuildNeeds | None = None) -> Concern:
    """Return the concern for a package whose build may need more."""
    return Concern(ConcernKind.UNBUILT, reason, package=package, source=source, build=build)


def uncertain(reason: str, remedy: str | None = None) -> Concern:
    """Return the concern for a choice that dpip cannot foresee."""
    return Concern(ConcernKind.UNCERTAIN, reason, remedy)


def in_one_line(error: DpipError) -> str:
    """Return an error's message in one line. For a missing login, its hint is included."""
    text = f"{error.message}; {error.hint}" if isinstance(error, LoginNeeded) else error.message
    if "chain" in error.context:
        text = ", ".join(text.splitlines())
    return " ".join(text.split())
