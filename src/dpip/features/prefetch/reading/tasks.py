"""Turns the arguments of a command into tasks: one for each project, Python and platform.

A *trial* is the real install of a copy by `--build`. A *recording* is the stored list of what a
trial, or `dpip prefetch -- COMMAND`, has fetched. The recorded commands of one folder count as a
project of their own, the *additions*. A *doubt* is a `Concern` that an install may need more. A
*guess* is a Python that is fetched for too, although the project's tool would take another.
"""

from __future__ import annotations

import os
import re
import sys
from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.errors import UsageError
from dpip.base.units import short_list
from dpip.cli.text import printable
from dpip.features.prefetch import platforms
from dpip.features.prefetch.concerns import Concern, ConcernKind, uncertain
from dpip.features.prefetch.reading.files import RemoteIncludes
from dpip.features.prefetch.reading.needs import (
    Installer,
    InstallTask,
    LocalProject,
    Machines,
    Needs,
)
from dpip.features.prefetch.reading.project import is_for_pip, needs_of
from dpip.features.prefetch.reading.python_candidates import (
    PythonCandidate,
    Pythons,
    first_deciding,
)
from dpip.features.prefetch.reading.pythons import (
    minor_version,
    other_implementation,
    shown_path,
    unsupported_request,
    whole_version,
)
from dpip.features.prefetch.reading.scope import apply_selection, mark_incidental
from dpip.features.prefetch.reading.search import find
from dpip.features.prefetch.reading.unread import unread_files, unread_script
from dpip.projects import conda
from dpip.projects.indexes import (
    configured_indexes,
    credentials_in,
    credentials_in_variables,
)
from dpip.projects.lookup import tool_of
from dpip.projects.reader import is_project
from dpip.projects.uv import root_folder
from dpip.projects.without_builds import working_directory
from dpip.resolver.markers import environment
from dpip.tools.pip import PIP
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.base.http.credentials import Login
    from dpip.features.prefetch.reading.unread import UnreadFile
    from dpip.features.prefetch.recordings import Recording
    from dpip.projects.model import PartSelection
    from dpip.resolver.markers.environment import Target
    from dpip.tools import Tool

    Recordings = Mapping[Path, Sequence[Recording]]

_WITH_VERSION = re.compile("manylinux|musllinux|macosx")
"""Matches a value of `--platform` that names a version of its system."""


@dataclass(frozen=True, slots=True)
class PrefetchRequest:
    """What the user has asked for."""

    places: Sequence[Path]
    pythons: Sequence[str] = ()
    """The values of `--python`. Without any, a project gets its tool's Python, and guesses."""
    platforms: Sequence[str] = ()
    """The values of `--platform`; empty for this machine. "linux" stands for all its versions."""
    all_versions: bool = False
    """Whether this machine, or a tag such as "manylinux_2_28_x86_64", means all versions too."""
    requirements: Sequence[str] = ()
    """The values of `--with`. Each is resolved by itself, for the Pythons of the projects."""
    excluded: frozenset[str] = frozenset()
    selection: PartSelection | None = None

    def machines(self, usual_pythons: Sequence[PythonCandidate]) -> Iterator[Machines]:
        """Yield each Python on each platform. Raises UsageError.

        `usual_pythons` are for a request that names none, as `Pythons.candidates` returns them.
        """
        named = _all_deciding(self.pythons, "--python")
        for python, place, is_guess in named or usual_pythons:
            if not self.platforms:
                target = self._target(python, None)
                yield Machines(
                    target, all_versions=self.all_versions, python_from=place, is_guess=is_guess
                )
            for platform in self.platforms:
                names_version = bool(_WITH_VERSION.search(platform))
                yield Machines(
                    self._target(python, platform),
                    is_this_platform=False,
                    all_versions=self.all_versions or not names_version,
                    names_version=names_version,
                    python_from=place,
                    is_guess=is_guess,
                )

    def _target(self, python: str, platform: str | None) -> Target:
        target = _cached_target(whole_version(python), platform)
        own = _cached_target(None, platform)
        if not self.pythons and minor_version(python) == minor_version(own.python):
            # For dpip's own version, the running interpreter knows the wheel tags best.
            return structs.replace(target, tags=own.tags)
        return target


def _all_deciding(versions: Iterable[str], place: str) -> list[PythonCandidate]:
    """Return a candidate for each version, none of which is a guess."""
    return [PythonCandidate(version, place) for version in dict.fromkeys(versions)]


@lru_cache(maxsize=64)
def _cached_target(python: str | None, platform: str | None) -> Target:
    return environment.target(python, platform)


def _this_machine() -> Target:
    """Return the target for dpip's own Python on this machine."""
    return _cached_target(None, None)


@dataclass(frozen=True, slots=True)
class ReadProjects:
    """The tasks for a request, and the files that ask for packages but are left to a program."""

    tasks: tuple[InstallTask, ...]
    unread: tuple[UnreadFile, ...]
    skipped: tuple[Path, ...]
    """The files of projects, and the folders, that the user may not read."""


def read_projects(
    request: PrefetchRequest, recordings: Recordings, *, offline: bool = False
) -> ReadProjects:
    """Read all projects of a request. `recordings` are all that the home has. Raises UsageError."""
    found = find(request.places)
    remote, pythons = RemoteIncludes(offline=offline), Pythons(os.environ)
    tasks: list[InstallTask] = []
    for project in found.projects:
        chosen = replace(project, selection=request.selection)
        tasks += _tasks_of(chosen, request, (), pythons, remote)
    usual_pythons = _pythons_of_tasks(tasks)
    for requirement in dict.fromkeys(request.requirements):
        tasks += _tasks_of(
            _project_of_argument(requirement), request, usual_pythons, pythons, remote
        )
    tasks = mark_incidental(_without_covered_projects(tasks, request.places), request.places)
    if request.selection:
        tasks = apply_selection(tasks, request.selection)

    commands: list[Recording] = []
    for folder in folders_in(request.places, recordings):
        of_folder = [recording for recording in recordings[folder] if recording.trial is None]
        commands += of_folder
        tasks += _tasks_of_additions(folder, of_folder, request, usual_pythons)

    credentials = _credentials_in_variables(request.places)
    for number, task in enumerate(tasks):
        tasks[number] = replace(
            with_trials(task, recordings),
            needs=replace(task.needs, credentials={**task.needs.credentials, **credentials}),
            other_recordings=tuple(commands),
            excluded=request.excluded,
        )
    unread = _uncovered_unread_files(request.places, tasks, found.scripts, recordings)
    return ReadProjects(tuple(tasks), unread, found.skipped)


def _pythons_of_tasks(tasks: Sequence[InstallTask]) -> list[PythonCandidate]:
    """Return a candidate for each Python of some tasks. It is a guess only if it is one for all."""
    by_minor: dict[str, PythonCandidate] = {}
    # The first task of each Python counts, so the guesses are sorted to the end.
    for task in sorted(tasks, key=lambda task: task.machines.is_guess):
        machines = task.machines
        candidate = PythonCandidate(task.target.python, machines.python_from, machines.is_guess)
        by_minor.setdefault(task.python, candidate)
    return list(by_minor.values())


def with_tasks_of_uv_pip(tasks: Sequence[InstallTask]) -> list[InstallTask]:
    """Add a task for each file for which `uv pip` asks indexes that pip does not.

    Snapshots do not call this. A snapshot offers its files whichever index is asked, so pip would
    see the packages of uv's indexes too.
    """
    added = []
    for task in tasks:
        if indexes := task.needs.indexes_of_uv_pip:
            needs = replace(task.needs, indexes=indexes, installer=Installer.UV_PIP_TOO)
            added.append(replace(task, needs=needs))
    return [*tasks, *added]


def project_of_requirement(requirement: str) -> LocalProject:
    """Return the project that stands for a value of `--with`."""
    return LocalProject(Path("--with"), is_named=True, requirement=requirement)


def _project_of_argument(requirement: str) -> LocalProject:
    """Return the project for a value of `--with`. Raises UsageError for an option or comment."""
    if not re.fullmatch(r"[^-#\s][^\r\n]*", requirement):
        raise UsageError(
            f"--with {requirement!r} is not a requirement",
            hint="give a package, such as --with 'tox>=4'; name a requirements file without --with",
        )
    return project_of_requirement(requirement)


def _tasks_of(
    project: LocalProject,
    request: PrefetchRequest,
    usual_pythons: Sequence[PythonCandidate],
    pythons: Pythons,
    remote: RemoteIncludes,
) -> Iterator[InstallTask]:
    """Yield a task for each Python and platform on which a project needs anything.

    The Pythons are the first of these that exist: those of `--python`, the one in an environment
    file of conda, `usual_pythons`, and those that the project's tool would take.
    """
    # `of_conda` is None unless an environment file of conda has a line about Python that counts.
    of_conda = None if request.pythons else conda.pythons_of(project.path)
    named_versions = request.pythons or _preferred_of_conda(of_conda or [])
    named = _all_deciding(named_versions, project.path.name)
    for_pip = is_for_pip(project)
    tool = PIP if for_pip else tool_of(project.path)
    versions = named or usual_pythons or _candidates(project, tool, pythons)
    for machines in request.machines(versions):
        needs = needs_of(project, machines.target, remote)
        if needs is None:
            continue
        concerns = list(needs.concerns)
        if not named:
            concern = _concern_about_python(project, tool, machines.target, pythons)
            if concern:
                concerns.append(concern)
        if of_conda is not None and len(of_conda) != 1:
            concerns.append(_doubt_about_conda(of_conda))
        needs = replace(needs, concerns=tuple(concerns))
        yield InstallTask(project, machines, needs, is_for_pip=for_pip)


def _preferred_of_conda(versions: Sequence[str]) -> Sequence[str]:
    """Return one of the Pythons that a file of conda admits: dpip's own, or else the first."""
    own = minor_version(_this_machine().python)
    return [own] if own in versions else versions[:1]


def _doubt_about_conda(versions: Sequence[str]) -> Concern:
    """Return the doubt about a file of conda that admits several versions of Python, or none."""
    if versions:
        reason = "it admits several versions of Python, and conda may choose another one"
    else:
        reason = "dpip finds no version of Python 3 that fits its line about Python"
    return uncertain(reason, "name each one that you need with --python")


def _candidates(project: LocalProject, tool: Tool, pythons: Pythons) -> list[PythonCandidate]:
    """Return a tool's Pythons. For a project that pip or uv may install, uv's follow as guesses."""
    found = []
    for possible in dict.fromkeys([tool, tool_of(project.path)]):
        found += pythons.candidates(project.path, possible, is_named=project.is_named)
    return first_deciding(found)


def _concern_about_python(
    project: LocalProject, tool: Tool, target: Target, pythons: Pythons
) -> Concern | None:
    """Return a concern if a tool may take another Python than the target's, or lacks that one."""
    variable = pythons.variable(tool)
    if variable and pythons.version_in_variable(tool) is None:
        return uncertain(f"the variable {tool.name.upper()}_PYTHON is not taken into account")
    obeys_version_file = tool is UV and variable is None
    if obeys_version_file and (other := other_implementation(project.folder)):
        reason = f".python-version names {other}, but the files are chosen for CPython"
        return Concern(ConcernKind.OTHER_TOOL, reason)
    if obeys_version_file and (request := unsupported_request(project.folder)):
        reason = f"dpip cannot tell which Python uv takes for {request} in .python-version"
        return uncertain(reason, "name it with --python")
    if pythons.is_installed(target.python, project.path, tool):
        return None
    python = target.shown_python
    remedy = f"run `uv python install {python}` while you are connected" if tool is UV else None
    return Concern(ConcernKind.NO_PYTHON, f"Python {python} is not installed", remedy)


def _without_covered_projects(
    tasks: Sequence[InstallTask], places: Sequence[Path]
) -> list[InstallTask]:
    """Leave out the found projects that count only as a part of another file that installs them.

    That file is a lock file that has the project, or it supplies local packages that the project
    needs. Resolved alone, the project would ask an index for those, and might get a stranger's.
    """
    installing: dict[Path, list[InstallTask]] = {}  # For a project's folder, who installs it.
    for task in tasks:
        for folder in task.built_folders | task.locked_folders:
            installing.setdefault(folder, []).append(task)
    left_out: dict[LocalProject, LocalProject] = {}
    named_folders = {place.resolve() for place in places}
    for task in tasks:
        if task.project.is_named or not is_project(task.project.path):
            continue
        folder = task.project.folder.resolve()
        for other in installing.get(folder, ()):
            if other.project in left_out:
                continue  # Of two projects that install each other, one has to stay.
            if _is_covered_by(task, other, is_named_folder=folder in named_folders):
                left_out.setdefault(task.project, other.project)
    _mention_covered_projects(left_out)
    return [task for task in tasks if task.project not in left_out]


def _is_covered_by(task: InstallTask, other: InstallTask, *, is_named_folder: bool) -> bool:
    """Return whether a task's project must count only as a part of an `other` that installs it."""
    folder = task.project.folder.resolve()
    # An example below the user's project may have that project in its lock file. This does not
    # cover the project, because its groups and extras are not in there.
    is_example = is_named_folder and folder in other.project.folder.resolve().parents
    if folder in other.locked_folders and not is_example:
        return True
    return _depends_on(task, other)


def _mention_covered_projects(covering: Mapping[LocalProject, LocalProject]) -> None:
    """Say which projects are left out. `covering` maps each to the file that installs it."""
    for whole in dict.fromkeys(covering.values()):
        # Members of a workspace need no note: everybody expects them to be installed with it.
        parts = [
            str(project)
            for project, file in covering.items()
            if file == whole and root_folder(project.folder.resolve()) != whole.folder.resolve()
        ]
        if parts:
            line = f"note: {short_list(parts)} counts only as {whole} installs it"
            sys.stderr.write(f"{printable(line)}, with the other packages there\n")


def _depends_on(task: InstallTask, other: InstallTask) -> bool:
    """Return whether a task may ask an index for a package that another has from elsewhere."""
    if task.project == other.project:
        return False
    built_by_other = other.built_folders - task.built_folders - {task.project.folder.resolve()}
    if built_by_other and other.needs.has_concern(ConcernKind.HIDDEN_DEPENDENCIES):
        return True  # Only a build shows the names and requirements of those projects.
    if task.needs.requirements is None:
        return False
    lines = task.needs.requirements.everything.requirements
    return any(line.requirement.name in other.needs.not_from_index for line in lines)


def _credentials_in_variables(places: Sequence[Path]) -> dict[str, Login]:
    """Return the logins in variables for the indexes that the named folders declare.

    With several `places`, the current folder counts too. The projects found below them do not: a
    variable knows an index only by its name, which any of them could give to its own host.
    """
    folders = places if len(places) == 1 else [Path.cwd(), *places]
    credentials: dict[str, Login] = {}
    for folder in folders:
        credentials |= credentials_in_variables(folder.resolve(), os.environ)
    return credentials


# Recordings


def folders_in(places: Sequence[Path], recordings: Recordings) -> Iterator[Path]:
    """Yield the folders with recordings: in or below a named folder, or beside a named file."""
    named_folders = [place.resolve() for place in filter(os.path.isdir, places)]
    folders_of_files = {
        working_directory(place).resolve() for place in filter(os.path.isfile, places)
    }
    for folder in filter(os.path.isdir, recordings):
        if folder in folders_of_files or any(map(folder.is_relative_to, named_folders)):
            yield folder


def recordings_of(
    request: PrefetchRequest, recordings: Recordings
) -> Iterator[tuple[Path, list[Recording]]]:
    """Yield the recordings that a request names, by folder: for `--forget`. Raises UsageError.

    These are all recordings in and below its folders, and the trials of its files. With values of
    `--with`, they are only the trials of those values.
    """
    folders: list[Path] = []
    projects = list(map(project_of_requirement, request.requirements))
    if not projects:
        folders += folders_in([place for place in request.places if place.is_dir()], recordings)
        # `find` replaces a file by its lock file, which may be newer than the trial. So the named
        # files are also added as they are.
        projects += [*find(request.places).projects, *map(LocalProject, request.places)]
    identities = {project.identity for project in projects}
    for folder, of_folder in recordings.items():
        if folder in folders:
            yield folder, list(of_folder)
            continue
        trials = [
            recording
            for recording in of_folder
            if recording.trial and recording.trial.project in identities
        ]
        if trials:
            yield folder, trials


def with_trials(task: InstallTask, recordings: Recordings) -> InstallTask:
    """Return a task with the trial installs of its project, unless that has changed since."""
    if task.project.is_additions:
        return task
    wanted = task.project.identity, task.needs.digest
    of_folder = recordings.get(working_directory(task.project.path).resolve(), ())
    trials = [
        recording
        for recording in of_folder
        if recording.trial and (recording.trial.project, recording.trial.digest) == wanted
    ]
    matching = list(filter(task.has_platform_and_python_of, trials))
    # A trial with another Python or platform proves nothing, but is the best guess there is.
    return replace(task, recordings=tuple(matching or trials))


def _tasks_of_additions(
    folder: Path,
    commands: Sequence[Recording],
    request: PrefetchRequest,
    usual: Sequence[PythonCandidate],
) -> Iterator[InstallTask]:
    """Yield the tasks for what the commands in a folder have fetched."""
    filenames = [file.filename for command in commands for file in command.files]
    if not filenames:
        return
    project = LocalProject(shown_path(folder), is_additions=True)
    credentials = credentials_in(configured_indexes(folder, os.environ))
    # A command such as tox may install for several Pythons, and its compiled wheels show which.
    compiled_for = platforms.pythons_of(filenames)
    used = sorted(set(compiled_for).union(*(command.pythons for command in commands)))
    # A task gets a doubt for each of these lists that lacks its Python. With --python, every
    # command must have run with that Python. Otherwise it is enough that one has.
    if request.pythons:
        pythons_by_command = [_pythons_of(command) for command in commands if command.files]
    else:
        pythons_by_command = [used]

    if usual and not compiled_for:
        candidates = usual  # No wheel is tied to a Python, so those of the projects are taken.
    else:
        versions = compiled_for or used or [_this_machine().python]
        candidates = _all_deciding(versions, "the recorded commands")
    for machines in request.machines(candidates):
        concerns: list[Concern] = []
        for pythons in pythons_by_command:
            concerns += _doubts_about_commands(pythons, machines.target)
        needs = Needs(credentials=credentials, concerns=tuple(dict.fromkeys(concerns)))
        yield InstallTask(project, machines, needs, tuple(commands))


def _pythons_of(command: Recording) -> list[str]:
    """Return the Pythons with which a command has run, or for which its wheels are."""
    compiled_for = platforms.pythons_of([file.filename for file in command.files])
    return sorted({*command.pythons, *compiled_for})


def _doubts_about_commands(pythons: Sequence[str], target: Target) -> Iterator[Concern]:
    """Yield why commands that have run with some `pythons` may need more on a target."""
    python = minor_version(target.python)
    if platforms.platform_of(target) != platforms.platform_of(_this_machine()):
        yield uncertain("they were fetched on another platform, so the command may need more")
    elif pythons and python not in pythons:
        yield uncertain(
            f"they were fetched for Python {', '.join(pythons)}, so the command may need more",
            f"run `dpip prefetch -- COMMAND` again in a new, active environment of Python {python}",
        )


def _uncovered_unread_files(
    places: Sequence[Path],
    tasks: Sequence[InstallTask],
    scripts: Sequence[Path],
    recordings: Recordings,
) -> tuple[UnreadFile, ...]:
    """Return the unread files whose program has not run since they last changed."""
    folders = [place for place in places if place.is_dir()]
    folders += [shown_path(working_directory(place)) for place in places if not place.is_dir()]
    folders += [task.project.folder for task in tasks]
    files = [*unread_files(folders), *filter(None, map(unread_script, scripts))]
    covered = {
        (folder, version)
        for folder, of_folder in recordings.items()
        for recording in of_folder
        for version in recording.covered
    }
    not_covered = [file for file in files if not file.is_among(covered)]
    return tuple(sorted(not_covered, key=lambda file: file.path))
