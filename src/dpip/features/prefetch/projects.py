"""Finds projects below a folder, and reads what an install of each one needs.

The files may be hostile: their sizes and number are limited, no code in them runs, and reading
them opens no URL.
"""

from __future__ import annotations

import glob
import hashlib
import os
import re
import sys
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from packaging.specifiers import SpecifierSet

from dpip.base.errors import DpipError, UsageError
from dpip.base.git_sources import GitSource, sources_in
from dpip.base.http.pip_config import extra_index_urls
from dpip.base.http.urls import index_root, split_credentials, without_credentials
from dpip.cli.text import printable
from dpip.client.command.project_indexes import (
    MAX_INDEXES,
    PROXIED_INDEX,
    credentials_in_variables,
    project_indexes,
    user_indexes,
    uv_indexes,
)
from dpip.features.prefetch import conda
from dpip.features.prefetch.build_needs import BUILD_FILES, build_needs
from dpip.features.prefetch.pdm_cutoff import apply_pdm_cutoff
from dpip.features.prefetch.project_pythons import ENVIRONMENT, Pythons, minor
from dpip.features.prefetch.project_tools import default_index, tool_of, unread_settings
from dpip.features.prefetch.tool_indexes import (
    PIP_RULE,
    ToolIndexes,
    of_pdm,
    of_pipenv,
    of_poetry,
    uv_strategy,
)
from dpip.features.prefetch.unread import is_never_read
from dpip.resolver import ResolveRequest, UserRequirement
from dpip.resolver.formats.requirements_txt import Inputs
from dpip.resolver.inputs import (
    PROJECT_FILE,
    PROJECT_FILES,
    DynamicProject,
    IndexRule,
    ProjectFolder,
    apply_settings,
    dependencies_of,
    dependency_group,
    group_names,
    is_project,
    is_script,
    sources_of_project,
    to_request,
)
from dpip.resolver.markers import environment
from dpip.resolver.markers.environment import ALIASES, current_target
from dpip.resolver.project_files import ProjectFiles, declared_indexes, repository_of
from dpip.resolver.without_builds import LockedPackage, read_everything, read_lock
from dpip.simple.model import is_valid_name
from dpip.tools import IndexChoice, Tool, is_lock
from dpip.tools.files import read_toml, text_of
from dpip.tools.pdm import pdm_sources
from dpip.tools.pipenv import PIPENV
from dpip.tools.uv import UV
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence, Set

    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import CandidateFile, Requirement

MAX_FOLDERS = 200_000
MAX_LISTED = 5
"""Number of unreadable paths that the warning names."""
MAX_DIGESTED = 50
"""Number of files of one kind that count for `Needs.digest` without being named anywhere."""
_WITH_VERSION = re.compile("manylinux|musllinux|macosx")
IGNORED = frozenset({"node_modules", "site-packages", "__pycache__"})
PYTHON_MISSING = "Python {} is not installed"
WHEELHOUSE_LIST = "dpip-wheelhouse.sha256"
"""The file that marks a wheelhouse, whose requirements files are not those of a project."""
_WITH = Path("--with")
"""In place of a file, for a requirement on the command line."""


@dataclass(frozen=True, slots=True)
class LocalProject:
    """A file that names packages."""

    path: Path
    place: Path | None = None
    """The folder in which it was looked for. Outside a repository, includes must stay in there."""
    requirement: str = ""
    """The value of `--with`. It is read like a requirements file with this one line."""
    is_additions: bool = False
    """Whether `path` is a folder, which stands for its additions (`additions.py`)."""

    @property
    def folder(self) -> Path:
        """The folder of the file."""
        return self.path if self.is_additions else self.path.parent

    def __str__(self) -> str:
        if self.is_additions:
            return "additions" if self.path == Path() else f"additions in {self.path}"
        return f"{self.path} {self.requirement}" if self.requirement else str(self.path)


@dataclass(slots=True)
class Needs:
    """What an install of a project needs: locked packages, and requirements to resolve."""

    locked: list[LockedPackage] = field(default_factory=list)
    others: list[LockedPackage] = field(default_factory=list)
    """Locked for other environments only."""
    requests: list[tuple[ResolveRequest, ...]] = field(default_factory=list)
    """Each has everything in its first element. The others have one part each, such as an extra,
    because parts may exclude each other."""
    is_resolved: bool = False
    """Whether the last of the `requests` is the project's own. All others are for builds."""
    part_names: list[str] = field(default_factory=list)
    """The extras and groups of the parts of that request, in their order."""
    locked_alternatives: dict[str, tuple[LockedPackage, ...]] = field(default_factory=dict)
    """By extra or group, if some exclude each other: what can be installed together with it."""
    downloads: list[str] = field(default_factory=list)
    """The URLs of files that are no packages, such as the archive of a Python."""
    local_names: list[str] = field(default_factory=list)
    """The packages that come from an archive on this machine, and so are not fetched."""
    repositories: list[Requirement] = field(default_factory=list)
    """Requirements on git repositories, which belong to the last of the `requests`."""
    build_repositories: list[Requirement] = field(default_factory=list)
    """The same for the builds of local projects."""
    shown_repositories: list[GitSource] = field(default_factory=list, repr=False)
    """The git dependencies that a command finds in the files that it names."""
    added: list[CandidateFile] = field(default_factory=list)
    """Files that a command has fetched. It has fetched their dependencies too."""
    excluded: frozenset[str] = frozenset()
    """The names of packages that the user has left out."""
    folders: set[Path] = field(default_factory=set)
    """Local projects whose packages are in the lock file."""
    built: list[Path] = field(default_factory=list)
    """Local projects that the install builds."""
    extras: list[str] = field(default_factory=list)
    """Those of a project without a lock file."""
    problems: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    """Why the install may need more than what is listed here."""
    digest: str = ""
    """Changes with the files that decide the install."""
    universal: str | None = None
    """The `requires-python` of a project whose tool resolves for all platforms and versions."""
    default_index: str = ""
    """The index that the tool asks last; empty: upstream."""
    is_for_pip: bool = False
    """Whichever index pip asks, the node answers for the names that have another source."""
    build_indexes: tuple[str, ...] = ()
    """Indexes to ask before that one for the requirements of builds."""
    indexes: tuple[str, ...] = ()
    """Indexes to ask before upstream, if the files do not say which one has a package."""
    tool_indexes: ToolIndexes = field(default_factory=ToolIndexes)
    """How the tool chooses among all these."""
    source_indexes: set[str] = field(default_factory=set)
    """Indexes that are only for the packages that have them as their source."""
    extra_index_urls: set[str] = field(default_factory=set)
    """Those of the `indexes` that the project's own files name as extra indexes."""
    link_pages: list[str] = field(default_factory=list)
    """The URLs in --find-links."""
    has_only_links: bool = False
    """Whether the tool asks no index besides those pages."""
    credentials: dict[str, tuple[str, str]] = field(default_factory=dict, repr=False)
    """User names and passwords by index."""
    tool_settings: Inputs = field(default_factory=Inputs, repr=False)
    """Those of uv, or the cutoff of pdm. Some also limit the requirements of builds."""

    @property
    def has_cutoff(self) -> bool:
        """Whether the tool accepts only files that were uploaded before some time."""
        settings = self.tool_settings
        return settings.exclude_newer is not None or bool(settings.exclude_newer_packages)

    def build_request(
        self, requires: tuple[UserRequirement, ...], target: Target
    ) -> ResolveRequest:
        """Return the request for the requirements of a build."""
        return ResolveRequest(
            requires,
            target,
            constraints=tuple(self.tool_settings.build_constraints),
            exclude_newer=self.tool_settings.exclude_newer,
            exclude_newer_packages=self.tool_settings.exclude_newer_packages,
        )

    def add_credentials(self, urls: Iterable[str]) -> None:
        """Add the credentials in URLs of indexes, unless they are variables."""
        for url in urls:
            if (
                (root := index_root(url))
                and "${" not in url
                and (credentials := split_credentials(url)[1])
            ):
                self.credentials[root] = credentials

    def add_indexes(self, urls: Sequence[str]) -> None:
        """Add indexes and their credentials."""
        self.add_credentials(urls)
        roots = filter(None, map(index_root, urls))
        self.indexes = tuple(dict.fromkeys((*self.indexes, *roots)))[:MAX_INDEXES]

    def __bool__(self) -> bool:
        has_packages = self.locked or self.requests or self.local_names
        return bool(has_packages or self.problems or self.doubts)


@dataclass(frozen=True, slots=True)
class InstallTask:
    """A project and the environment to install it in."""

    project: LocalProject
    target: Target
    needs: Needs
    is_this_platform: bool = True
    all_versions: bool = False
    """Whether it is for every version of the target's system; see `platforms.py`."""
    names_version: bool = True
    """Whether the user has chosen the target's version of its system, which then has to work."""

    @property
    def python(self) -> str:
        """The version of Python, such as "3.12"."""
        return minor(self.target.python)


def read(
    places: Sequence[Path],
    pythons: Sequence[str] = (),
    platforms: Sequence[str] = (),
    *,
    all_versions: bool = False,
    requirements: Sequence[str] = (),
) -> list[InstallTask]:
    """Read all projects below folders, for each Python version and platform.

    The default is each Python that a project may use, on this machine. A name such as "linux"
    stands for every version of that system. With `all_versions`, so do this machine and a tag
    such as "manylinux_2_28_x86_64". Each of the `requirements` is resolved by itself, for the
    Pythons of the projects; their tasks come last. Raises UsageError.
    """
    projects = {(each.folder.resolve(), each.path.name): each for each in find(places)}.values()
    tasks: list[InstallTask] = []
    machine, own = Pythons(os.environ), minor(current_target().python)
    for project in (*projects, *map(_of_requirement, dict.fromkeys(requirements))):
        tool = tool_of(project.path)
        of_projects = {x.python: x.target.python for x in tasks} if project.requirement else {}
        # conda brings the Python that its file names.
        of_conda = conda.pythons_of(project.path)
        usual = of_projects.values() or of_conda
        for python in pythons or usual or machine.candidates(project.path, tool):
            # This interpreter knows its tags best.
            named = None if not pythons and minor(python) == own else python
            for platform in platforms or (None,):
                if needs := needs_of(project, _target(named, platform)):
                    _add_tool_settings(project, needs)
                    if not (pythons or of_conda):
                        needs.doubts += _python_doubts(project, tool, python, machine)
                    tasks.append(
                        new_task(project, needs, named, platform, all_versions=all_versions)
                    )
    # Variables know an index by its name only. Any project below could claim it for its own host.
    chosen = places[0] if len(places) == 1 else Path()
    credentials = credentials_in_variables(chosen.resolve(), os.environ)
    for task in tasks:
        task.needs.credentials.update(credentials)
    covered = {folder for task in tasks for folder in task.needs.folders}
    return [task for task in tasks if not _is_covered(task.project, covered)]


def new_task(
    project: LocalProject,
    needs: Needs,
    python: str | None,
    platform: str | None,
    *,
    all_versions: bool,
) -> InstallTask:
    """Return a task. None stands for this Python, or for this machine; see `read` for the rest."""
    names_version = platform is None or bool(_WITH_VERSION.search(platform))
    return InstallTask(
        project,
        _target(python, platform),
        needs,
        is_this_platform=platform is None,
        all_versions=all_versions or not names_version,
        names_version=names_version,
    )


def task_for(requirement: str, like: InstallTask) -> InstallTask:
    """Return the task of installing one requirement in the environment of another task."""
    project = _of_requirement(requirement)
    needs = needs_of(project, like.target)
    _add_tool_settings(project, needs)
    return replace(like, project=project, needs=needs)


def _of_requirement(requirement: str) -> LocalProject:
    if not re.fullmatch(r"[^-#\s][^\r\n]*", requirement):
        raise UsageError(
            f"--with {requirement!r} is not a requirement",
            hint="give a package, such as --with 'tox>=4'; name a requirements file without --with",
        )
    return LocalProject(_WITH, requirement=requirement)


def _python_doubts(project: LocalProject, tool: Tool, python: str, machine: Pythons) -> list[str]:
    if machine.chosen(tool) is None:
        return [f"the variable {tool.name.upper()}_PYTHON is not taken into account"]
    # uv would have to download it.
    is_there = os.access(project.folder / ".venv" / ENVIRONMENT, os.F_OK) or machine.program(python)
    return [] if is_there else [PYTHON_MISSING.format(minor(python))]


def _add_tool_settings(project: LocalProject, needs: Needs) -> None:
    """Add what variables and the user's files say to the tool of a project."""
    tool, folder = tool_of(project.path), project.folder.absolute()
    configured = list(user_indexes(folder, os.environ))
    needs.add_credentials(index.url for index in configured)
    names_index = bool(needs.default_index)
    needs.default_index = needs.default_index or default_index(tool, folder, os.environ)
    # The other tools do not read pip's configuration.
    own = [
        each.url
        for each in configured
        if each.for_all_names and (tool.reads_pip_settings or each.read_by == tool.name)
    ]
    if tool.index_choice is IndexChoice.BEST_VERSION:
        own = _add_pip_rule(folder, needs, names_index=names_index)
    elif tool.index_choice is IndexChoice.BY_STRATEGY:
        of_script = needs.tool_settings.index_strategy if is_script(project.path) else None
        strategy = uv_strategy(folder, os.environ, for_uv_pip=False, of_script=of_script)
        needs.tool_indexes = ToolIndexes(IndexRule(strategy or "first-index"))
        # uv asks the indexes in its variables before those in files.
        variables = " ".join(os.environ.get(x, "") for x in ("UV_INDEX", "UV_EXTRA_INDEX_URL"))
        first = (index_root(url) for url in own if url in variables)
        needs.indexes = (*filter(None, first), *needs.indexes)
    elif tool.index_choice is IndexChoice.BY_PRIORITY:
        needs.tool_indexes = of_poetry(folder, default_index(tool, folder, os.environ))
    elif tool.index_choice is IndexChoice.BY_PATTERNS:
        needs.add_credentials(str(each.get("url")) for each in pdm_sources(folder, os.environ))
        needs.tool_indexes = of_pdm(folder, needs.default_index, os.environ)
    else:
        needs.tool_indexes = of_pipenv(folder)
    if not is_lock(project.path.name):
        needs.add_indexes(own)
    elif tool.project_file:
        own += [each.url for each in project_indexes(folder) if each.for_all_names]
        needs.build_indexes = tuple(filter(None, map(index_root, own)))[:MAX_INDEXES]
    unread = dict(unread_settings(project.path, os.environ))
    needs.doubts += (f"{name} is not taken into account" for name in unread)
    indexes = [needs.default_index, *needs.indexes, needs.tool_indexes.rule.strategy]
    needs.digest = _digest([needs.digest, *indexes, str(unread)])


def _add_pip_rule(folder: Path, needs: Needs, *, names_index: bool) -> list[str]:
    """Set the rule for a file of pip, and return the extra indexes that settings add to it.

    `uv pip` installs such files too. It is taken to be the tool if uv has a strategy or an extra
    index, because pip's rule could replace a package of that index by a stranger's.
    """
    needs.is_for_pip = True
    # Not all that its files name: pip never asks an index that another setting overrides.
    of_pip = [] if names_index else list(extra_index_urls("", os.environ))
    configured = uv_indexes(settings_of_uv((), folder, os.environ), os.environ)
    of_uv = [each for each in configured if each.for_all_names]
    defaults = {needs.default_index, default_index(UV, folder, os.environ)}
    has_extra_index = any(
        index_root(each.url) not in defaults and not each.name.startswith(PROXIED_INDEX)
        for each in of_uv
    )
    strategy = uv_strategy(folder, os.environ, for_uv_pip=True)
    if strategy or has_extra_index:
        needs.tool_indexes = ToolIndexes(IndexRule(strategy or "first-index"))
    else:
        needs.tool_indexes = ToolIndexes(PIP_RULE)
        # Among equal files, pip takes that of its last index.
        needs.indexes = needs.indexes[::-1]
        of_pip.reverse()
    return [*of_pip, *(each.url for each in of_uv)]


def _digest(strings: Iterable[str]) -> str:
    return hashlib.sha256(ascii(list(strings)).encode()).hexdigest()


def _is_covered(project: LocalProject, covered: Set[Path]) -> bool:
    """Return whether the packages of a project are in the lock file of another one."""
    return is_project(project.path) and project.folder.resolve() in covered


@lru_cache(maxsize=64)
def _target(python: str | None, platform: str | None) -> Target:
    if platform is None or platform in ALIASES or "-" in platform:
        return environment.target(python, platform)
    return environment.target(python, None, [platform])


def find(places: Iterable[Path]) -> Iterator[LocalProject]:
    """Yield the projects below folders, and files that are given by name.

    Hidden folders, virtual environments and wheelhouses are skipped. So is what the user may not
    read, such as the volume of a database, with one warning. Raises UsageError for a place that
    does not exist, cannot be read or has too many folders.
    """
    unreadable: list[Path] = []
    for place in places:
        _require_readable(place)
        if place.is_dir():
            yield from _search(place, unreadable)
        elif not is_never_read(place):
            is_here = place.resolve().is_relative_to(Path.cwd())
            yield LocalProject(place, Path() if is_here else None)
    if unreadable:
        _warn_of_unreadable(unreadable)


def _require_readable(place: Path) -> None:
    """Raise UsageError unless a path that the user has named is a readable file or folder."""
    try:
        place.stat()
    except FileNotFoundError:
        hint = f"to add a package, write --with {place}" if is_valid_name(str(place)) else ""
        raise UsageError(f"{place}: no such file or directory", hint=hint) from None
    except OSError as error:
        raise UsageError(f"cannot read {place}: {error.strerror}") from None
    if not (place.is_file() or place.is_dir()):
        raise UsageError(f"{place} is neither a regular file nor a folder")
    if not is_readable(place):
        raise UsageError(f"cannot read {place}: Permission denied")


def is_readable(path: Path) -> bool:
    """Return whether the user may read a file, or the files of a folder."""
    if not os.access(path, os.R_OK):
        return False
    # A folder may allow listing its files, but not opening them.
    return os.access(path, os.X_OK) or not path.is_dir()


def _search(place: Path, unreadable: list[Path]) -> Iterator[LocalProject]:
    """Yield the projects below a folder, and add what cannot be read to `unreadable`."""
    walk = os.walk(place, onerror=lambda error: unreadable.append(Path(error.filename)))
    for count, (name, folders, files) in enumerate(walk):
        if count == MAX_FOLDERS:
            raise UsageError(
                f"{place} has more than {MAX_FOLDERS:,} folders",
                hint="name the folders with your projects",
            )
        folder = Path(name)
        if not is_readable(folder):
            unreadable.append(folder)
            folders.clear()
            continue
        folders[:] = sorted(each for each in folders if not _is_skipped(folder / each))
        for each in _named(folder, sorted(files)):
            if is_readable(folder / each):
                yield LocalProject(folder / each, place)
            else:
                unreadable.append(folder / each)


def _is_skipped(folder: Path) -> bool:
    if folder.name in IGNORED or folder.name.startswith("."):
        return True
    # Unlike `Path.is_file`, this raises no error in a folder that cannot be read.
    return any(map(os.path.isfile, (folder / ENVIRONMENT, folder / WHEELHOUSE_LIST)))


def _warn_of_unreadable(paths: Iterable[Path]) -> None:
    names = sorted({str(path) for path in paths})
    listed = ", ".join(names[:MAX_LISTED])
    if len(names) > MAX_LISTED:
        listed += f" and {len(names) - MAX_LISTED} more"
    sys.stderr.write(f"warning: skipped what cannot be read: {printable(listed)}\n")


def _named(folder: Path, files: Sequence[str]) -> list[str]:
    """Return the files that name packages: locks or the project's, and requirements files."""
    locks = [name for name in files if is_lock(name)]
    texts = [name for name in files if name.endswith(".txt")]
    # Once such a file is compiled, the result is what gets installed.
    texts += [name for name in files if name.endswith(".in") and f"{name[:-3]}.txt" not in texts]
    if folder.name != "requirements":
        texts = [name for name in texts if "requirements" in name]
    unlocked = [name for name in (PIPENV.project_file, *PROJECT_FILES[:2]) if name in files][:1]
    # Inside a package, setup.py is usually an ordinary module.
    is_in_package = unlocked == ["setup.py"] and "__init__.py" in files
    if is_in_package and not re.search("setuptools|distutils", text_of(folder / "setup.py")):
        unlocked = []
    of_conda = [name for name in files if conda.has_pip_section(folder / name)]
    return [*(locks or unlocked), *texts, *of_conda]


def needs_of(project: LocalProject, target: Target) -> Needs:
    """Read the files of a project. Errors become problems."""
    needs, path = Needs(), project.path
    files = ProjectFiles()
    try:
        files = _files_of(project)
        _read(path, files, target, needs)
    except DpipError as error:
        needs.problems.append(error.message)
    except RecursionError:
        needs.problems.append(f"{path} is nested too deeply")
    except (OSError, ValueError, RuntimeError) as error:
        # Such as a path that is too long, has a null byte, or is a loop of links.
        needs.problems.append(f"{path} is invalid: {error}")
    # A command reads the files that a requirements file includes, but not the projects in it.
    for each, text in files.texts.items():
        if each.suffix in {".txt", ".in"} or (
            each.resolve() == path.resolve() and each.suffix == ".toml"
        ):
            needs.shown_repositories += sources_in(text)
    # A setup.py may read its requirements from any of these.
    for folder in (project.folder, *needs.built):
        for pattern in ("*.toml", PIPENV.project_file, "*requirements*.*", "requirements/*.*"):
            # Unlike `Path.glob`, this raises no error for a folder that cannot be read.
            for name in islice(glob.iglob(pattern, root_dir=folder), MAX_DIGESTED):  # noqa: PTH207
                with suppress(UsageError):
                    files.text(folder / name)
    needs.digest = _digest(sorted(set(files.texts.values())))
    needs.doubts = list(dict.fromkeys(needs.doubts))
    return needs


def _files_of(project: LocalProject) -> ProjectFiles:
    if project.requirement:
        return ProjectFiles(read_other=partial(_only_line, project))
    inside = repository_of(project.folder, project.place or project.folder)
    if conda.is_environment_file(project.path):
        return conda.EnvironmentFiles(project.path, inside=inside)
    return ProjectFiles(inside=inside)


def _only_line(project: LocalProject, location: str) -> bytes:
    """Return the value of `--with` as a file. A local project may name other, missing files."""
    if Path(location).name != project.path.name:
        raise UsageError(f"cannot read {without_credentials(location)}")
    return project.requirement.encode()


def _read(path: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    tool = tool_of(path)
    if path.name == PROJECT_FILE or (tool.reads_uv_settings and path.name == tool.lock_name):
        # uv reports invalid settings itself.
        with suppress(UsageError):
            apply_settings(ProjectFolder(path.parent, files), needs.tool_settings, {})
    if tool.reads_pdm_settings:
        apply_pdm_cutoff(path.parent, os.environ, needs.tool_settings)
    if path.name == tool.project_file != PROJECT_FILE:
        # dpip reads the requirements of no other project file.
        needs.doubts.append(f"it has no {tool.lock_name}")
    elif is_lock(path.name):
        _add_lock(path, files, target, needs)
    else:
        _add_requirements(path, files, target, needs)


def _add_lock(path: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    lock = read_lock(path.name, files.text(path), target, read_toml(path.with_name(PROJECT_FILE)))
    tool = tool_of(path)
    if not tool.lock_names_indexes:
        needs.add_indexes([index.url for index in project_indexes(path.parent)])
    needs.locked += lock.packages
    needs.others += lock.others
    needs.local_names += lock.local_archives
    needs.locked_alternatives = lock.alternatives
    _add_settings(needs.tool_settings, needs)
    needs.doubts += (f"the build of {name} may fetch more" for name in lock.source_archives)
    own = ["."] if tool.lock_omits_project else []
    folders = [path.parent / name for name in (*lock.folders, *own)]
    needs.folders.update(folder.resolve() for folder in folders)
    for name, folder in zip((*lock.folders, *own), folders, strict=True):
        if name not in lock.virtual and (name in lock.folders or _is_package(path, files)):
            _add_build(folder, files, target, needs)
    if tool.locks_again and path.name == tool.lock_name:
        needs.doubts += _limits_not_met(target, needs)
        for folder in folders:
            # The dependencies of a dynamic project were known when it was locked.
            with suppress(UsageError):
                project = ProjectFolder(folder, files)
                needs.doubts += _not_locked(project, folders, lock.extras, target, needs)
                if tool.reads_uv_settings:
                    needs.doubts += _from_other_sources(project, needs)


def _from_other_sources(project: ProjectFolder, needs: Needs) -> Iterator[str]:
    """Yield a doubt for each package that uv.lock has from elsewhere than the project now says."""
    sources = sources_of_project(project, os.environ, group_names(project.document))
    declared = [*declared_indexes(project.root.document, tools=[UV])]
    has_own_default = any(each.is_default for each in declared)
    for package in needs.locked:
        own = [each for each in sources if each.name == package.name]
        # With a marker, a source holds for some environments only.
        if any(not each.marker for each in own):
            urls = [each.index for each in own]
        elif has_own_default:
            urls = [*(each.url for each in declared), *needs.link_pages]
        else:
            continue
        if package.index and index_root(package.index) not in map(index_root, urls):
            yield f"the lock file has {package.name} from another source than the project names"


def _limits_not_met(target: Target, needs: Needs) -> Iterator[str]:
    """Yield a doubt for each constraint or override of uv that a locked package does not meet."""
    names, settings = {each.name for each in needs.locked}, needs.tool_settings
    for limit in (each.requirement for each in (*settings.constraints, *settings.overrides)):
        if limit.name in names and target.matches(limit.marker) and not _is_locked(limit, needs):
            yield f"the lock file lacks {limit.name}{limit.specifier}"


def _is_locked(wanted: Requirement, needs: Needs) -> bool:
    versions = (each.version for each in needs.locked if each.name == wanted.name)
    return any(SpecifierSet(wanted.specifier).contains(v, prereleases=True) for v in versions)


def _not_locked(
    project: ProjectFolder,
    local: Iterable[Path],
    extras: Set[tuple[str, str]],
    target: Target,
    needs: Needs,
) -> Iterator[str]:
    """Yield a doubt for each requirement of a project that its lock file does not meet."""
    parts = list(dependencies_of(project)[1].values())
    parts += [dependency_group(project.document, name)[0] for name in group_names(project.document)]
    overridden = {each.requirement.name for each in needs.tool_settings.overrides}
    skipped = {ProjectFolder(folder, project.files).name for folder in local}
    skipped |= {*overridden, *needs.tool_settings.excluded}
    for wanted in (each.requirement for part in parts for each in part):
        if wanted.url or wanted.name in skipped or not target.matches(wanted.marker):
            continue
        if not _is_locked(wanted, needs):
            yield f"the lock file lacks {wanted.name}{wanted.specifier}"
        elif lacking := [extra for extra in wanted.extras if (wanted.name, extra) not in extras]:
            yield f"the lock file lacks {wanted.name}[{','.join(lacking)}]"


def _add_settings(inputs: Inputs, needs: Needs) -> None:
    """Add the pages of --find-links, and a doubt for each setting that is not obeyed."""
    needs.doubts += inputs.warnings
    for url in (each for each in inputs.find_links if "://" in each):
        needs.has_only_links = inputs.no_index
        # The node keeps no page with a query.
        if index_root(url) and "${" not in url and "?" not in url:
            needs.link_pages.append(url)
        else:
            shown = without_credentials(url).partition("?")[0]
            needs.doubts.append(f"--find-links {shown} is not taken into account")


def _is_package(path: Path, files: ProjectFiles) -> bool:
    """Return whether the tool of a file builds the project beside it."""
    document, tool = ProjectFolder(path.parent, files).document, tool_of(path)
    switch = tool.package_switch
    if switch and isinstance(said := document.find("tool", tool.name, switch), bool):
        return said
    return document.find("build-system") is not None or path.with_name("setup.py").exists()


def _add_build(folder: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    """Add the build requirements of a local project."""
    needs.built.append(folder)
    try:
        texts = {
            name: files.text(folder / name) for name in BUILD_FILES if (folder / name).exists()
        }
        build = build_needs(texts, folder.resolve().name)
    except DpipError as error:
        needs.problems.append(error.message)
        return
    needs.requests.append((needs.build_request(build.requires, target),))
    needs.build_repositories += build.repositories
    needs.doubts += filter(None, [build.doubt])


def _add_requirements(path: Path, files: ProjectFiles, target: Target, needs: Needs) -> None:
    """Add what a requirements file, a script or a project without a lock file needs."""
    if is_project(path) and _is_package(path, files):
        _add_build(path.parent.absolute(), files, target, needs)
    try:
        parts = read_everything(path, files, target, with_archives=True)
    except DynamicProject as error:
        needs.doubts.append(error.message)
        return
    if tool_of(path).reads_pdm_settings:
        for inputs, _ in parts:
            apply_pdm_cutoff(path.parent, os.environ, inputs)
    everything, folders = parts[0]
    needs.tool_settings.index_strategy = everything.index_strategy
    if is_project(path):
        own = ProjectFolder(path.parent, files)
        needs.extras = [*filter(None, dependencies_of(own)[1])]
        needs.part_names = [*needs.extras, *group_names(own.document)]
    if tool_of(path).project_file:
        needs.universal = ",".join(everything.requires_python.values())
    needs.problems += [each for each in everything.problems if each not in everything.dynamic]
    needs.problems += everything.not_on_index
    needs.doubts += everything.dynamic
    _add_settings(everything, needs)
    if not everything.no_index:
        # The tool may prefer a release on an index, and uv fails if one of them does not answer.
        needs.doubts += (
            f"{name} is in a folder of --find-links, but the tool asks the indexes for it too"
            for name in everything.linked
        )
    for folder in folders:
        if folder not in needs.built:
            _add_build(folder, files, target, needs)
    needs.add_indexes([*everything.extra_index_urls, everything.index_url or ""])
    needs.extra_index_urls.update(filter(None, map(index_root, everything.extra_index_urls)))
    needs.default_index = index_root(everything.index_url or "") or ""
    sourced = [source.index for inputs, _ in parts for source in inputs.sources]
    needs.add_credentials(sourced)
    needs.source_indexes.update(filter(None, map(index_root, sourced)))
    needs.repositories += everything.repositories
    needs.local_names += everything.local_wheels
    if everything.requirements or everything.repositories:
        needs.is_resolved = True
        needs.requests.append(tuple(to_request(inputs, target) for inputs, _ in parts))
