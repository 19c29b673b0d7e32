"""Finds projects below a folder, and reads what an install of each one needs.

The files may be hostile: their sizes and number are limited, no code in them runs, and reading
them opens no URL.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.client.project_indexes import (
    MAX_INDEXES,
    logins_in_variables,
    project_indexes,
    user_indexes,
)
from dpip.client.target_environment import target_python
from dpip.errors import DpipError, UsageError
from dpip.http.pip_config import environment_python
from dpip.http.urls import index_root, split_credentials
from dpip.resolve.formats import read_locks
from dpip.resolve.formats.lock_summary import is_lock
from dpip.resolve.formats.pyproject import PROJECT_FILE
from dpip.resolve.formats.read_locks import LockedPackage
from dpip.resolve.formats.requirements_txt import Inputs
from dpip.resolve.markers import environment
from dpip.resolve.markers.environment import ALIASES, current_target
from dpip.resolve.names import normalize, version
from dpip.resolve.project.files import ProjectFiles, repository_of
from dpip.resolve.project.reader import is_project, to_request
from dpip.resolve.project.settings import apply_settings
from dpip.resolve.project.workspace import ProjectFolder
from dpip.resolve.search.request import ResolveRequest, UserRequirement
from dpip.resolve.without_builds import build_requires, read_everything

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence, Set

    from dpip.resolve.markers.environment import Target

MAX_FOLDERS = 200_000
IGNORED = frozenset({"node_modules", "site-packages", "__pycache__"})
ENVIRONMENT = "pyvenv.cfg"
"""The file that marks a virtual environment."""
_VERSION = r"(\d\.\d{1,2}(?:\.\d{1,2})?)\b"
_NAMES_PYTHON = {
    ENVIRONMENT: rf"(?m)^version(?:_info)?\s*=\s*{_VERSION}",
    f".venv/{ENVIRONMENT}": rf"(?m)^version(?:_info)?\s*=\s*{_VERSION}",
    ".python-version": rf"(?m)^(?:cpython-)?{_VERSION}",
    PROJECT_FILE: rf"(?m)^requires-python\s*=\s*[\"'][^\"'\n]*>=\s*{_VERSION}",
}
"""Where the Python version of a project is found, in order; the last one is a lower bound."""


@dataclass(frozen=True, slots=True)
class LocalProject:
    """A folder with files that name packages, or a virtual environment."""

    folder: Path
    files: tuple[Path, ...]
    place: Path | None = None
    """The folder in which it was looked for. Outside a repository, includes must stay in there."""

    def __str__(self) -> str:
        return f"{self.folder / self.files[0].name}"


@dataclass(slots=True)
class Needs:
    """What an install of a project needs: locked packages, and requirements to resolve."""

    locked: list[LockedPackage] = field(default_factory=list)
    others: list[LockedPackage] = field(default_factory=list)
    """Locked for other environments only."""
    requests: list[tuple[ResolveRequest, ...]] = field(default_factory=list)
    """Each has everything in its first element. The others have one part each, such as an extra,
    because parts may exclude each other."""
    folders: set[Path] = field(default_factory=set)
    """Local projects whose packages are in the lock file."""
    problems: list[str] = field(default_factory=list)
    indexes: tuple[str, ...] = ()
    """Indexes to ask before upstream, if the files do not say which one has a package."""
    source_indexes: set[str] = field(default_factory=set)
    """Indexes that are only for the packages that have them as their source."""
    logins: dict[str, tuple[str, str]] = field(default_factory=dict, repr=False)
    """User names and passwords by index."""
    uv_settings: Inputs = field(default_factory=Inputs, repr=False)
    """Some of them also limit the requirements of builds, which no lock file has."""

    @property
    def has_cutoff(self) -> bool:
        """Whether uv accepts only files that were uploaded before some time."""
        settings = self.uv_settings
        return settings.exclude_newer is not None or bool(settings.exclude_newer_packages)

    def build_request(
        self, requires: tuple[UserRequirement, ...], target: Target
    ) -> ResolveRequest:
        """Return the request for the requirements of a build."""
        return ResolveRequest(
            requires,
            target,
            constraints=tuple(self.uv_settings.build_constraints),
            exclude_newer=self.uv_settings.exclude_newer,
            exclude_newer_packages=self.uv_settings.exclude_newer_packages,
        )

    def add_logins(self, urls: Iterable[str]) -> None:
        """Add the credentials in URLs of indexes, unless they are variables."""
        for url in urls:
            if (
                (root := index_root(url))
                and "${" not in url
                and (login := split_credentials(url)[1])
            ):
                self.logins[root] = login

    def add_indexes(self, urls: Sequence[str]) -> None:
        """Add indexes and their credentials."""
        self.add_logins(urls)
        roots = filter(None, map(index_root, urls))
        self.indexes = tuple(dict.fromkeys((*self.indexes, *roots)))[:MAX_INDEXES]

    def __bool__(self) -> bool:
        return bool(self.locked or self.requests or self.problems)


@dataclass(frozen=True, slots=True)
class InstallTask:
    """A project and the environment to install it in."""

    project: LocalProject
    target: Target
    needs: Needs


def read(
    places: Sequence[Path],
    pythons: Sequence[str] = (),
    platforms: Sequence[str] = (),
    *,
    installed: bool = False,
    max_folders: int = MAX_FOLDERS,
) -> list[InstallTask]:
    """Read all projects below folders, for each Python version and platform.

    The default is the Python of each project, on this machine. With `installed`, virtual
    environments are projects, too. Raises UsageError.
    """
    found = list(find(places, environments=installed, max_folders=max_folders))
    found += [_active()] if installed else []
    projects = {(each.folder.resolve(), each.files[0].name): each for each in found}.values()
    target_of = lru_cache(maxsize=None)(_target)
    tasks: list[InstallTask] = []
    for project in projects:
        for python in pythons or (python_for(project),):
            for platform in platforms or (None,):
                tasks += _tasks(project, target_of(python, platform))
    # Variables know an index by its name only. Any project below could claim it for its own host.
    chosen = places[0] if len(places) == 1 else Path()
    logins = logins_in_variables(chosen.resolve(), os.environ)
    for task in tasks:
        task.needs.logins.update(logins)
    covered = {folder for task in tasks for folder in task.needs.folders}
    return [task for task in tasks if not _is_covered(task.project, covered)]


def _tasks(project: LocalProject, target: Target) -> Iterator[InstallTask]:
    """Yield the task for a project; one for each file if they may use different indexes."""
    needs = needs_of(project, target)
    if needs.indexes and len(project.files) > 1:
        for path in project.files:
            yield from _tasks(LocalProject(project.folder, (path,), project.place), target)
    elif needs:
        configured = list(user_indexes(project.folder.absolute(), os.environ))
        needs.add_logins(index.url for index in configured)
        if not is_lock(project.files[0].name):
            needs.add_indexes([index.url for index in configured if index.for_all_names])
        yield InstallTask(project, target, needs)


def _is_covered(project: LocalProject, covered: Set[Path]) -> bool:
    """Return whether the packages of a project are in the lock file of another one."""
    return project.files[0].name == PROJECT_FILE and project.folder.resolve() in covered


def _active() -> LocalProject:
    """Return the environment that `dpip install` installs into."""
    named = os.environ.get("VIRTUAL_ENV")
    folder = (
        Path(named) if named else (target_python(os.environ) or environment_python()).parents[1]
    )
    return LocalProject(folder, (folder / ENVIRONMENT,))


def _target(python: str | None, platform: str | None) -> Target:
    if platform is None or platform in ALIASES or "-" in platform:
        return environment.target(python, platform)
    return environment.target(python, None, [platform])


def find(
    places: Iterable[Path], *, environments: bool = False, max_folders: int = MAX_FOLDERS
) -> Iterator[LocalProject]:
    """Yield the projects below folders, and files that are given by name.

    Hidden folders are skipped, and virtual environments unless `environments`. Raises UsageError
    for a place that does not exist or has too many folders.
    """
    for place in places:
        if place.is_file():
            is_here = place.resolve().is_relative_to(Path.cwd())
            yield LocalProject(place.parent, (place,), Path() if is_here else None)
            continue
        if not place.is_dir():
            raise UsageError(f"{place}: no such file or directory")
        for count, (name, folders, files) in enumerate(os.walk(place)):
            if count == max_folders:
                raise UsageError(
                    f"{place} has more than {max_folders:,} folders",
                    hint="name the folders with your projects",
                )
            folder = Path(name)
            inner = [each for each in folders if (folder / each / ENVIRONMENT).is_file()]
            hidden = {each for each in folders if each.startswith(".")}
            folders[:] = sorted(set(folders) - IGNORED - hidden - set(inner))
            if found := tuple(folder / each for each in _named(folder, sorted(files))):
                yield LocalProject(folder, found, place)
            if environments:
                yield from (
                    LocalProject(folder / each, (folder / each / ENVIRONMENT,)) for each in inner
                )


def _named(folder: Path, files: Sequence[str]) -> list[str]:
    """Return the files that name packages: locks or pyproject.toml, and requirements files."""
    locks = [name for name in files if is_lock(name)]
    texts = [name for name in files if name.endswith(".txt")]
    # Once such a file is compiled, the result is what gets installed.
    texts += [name for name in files if name.endswith(".in") and f"{name[:-3]}.txt" not in texts]
    if folder.name != "requirements":
        texts = [name for name in texts if "requirements" in name]
    return [*(locks or {PROJECT_FILE} & set(files)), *texts]


def python_for(project: LocalProject) -> str | None:
    """Return the Python version that a project is installed with; None: that of this process."""
    current = current_target().python
    for name, pattern in _NAMES_PYTHON.items():
        try:
            match = re.search(pattern, ProjectFiles().text(project.folder / name))
        except UsageError:
            continue
        if match and (name != PROJECT_FILE or version(match[1]) > version(current)):
            is_current = match[1].split(".")[:2] == current.split(".")[:2]
            return None if is_current else match[1]
    return None


def needs_of(project: LocalProject, target: Target) -> Needs:
    """Read the files of a project. Errors become problems."""
    needs = Needs()
    for path in project.files:
        try:
            inside = repository_of(project.folder, project.place or project.folder)
            _read(path, ProjectFiles(inside=inside), target, needs)
        except DpipError as error:
            needs.problems.append(error.message)
        except RecursionError:
            needs.problems.append(f"{path} is nested too deeply")
        except (OSError, ValueError, RuntimeError) as error:
            # Such as a path that is too long, has a null byte, or is a loop of links.
            needs.problems.append(f"{path} is invalid: {error}")
    return needs


def _read(path: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    if path.name in {"uv.lock", PROJECT_FILE}:
        # uv reports invalid settings itself.
        with suppress(UsageError):
            apply_settings(ProjectFolder(path.parent, files), needs.uv_settings, {})
    if path.name == ENVIRONMENT:
        needs.locked += _installed(path.parent)
    elif is_lock(path.name):
        _add_lock(path, files, target, needs)
    else:
        _add_requirements(path, files, target, needs)


def _add_lock(path: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    lock = read_locks.read(path.name, files.text(path), target)
    assert lock is not None
    if path.name == "pdm.lock":
        needs.add_indexes([index.url for index in project_indexes(path.parent)])
    needs.locked += lock.packages
    needs.others += lock.others
    # These lock files do not list the project itself, which their tools build and install.
    own = ["."] if path.name in {"poetry.lock", "pdm.lock"} else []
    for name in (*lock.folders, *own):
        folder = path.parent / name
        needs.folders.add(folder.resolve())
        _add_build(folder, files, target, needs)


def _installed(folder: Path) -> Iterator[LockedPackage]:
    """Yield the packages of a virtual environment that were installed from an index."""
    for pattern in ("lib/python*/site-packages", "Lib/site-packages"):
        for info in sorted(folder.glob(f"{pattern}/*.dist-info")):
            name, _, release = info.stem.partition("-")
            if release and not (info / "direct_url.json").exists():
                yield LockedPackage(normalize(name), release)


def _add_build(folder: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    """Add the build requirements of a local project, if it is one that can be built."""
    path = folder / PROJECT_FILE
    text = files.text(path) if path.exists() else ""
    if "[build-system]" in text or (folder / "setup.py").exists():
        needs.requests.append((needs.build_request(build_requires(text, str(path)), target),))


def _add_requirements(path: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    """Add what a requirements file, a script or a project without a lock file needs."""
    parts = read_everything(path, files, target)
    everything, folders = parts[0]
    needs.problems += [*everything.problems, *everything.not_on_index]
    for folder in dict.fromkeys(
        [path.parent.absolute(), *folders] if is_project(path) else folders
    ):
        _add_build(folder, files, target, needs)
    needs.add_indexes([*everything.extra_index_urls, everything.index_url or ""])
    sourced = [source.index for inputs, _ in parts for source in inputs.sources]
    needs.add_logins(sourced)
    needs.source_indexes.update(filter(None, map(index_root, sourced)))
    if everything.requirements:
        needs.requests.append(tuple(to_request(inputs, target) for inputs, _ in parts))
