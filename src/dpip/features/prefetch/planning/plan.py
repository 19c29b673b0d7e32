"""The files that an install needs. Values only."""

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
    """Empty if a lock file has only the URL of an archive, or if only a build can tell it."""
    files: frozenset[CandidateFile]
    """Empty for one from git."""
    subdirectory: str = ""
    """The folder of the project in an archive by URL; empty for the root."""


class PackageSet(NamedTuple):
    """The packages that are installed together. By default, those of all extras and groups."""

    packages: tuple[PlannedPackage, ...]
    alternative: str = ""
    """If extras or groups exclude each other: the one that is chosen."""
    is_production: bool = False
    """Whether it is without any extra or group."""


class RecordedCommit(NamedTuple):
    """The commit of a branch or a tag. `is_earlier`: it is from a record, and not from the host."""

    source: GitSource
    commit: str
    is_earlier: bool


@dataclass(frozen=True, slots=True)
class Plan:
    """What an install needs, or a part of it."""

    packages: tuple[PlannedPackage, ...] = ()
    """All releases, also those for builds and for newer systems."""
    other_files: tuple[CandidateFile, ...] = ()
    """Those of git repositories and of Python itself."""
    for_metadata: tuple[CandidateFile, ...] = ()
    """The wheels of which only the metadata is stored."""
    sets: tuple[PackageSet, ...] = ()
    """What ends up in an environment."""
    local_packages: tuple[str, ...] = ()
    """The paths of what ends up there too, but comes from this machine."""
    concerns: tuple[Concern, ...] = ()
    commits: tuple[RecordedCommit, ...] = ()
    builds: tuple[BuildNeeds, ...] = ()
    looked_up: tuple[str, ...] = ()
    """The names for which the tool will ask its indexes."""
    left_out: tuple[str, ...] = ()
    """The excluded names that a resolved package or a requirement has asked for."""
    not_offered: tuple[str, ...] = ()
    """What a build backend may ask for, but no index has."""
    wheel_pythons: tuple[WheelPythons, ...] = ()
    """The locked packages that have wheels only for some versions of Python."""
    proved_by: str = ""
    """The command of a trial install that has succeeded without the network."""
    on_team_node: tuple[str, ...] = ()
    """After `--check`: the files that a member has yet to get from its team's snapshots."""

    @property
    def needs_login(self) -> bool:
        """Whether an index has stopped the plan for lack of a login."""
        return any(concern.kind is ConcernKind.LOGIN_NEEDED for concern in self.concerns)

    @classmethod
    def sum(cls, plans: Iterable[Plan]) -> Plan:
        """Return the plan that has everything of some parts."""
        parts = list(plans)
        return cls(
            packages=_united(each.packages for each in parts),
            other_files=_united(each.other_files for each in parts),
            for_metadata=_united(each.for_metadata for each in parts),
            sets=_united(each.sets for each in parts),
            local_packages=_united(each.local_packages for each in parts),
            concerns=_united(each.concerns for each in parts),
            commits=_united(each.commits for each in parts),
            builds=_united(each.builds for each in parts),
            looked_up=_united(each.looked_up for each in parts),
            left_out=_united(each.left_out for each in parts),
            not_offered=_united(each.not_offered for each in parts),
            wheel_pythons=_united(part.wheel_pythons for part in parts),
            proved_by=max((each.proved_by for each in parts), default=""),
        )

    def __add__(self, other: Plan) -> Plan:
        return Plan.sum([self, other])

    def with_concerns(self, concerns: Iterable[Concern]) -> Plan:
        """Return the same plan with more concerns."""
        return replace(self, concerns=_united([self.concerns, concerns]))

    @property
    def unbuilt_sources(self) -> tuple[str, ...]:
        """The `Concern.source` of each build that may need more."""
        return tuple(each.source for each in self.concerns if each.source)

    @property
    def releases(self) -> set[str]:
        """All its packages, as in "lamp 1.0"."""
        return {f"{each.name} {each.version}" for each in self.packages}

    @property
    def files(self) -> list[CandidateFile]:
        """All files, in the order of their names."""
        return by_filename(set(self.other_files).union(*(each.files for each in self.packages)))


def _united(groups: Iterable[Iterable[_Item]]) -> tuple[_Item, ...]:
    return tuple(dict.fromkeys(chain.from_iterable(groups)))


def by_filename(files: Iterable[CandidateFile]) -> list[CandidateFile]:
    """Return files in the order of their names."""
    return sorted(files, key=lambda file: file.filename)
