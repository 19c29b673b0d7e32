"""Resolve request: requirements, options and target environment."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.resolver.markers.environment import Target
    from dpip.resolver.places import Origin
    from dpip.resolver.search.facts import PackageSource, Requirement

Resolution = Literal["highest", "lowest", "lowest-direct"]
RESOLUTIONS: tuple[Resolution, ...] = ("highest", "lowest", "lowest-direct")
ALL = ":all:"
NEVER = 1e12
"""As a limit on upload times, it turns the limit off. JSON has no infinity."""


class UserRequirement(msgspec.Struct, frozen=True):
    """A requirement from the user. Its name is empty for a URL or path without `name @`."""

    requirement: Requirement
    """Its name, versions, extras, marker and URL."""
    origin: Origin = "the command line"
    """Where the user wrote it."""
    hashes: tuple[str, ...] = ()
    """Allowed hashes, as `sha256:…`; empty: any file is allowed."""
    editable: bool = False
    """Whether it is installed in editable mode, as with `-e`."""
    only_dependencies: bool = False
    """What it requires is wanted, but not the project itself."""
    written: str = ""
    """Its URL or path as the user wrote it: perhaps relative, or with variables."""
    config_settings: tuple[str, ...] = ()
    """`KEY=VALUE`, for its build backend."""
    all_extras: bool = False
    """With `only_dependencies`: all extras are wanted, though only a build may tell their names."""

    @property
    def sha256_hashes(self) -> list[str]:
        """Those of the `hashes` that are SHA-256, without the name of the algorithm."""
        return [each.removeprefix("sha256:") for each in self.hashes if each.startswith("sha256:")]


class ExpectedPin(msgspec.Struct, frozen=True):
    """The versions of a project in an earlier lock file, and the projects that it has required."""

    versions: tuple[str, ...]
    requires: tuple[Requirement, ...]


class FormatControl(msgspec.Struct, frozen=True):
    """Allowed file kinds: pip's `--only-binary` and `--no-binary`."""

    no_wheels: frozenset[str] = frozenset()
    """Normalized names, or ":all:"."""
    no_sdists: frozenset[str] = frozenset()
    """Normalized names or ":all:", for which only wheels are used."""

    def allows_wheels(self, name: str) -> bool:
        """Return whether wheels of a project, by its normalized name, may be used."""
        return name not in self.no_wheels and (ALL not in self.no_wheels or name in self.no_sdists)

    def allows_sdists(self, name: str) -> bool:
        """Return whether source distributions of a project, by its normalized name, may be used."""
        return name not in self.no_sdists and (ALL not in self.no_sdists or name in self.no_wheels)


class ReleaseControl(msgspec.Struct, frozen=True):
    """Allowed pre-releases: pip's `--all-releases` (or `--pre`) and `--only-final`."""

    every: frozenset[str] = frozenset()
    """Normalized names, or ":all:": pre-releases are candidates like any other version."""
    final: frozenset[str] = frozenset()
    """Normalized names, or ":all:": pre-releases are never candidates."""

    def allows_prereleases(self, name: str) -> bool | None:
        """Return whether pre-releases of a project are allowed; None: only as a last resort.

        `name` is normalized.
        """
        for key in (name, ALL):
            if key in self.every or key in self.final:
                return key in self.every
        return None


class ResolveRequest(msgspec.Struct, frozen=True):
    """Everything that determines the solution, besides the facts."""

    requirements: tuple[UserRequirement, ...]
    """What the user wants installed."""
    target: Target
    """The Python and the platform to install for."""
    constraints: tuple[UserRequirement, ...] = ()
    """Limit the versions of projects that something else requires."""
    overrides: tuple[UserRequirement, ...] = ()
    """Replace all other requirements on the same project."""
    sources: tuple[PackageSource, ...] = ()
    """Where packages come from if they are needed, in place of the indexes."""
    resolution: Resolution = "highest"
    """Whether the highest or the lowest versions are preferred."""
    releases: ReleaseControl = ReleaseControl()
    """For which projects pre-releases are allowed or forbidden."""
    exclude_newer: float | None = None
    """Seconds since the epoch; files uploaded at or after this time are ignored."""
    exclude_newer_packages: Mapping[str, float] = msgspec.field(default_factory=dict)
    """The same for single projects, in place of `exclude_newer`."""
    formats: FormatControl = FormatControl()
    """For which projects wheels or source archives are forbidden."""
    prefer_binary: bool = False
    """Prefer versions with a compatible wheel to newer ones without."""
    tries_yanked: bool = False
    """Accept a yanked release that the user has not pinned, if no other release is left."""
    ignore_requires_python: bool = False
    """Also accept releases whose Requires-Python excludes the target."""
    skips_invalid_requirements: bool = False
    """Pass over a release whose requirements had to be repaired, unless it is in `preferences`."""
    no_dependencies: bool = False
    """Pin only what the user requires."""
    require_hashes: bool = False
    """Accept only files whose hash the user supplied."""
    all_files: bool = False
    """Pins need all files of their version, also those for other environments."""
    keeps_markers: bool = False
    """Pins get markers even without `universal`: those of the requirements that lead to them."""
    explains_pins: bool = False
    """Pins below the newest release say what holds them back."""
    preferences: Mapping[str, tuple[str, ...]] = msgspec.field(default_factory=dict)
    """Versions to try first, by project name."""
    expected: Mapping[str, ExpectedPin] = msgspec.field(default_factory=dict)
    """By project name, and "" for the user. It decides what is requested early, and no result."""
    universal: bool = False
    """Resolve for all platforms, and for the target's Python version and later ones."""
    requires_python: str = ""
    """With `universal`: the Python versions; empty: the target's X.Y and later."""
    environments: tuple[str, ...] = ()
    """With `universal`: markers of the environments to resolve for; empty: all."""
    required_environments: tuple[str, ...] = ()
    """With `universal`: markers of environments that need a compatible file of every pin."""

    @property
    def pythons(self) -> str:
        """With `universal`: the Python versions to resolve for, such as ">=3.12"."""
        return self.requires_python or f">={self.target.variables['python_version']}"

    def follows(self, url: str) -> bool:
        """Return whether the dependencies of a package are pinned too.

        `url` is that of a direct reference, or "" for a package of an index.
        """
        if not self.no_dependencies:
            return True
        # Such a project only stands for its dependencies, so these are what the user requires.
        return any(
            one.only_dependencies and one.requirement.url == url for one in self.requirements
        )

    def cutoff(self, name: str) -> float | None:
        """Return the time from which on uploads of a project are ignored, if there is one.

        `name` is normalized.
        """
        return self.exclude_newer_packages.get(name, self.exclude_newer)
