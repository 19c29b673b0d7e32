"""The `Plan`: the files that an install needs. Values only.

A plan is made for a task, which is one project on one Python and platform. Its concerns say why the
install may fail offline: a problem is known to break it, and a doubt only may (`concerns.py`). A
trial is a real install by `dpip prefetch --build` (`recordings.py`).
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from dpip.features.prefetch.concerns import ConcernKind

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.base.git.sources import GitSource
    from dpip.features.prefetch.concerns import Concern
    from dpip.features.prefetch.planning.wheel_pythons import WheelPythons
    from dpip.projects.build_needs import BuildNeeds
    from dpip.resolver.search.facts import CandidateFile

_Item = TypeVar("_Item")


class PlannedPackage(NamedTuple):
    """A release, and the files of it that the machines of a task choose."""

    name: str
    version: str
    """Empty if it is unknown, as in `LockedPackage` and `RecordedFile`, from which it comes."""
    files: frozenset[CandidateFile]
    """Empty for a package from git, whose files are in `Plan.other_files`."""
    subdirectory: str = ""
    """The folder of the project in an archive by URL; empty for the root."""


class PackageSet(NamedTuple):
    """The packages that are installed together. By default, those of all extras and groups."""

    packages: tuple[PlannedPackage, ...]
    alternative: str | None = None
    """The extra or group of this set, if the project's extras or groups exclude each other."""
    is_production: bool = False
    """Whether the set is that of an install without any extra or group."""


class RecordedCommit(NamedTuple):
    """The commit that a branch or a tag of a git dependency points to."""

    source: GitSource
    commit: str
    is_earlier: bool
    """Whether the commit is that of an earlier prefetch, because the git host has not answered."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What an install needs, or a part of it."""

    packages: tuple[PlannedPackage, ...] = ()
    """All releases, also those for builds and for newer systems."""
    other_files: tuple[CandidateFile, ...] = ()
    """The files of git repositories, the archives of Python, and those read only for locking."""
    for_metadata: tuple[CandidateFile, ...] = ()
    """The wheels of which only the metadata is stored."""
    sets: tuple[PackageSet, ...] = ()
    """The packages that end up in an environment, for each way to install the project."""
    local_packages: tuple[str, ...] = ()
    """The paths of the packages that are installed from this machine.

    One that only a trial has found is "the path of NAME".
    """
    concerns: tuple[Concern, ...] = ()
    commits: tuple[RecordedCommit, ...] = ()
    builds: tuple[BuildNeeds, ...] = ()
    """The build requirements of each source archive, repository and local project."""
    looked_up: tuple[str, ...] = ()
    """The names for which the tool will ask its indexes."""
    left_out: tuple[str, ...] = ()
    """The names that the user has excluded, although a package or a requirement asks for them."""
    not_offered: tuple[str, ...] = ()
    """What a build backend may ask for, but no index has."""
    wheel_pythons: tuple[WheelPythons, ...] = ()
    """The locked packages that have wheels only for some versions of Python."""
    proved_by: str | None = None
    """The command of a trial install that has succeeded without the network."""
    on_team_node: tuple[str, ...] = ()
    """The files that `--check` has found only in the snapshots on the team server."""

    @property
    def has_problems(self) -> bool:
        """Whether any concern is a problem, and not just a doubt."""
        return any(concern.is_problem for concern in self.concerns)

    @property
    def needs_login(self) -> bool:
        """Whether an index has stopped the plan for lack of a login."""
        return any(concern.kind is ConcernKind.LOGIN_NEEDED for concern in self.concerns)

    @classmethod
    def sum(cls, plans: Iterable[Plan]) -> Plan:
        """Return one plan with the contents of all `plans`, except `on_team_node`."""
        parts = list(plans)
        return cls(
            packages=_merged(part.packages for part in parts),
            other_files=_merged(part.other_files for part in parts),
            for_metadata=_merged(part.for_metadata for part in parts),
            sets=_merged(part.sets for part in parts),
            local_packages=_merged(part.local_packages for part in parts),
            concerns=_merged(part.concerns for part in parts),
            commits=_merged(part.commits for part in parts),
            builds=_merged(part.builds for part in parts),
            looked_up=_merged(part.looked_up for part in parts),
            left_out=_merged(part.left_out for part in parts),
            not_offered=_merged(part.not_offered for part in parts),
            wheel_pythons=_merged(part.wheel_pythons for part in parts),
            proved_by=max((part.proved_by for part in parts if part.proved_by), default=None),
        )

    def __add__(self, other: Plan) -> Plan:
        return Plan.sum([self, other])

    def with_concerns(self, concerns: Iterable[Concern]) -> Plan:
        """Return the same plan with more concerns."""
        return replace(self, concerns=_merged([self.concerns, concerns]))

    @property
    def unbuilt_sources(self) -> tuple[str, ...]:
        """The hash, commit or path of each package whose build may need more than is planned."""
        return tuple(concern.source for concern in self.concerns if concern.source)

    @property
    def releases(self) -> set[str]:
        """All packages, as in "lamp 1.0". Trials store these strings, so their form must stay."""
        return {f"{package.name} {package.version}" for package in self.packages}

    @property
    def files(self) -> list[CandidateFile]:
        """All files, in the order of their names."""
        of_packages = (package.files for package in self.packages)
        return by_filename(set(self.other_files).union(*of_packages))


def _merged(groups: Iterable[Iterable[_Item]]) -> tuple[_Item, ...]:
    """Return the items of all groups in their order, each only once."""
    return tuple(dict.fromkeys(chain.from_iterable(groups)))


def by_filename(files: Iterable[CandidateFile]) -> list[CandidateFile]:
    """Return files in the order of their names."""
    return sorted(files, key=lambda file: file.filename)
