"""The values that reading yields: what a project needs, as its files and its tool's settings say.

An `InstallTask` joins a `LocalProject`, the `Machines` to install it on, and its `Needs`.

A *trial* is the real install of a copy by `--build`. A *recording* is the stored list of what a
trial, or `dpip prefetch -- COMMAND`, has fetched. The recorded commands of one folder count as a
project of their own, the *additions*. A *concern* is a reason why an install may fail offline.
"""

from __future__ import annotations

__lazy_modules__ = ["dpip.features.prefetch.reading.pythons", "dpip.features.prefetch.recordings"]

import enum
import shlex
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip import projects
from dpip.base.secrets.url_secrets import bare_url, hide_secrets
from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.reading.advice import build_command
from dpip.features.prefetch.reading.pythons import minor_version
from dpip.features.prefetch.recordings import digest_of
from dpip.projects.lookup import tool_of
from dpip.projects.model import Indexes, PartSelection, index_roots
from dpip.projects.without_builds import Lock
from dpip.resolver import ResolveRequest
from dpip.resolver.inputs import FormatControl, ReleaseControl
from dpip.tools import is_lock
from dpip.tools.pip import PIP

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.base.git.sources import GitSource
    from dpip.base.http.credentials import KnownLogin, Login
    from dpip.features.prefetch.concerns import Concern, ConcernKind
    from dpip.features.prefetch.recordings import RecordedFile, Recording
    from dpip.projects.build_needs import BuildNeeds
    from dpip.projects.selection import Choice
    from dpip.resolver import UserRequirement
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import Requirement

_NO_LOCK = Lock(())


@dataclass(frozen=True, slots=True)
class LocalProject:
    """A file that names packages, a value of `--with`, or the commands recorded in a folder."""

    path: Path
    place: Path | None = None
    """The folder that was searched. Outside a repository, included files must be below it."""
    is_named: bool = False
    """Whether the user has named this very file, rather than a folder above it."""
    requirement: str | None = None
    """The value of `--with`. It is read like a requirements file with this one line."""
    is_additions: bool = False
    """Whether `path` is a folder, which stands for the commands that were recorded in it."""
    members: tuple[str, ...] = ()
    """The wanted members, if the file is the uv.lock of a workspace; empty for all of them."""
    selection: PartSelection | None = None
    """The groups, extras and members that the user wants; None for all."""

    @property
    def folder(self) -> Path:
        """The folder of the file."""
        if self.is_additions:
            return self.path
        return self.path.parent

    @property
    def identity(self) -> str:
        """A hash that is the same however the file was found. Trials store it."""
        return digest_of([str(self.folder.resolve()), self.path.name, self.requirement or ""])

    def install_commands(self, extras: Sequence[str] = ()) -> list[tuple[str, ...]]:
        """Return the commands with which the project's tool installs it, the plainest last."""
        project = projects.read(self.path, members=self.members, selection=self.selection)
        return project.install_commands(extras)

    def build_command(self, pythons: Iterable[str]) -> str:
        """Return the command line for a trial install of the project."""
        if self.requirement:
            return build_command((), pythons, [self.requirement])
        return build_command([self.path], pythons, selection=self.selection)

    def forget_command(self) -> str:
        """Return the command line that drops the project's recordings, and not its neighbours'."""
        # A value of --with that has a secret must not be printed, so it gets the general command.
        if self.requirement and hide_secrets(self.requirement) == self.requirement:
            return f"dpip prefetch --forget --with {shlex.quote(self.requirement)}"
        if self.requirement or self.path == Path():
            return "dpip prefetch --forget"
        return f"dpip prefetch --forget {shlex.quote(str(self.path))}"

    def __str__(self) -> str:
        if self.requirement:
            return f"{self.path} {bare_url(self.requirement)}"
        if not self.is_additions:
            return str(self.path)
        if self.path == Path():
            return "additions"
        return f"additions in {self.path}"


class InstallRequest(NamedTuple):
    """What is installed together, such as a project with one extra."""

    request: ResolveRequest
    repositories: tuple[Requirement, ...] = ()
    """The requirements on git repositories, which are not in the request."""
    limits_by_url: tuple[Requirement, ...] = ()
    """The overrides and constraints that name a repository or a path; not in the request either."""


@dataclass(frozen=True, slots=True)
class Requirements:
    """What has to be resolved, because no lock file has done that."""

    whole: InstallRequest
    """The request with all extras and groups."""
    parts: tuple[tuple[str, InstallRequest], ...] = ()
    """Each extra or group by its name, without the others: they may exclude each other."""
    production: InstallRequest | None = None
    """The request without any extra or group; None if the project has none."""
    for_other_targets: tuple[Requirement, ...] = ()
    """The requirements on URLs whose marker does not apply."""
    extras: tuple[str, ...] = ()
    universal: str | None = None
    """The `requires-python`, if the project's tool resolves for all platforms and versions.

    It is "" if such a project allows any Python, and None if the tool resolves for one target.
    """
    limits_of_uv_pip: tuple[Requirement, ...] = ()
    """The constraints and overrides that would apply if `uv pip` installed a file of pip."""
    older_choices_of_uv_pip: tuple[str, ...] = ()
    """The settings with which `uv pip` would take older releases, such as "exclude-newer"."""

    @property
    def everything(self) -> ResolveRequest:
        """The request with all extras and groups."""
        return self.whole.request


class LocalBuild(NamedTuple):
    """A project on this machine that the install builds."""

    folder: Path
    needs: BuildNeeds


class Installer(enum.Enum):
    """The command for which a file is planned. `indexes.py` chooses between pip and `uv pip`."""

    PROJECT_TOOL = enum.auto()
    """`uv sync`, or the like of poetry, pdm or pipenv."""
    PIP_INSTALL = enum.auto()
    UV_PIP = enum.auto()
    UV_PIP_TOO = enum.auto()
    """`uv pip`, for a file that also has a task for pip."""


@dataclass(frozen=True, slots=True)
class ToolLimits:
    """The settings of a tool that also hold for locked packages, or for builds."""

    formats: FormatControl = field(default_factory=FormatControl)
    exclude_newer: float | None = None
    exclude_newer_packages: Mapping[str, float] = field(default_factory=dict)
    build_constraints: tuple[UserRequirement, ...] = ()
    build_formats: FormatControl = field(default_factory=FormatControl)
    build_releases: ReleaseControl = field(default_factory=ReleaseControl)
    build_prefers_binary: bool = False
    inherited_constraints: tuple[UserRequirement, ...] = ()
    """The constraints in pip's settings. Older versions of pip apply them to builds too."""

    def build_request(self, build: BuildNeeds, target: Target) -> ResolveRequest:
        """Return the request for the environment of a build."""
        return ResolveRequest(
            build.requires,
            target,
            constraints=self.build_constraints,
            exclude_newer=self.exclude_newer,
            exclude_newer_packages=self.exclude_newer_packages,
            formats=self.build_formats,
            releases=self.build_releases,
            prefer_binary=self.build_prefers_binary,
        )


@dataclass(frozen=True, slots=True)
class Needs:
    """What one file of a project requires, where that comes from, and what is in doubt."""

    lock: Lock = _NO_LOCK
    requirements: Requirements | None = None
    builds: tuple[LocalBuild, ...] = ()
    local_archives: tuple[Path, ...] = ()
    """The packages that are files on this machine, and are not fetched."""
    not_from_index: frozenset[str] = frozenset()
    """The names for which the requirements need no index, such as those of local projects."""
    linked: tuple[str, ...] = ()
    """The names that a folder of --find-links supplies. The tool still asks its indexes."""
    indexes: Indexes = field(default_factory=Indexes, repr=False)
    """The indexes of the install. An explicit one is there only as the source of some package."""
    installer: Installer = Installer.PROJECT_TOOL
    indexes_of_uv_pip: Indexes | None = field(default=None, repr=False)
    """The indexes of `uv pip`, if it finds more of them in a file than pip does."""
    credentials: Mapping[str, Login] = field(default_factory=dict, repr=False)
    """User names and passwords by index."""
    known_logins: Mapping[str, KnownLogin] = field(default_factory=dict, repr=False)
    """The indexes that the tool would not ask without a login."""
    limits: ToolLimits = field(default_factory=ToolLimits)
    concerns: tuple[Concern, ...] = ()
    concerns_of_builds: tuple[Concern, ...] = ()
    """The concerns that apply only if a source archive has to be built."""
    choice: Choice | None = None
    """What the user's selection means for the file; None if the file is taken whole."""
    included_files: tuple[Path, ...] = field(default=(), repr=False)
    """The requirements files that were read."""
    shown_repositories: tuple[GitSource, ...] = field(default=(), repr=False)
    """The git dependencies that dpip sees in the files when it wraps an install command."""
    remote_hosts: frozenset[str] = frozenset()
    """The hosts of the requirements files that are included by URL."""
    has_computed_dependencies: bool = False
    """Whether only a build can tell if the lock file is up to date."""
    has_cutoff: bool = False
    """Whether the tool may accept only files that were uploaded before some time."""
    digest: str = ""
    """A hash of the files and the settings that decide the install; empty until all are read."""

    @property
    def has_packages(self) -> bool:
        """Whether anything is known to get installed."""
        return bool(self.lock.packages or self.requirements or self.builds or self.local_archives)

    def has_concern(self, kind: ConcernKind) -> bool:
        """Return whether reading has found a concern of some kind."""
        return any(concern.kind is kind for concern in self.concerns)


@dataclass(frozen=True, slots=True)
class Machines:
    """The machines for which files are chosen: one Python on one platform."""

    target: Target
    is_this_platform: bool = True
    all_versions: bool = False
    """Whether the machines have every version of the target's system; see `platforms.py`."""
    names_version: bool = True
    """Whether the user has named a version of the system. Files for that one are then required."""
    python_from: str = field(default="", compare=False)
    """What has chosen the Python, such as ".venv" or "--python"."""
    is_guess: bool = field(default=False, compare=False)
    """Whether the project's tool would take another Python. Such a task changes no exit code."""


@dataclass(frozen=True, slots=True)
class InstallTask:
    """A project, and the machines to install it on."""

    project: LocalProject
    machines: Machines
    needs: Needs = field(default_factory=Needs)
    recordings: tuple[Recording, ...] = ()
    """The runs whose files belong to the task: its trial installs, or the commands of additions."""
    other_recordings: tuple[Recording, ...] = ()
    """The commands that were recorded nearby. They may have built the same source archives."""
    excluded: frozenset[str] = frozenset()
    """The normalized names of the packages that the user has left out."""
    downloads: tuple[str, ...] = ()
    """The URLs of files that are no packages, such as the archive of a Python."""
    is_incidental: bool = False
    """Whether the file was merely found below the user's project; see `scope.py`."""
    is_for_pip: bool = False
    """Whether the project has no lock file and names no tool, so that the result is for pip."""

    @property
    def target(self) -> Target:
        """The marker variables and the wheel tags of the task's machines."""
        return self.machines.target

    @property
    def python(self) -> str:
        """The version of Python, such as "3.12"."""
        return minor_version(self.target.python)

    @property
    def built_folders(self) -> set[Path]:
        """The folders of the local projects that the install builds."""
        return {build.folder.resolve() for build in self.needs.builds}

    @property
    def locked_folders(self) -> set[Path]:
        """The folders of the projects whose dependencies are in the task's lock file."""
        path, names = self.project.path, list(self.needs.lock.folders)
        # Some lock files cover the project beside them without listing it: those of poetry and pdm,
        # and a plain pylock.toml, unlike one such as pylock.docs.toml.
        if path.name == PIP.lock_name or (is_lock(path.name) and tool_of(path).lock_omits_project):
            names.append(".")
        return {(path.parent / name).resolve() for name in names}

    @property
    def chosen_parts(self) -> list[str]:
        """The selected members, groups and extras, for stored keys; empty without a selection."""
        if self.needs.choice is None:
            return []
        parts = self.needs.choice.parts
        return [" ".join(sorted(names)) for names in (parts.members, parts.groups, parts.extras)]

    def has_platform_and_python_of(self, recording: Recording) -> bool:
        """Return whether a recorded run had the task's platform and Python."""
        return recording.platform == platform_of(self.target) and self.python in recording.pythons

    def recorded_files(self) -> list[RecordedFile]:
        """Return the files of the task's recordings, without the excluded ones."""
        files = (file for recording in self.recordings for file in recording.files)
        return [file for file in files if self.excluded.isdisjoint({file.name, file.repository})]

    def index_urls(self) -> set[str]:
        """Return all indexes that the task names. The URLs of a lock file are not normalized."""
        indexes, lock = self.needs.indexes, self.needs.lock
        declared = (index.url for index in indexes.declared if not index.is_flat)
        urls = {indexes.default, *index_roots(declared)}
        urls.update(package.index for package in (*lock.packages, *lock.others))
        urls.update(file.index for file in self.recorded_files())
        return urls
