"""Finds the files below a folder that name packages."""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import UsageError
from dpip.base.files.text import text_of
from dpip.base.units import short_list
from dpip.cli.text import printable
from dpip.features.prefetch.reading.needs import LocalProject
from dpip.features.prefetch.reading.pythons import VENV_MARKER
from dpip.features.prefetch.reading.unread import is_never_read
from dpip.projects import conda
from dpip.projects.files import ProjectFiles
from dpip.projects.uv import is_script
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.inputs import PROJECT_FILE
from dpip.simple.model import is_valid_name
from dpip.tools import TOOLS, is_lock
from dpip.tools.pipenv import PIPENV
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence


MAX_FOLDERS = 200_000
MAX_LISTED = 5
"""Number of unreadable paths that the warning names."""
MAX_SCRIPTS = 20_000
"""Number of Python files that are searched for inline metadata."""
_USUAL_SPELLINGS = {
    name.lower(): name for tool in TOOLS for name in (tool.project_file, tool.lock_name)
}
IGNORED = frozenset({"node_modules", "site-packages", "__pycache__"})
WHEELHOUSE_LIST = "dpip-wheelhouse.sha256"
"""The file that marks a wheelhouse, whose requirements files are not those of a project."""


class FoundFiles(NamedTuple):
    """The files to read, and the other Python files, which may have inline metadata (PEP 723)."""

    projects: tuple[LocalProject, ...]
    scripts: tuple[Path, ...]
    skipped: tuple[Path, ...]
    """The files of projects, and the folders, that the user may not read."""


def find(places: Iterable[Path]) -> FoundFiles:
    """Return the projects below folders, and files that are given by name.

    Hidden folders, templates, virtual environments and wheelhouses are skipped. So is what the user
    may not read, such as the volume of a database, with one warning. Raises UsageError for a place
    that does not exist, cannot be read or has too many folders.
    """
    projects: dict[Path, LocalProject] = {}
    scripts: list[Path] = []
    unreadable: list[Path] = []
    reader = ProjectFiles()
    for place in places:
        _require_readable(place)
        if not place.is_dir():
            if not is_never_read(place):
                _add_project(projects, _as_locked(_given_by_name(place), reader))
            continue
        for folder, files in _walk(place, unreadable):
            for path in map(folder.joinpath, _project_files_among(folder, files)):
                if is_readable(path):
                    _add_project(projects, _as_locked(LocalProject(path, place), reader))
                else:
                    unreadable.append(path)
            if len(scripts) < MAX_SCRIPTS:
                scripts += map(folder.joinpath, _unlocked_scripts(files))
    if unreadable:
        _warn_of_unreadable(unreadable)
    others = [path for path in scripts[:MAX_SCRIPTS] if _identity_of(path) not in projects]
    return FoundFiles(tuple(projects.values()), tuple(others), tuple(unreadable))


def projects_in(folders: Iterable[Path]) -> list[LocalProject]:
    """Return the projects directly in some folders, as `find` would. Missing ones are skipped."""
    projects: dict[Path, LocalProject] = {}
    reader, unreadable = ProjectFiles(), list[Path]()
    for place in filter(os.path.isdir, folders):
        # The walk begins with the folder itself, and yields nothing if that is unreadable.
        folder, files = next(_walk(place, unreadable), (place, list[str]()))
        for name in _project_files_among(folder, files):
            _add_project(projects, _as_locked(LocalProject(folder / name, place), reader))
    if unreadable:
        _warn_of_unreadable(unreadable)
    return list(projects.values())


def projects_among(skipped: Iterable[Path]) -> list[LocalProject]:
    """Return the projects among unreadable paths: files, and folders named `requirements`."""
    # Unlike `Path.is_dir`, this raises no error.
    paths = [path for path in skipped if path.name == "requirements" or not os.path.isdir(path)]  # noqa: PTH112
    return [LocalProject(path) for path in paths]


def _add_project(projects: dict[Path, LocalProject], project: LocalProject) -> None:
    """Add a file, or merge it with its earlier entry.

    Several arguments, or several members of a workspace, may lead to one file. The first entry
    stays, unless the user has named the file in the later one.
    """
    key = _identity_of(project.path)
    merged = projects.get(key, project)
    # No members means all of them, so they stay limited only if both entries name some.
    members: tuple[str, ...] = ()
    if merged.members and project.members:
        members = tuple(sorted({*merged.members, *project.members}))
    if project.is_named:
        merged = project
    projects[key] = replace(merged, members=members)


def _as_locked(project: LocalProject, files: ProjectFiles) -> LocalProject:
    """Return the lock file from which a project is installed; without one, the project itself."""
    path = project.path
    for lock in map(path.with_name, _possible_locks(path.name)):
        if is_readable(lock):
            return replace(project, path=lock)
    if path.name != PROJECT_FILE:
        return project
    # A member of a uv workspace has its lock file in the root. Errors are reported when it is read.
    with suppress(UsageError, OSError, ValueError, RuntimeError):
        member = ProjectFolder(path.parent, files)
        lock = member.root.folder / UV.lock_name
        if member.is_managed and is_readable(lock):
            if not path.is_absolute():
                lock = Path(os.path.relpath(lock))
            return LocalProject(lock, is_named=project.is_named, members=(member.name,))
    return project


def _possible_locks(name: str) -> list[str]:
    """Return the names of the lock files from which the tool of a file would install."""
    if is_lock(f"{name}.lock") and is_script(name):
        return [f"{name}.lock"]
    locks = (tool.lock_name for tool in TOOLS if tool.project_file == name)
    return list(filter(is_lock, locks))


def _identity_of(path: Path) -> Path:
    """Return a path that is the same however a file was found: only its folder is resolved."""
    return path.parent.resolve() / path.name


def _given_by_name(path: Path) -> LocalProject:
    """Return a named file. If it is below the current folder, that becomes its `place`."""
    if path.resolve().is_relative_to(Path.cwd()):
        return LocalProject(path, Path(), is_named=True)
    return LocalProject(path, is_named=True)


def _unlocked_scripts(files: Sequence[str]) -> list[str]:
    """Return the names of the files that may be scripts, and have no lock file."""
    names = set(files)
    possible = (name for name in files if "." not in name or is_script(name))
    return [name for name in possible if f"{name}.lock" not in names]


def _require_readable(place: Path) -> None:
    """Raise UsageError unless a path that the user has named is a readable file or folder."""
    if re.match(r"https?:", str(place), re.IGNORECASE):
        # The URL is not shown, because it may have a password or a token.
        raise UsageError("a URL is no project", hint="write `-r URL` into a file, and name that")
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


def _walk(place: Path, unreadable: list[Path]) -> Iterator[tuple[Path, list[str]]]:
    """Yield each folder with the names of its files. Unreadable ones go to `unreadable`."""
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
        folders[:] = sorted(
            subfolder for subfolder in folders if not is_skipped(folder / subfolder)
        )
        yield folder, sorted(files)


def is_skipped(folder: Path) -> bool:
    """Return whether a folder is hidden, or has something else than the files of projects."""
    if folder.name in IGNORED or folder.name.startswith("."):
        return True
    if "{{" in folder.name:
        return True  # A template of cookiecutter or copier, whose files are not valid yet.
    # Unlike `Path.is_file`, this raises no error in a folder that cannot be read.
    return any(map(os.path.isfile, (folder / VENV_MARKER, folder / WHEELHOUSE_LIST)))


def _warn_of_unreadable(paths: Iterable[Path]) -> None:
    listed = short_list(sorted({str(path) for path in paths}), MAX_LISTED)
    sys.stderr.write(f"warning: skipped what cannot be read: {printable(listed)}\n")


def _project_files_among(folder: Path, files: Sequence[str]) -> list[str]:
    """Return the files that name packages: locks, unlocked projects and requirements files."""
    _warn_of_wrong_case(folder, files)
    locks = [name for name in files if is_lock(name)]
    projects = _project_definitions(folder, files)
    unlocked = [name for name in projects if set(locks).isdisjoint(_possible_locks(name))]
    of_conda = [name for name in files if conda.has_pip_section(folder / name)]
    return [*locks, *unlocked, *_requirements_files(folder, files), *of_conda]


def _requirements_files(folder: Path, files: Sequence[str]) -> list[str]:
    """Return the requirements files among the files of a folder, judged by their names."""
    # To pip on Windows and macOS, the case of these names makes no difference.
    in_lower_case = {name.lower() for name in files}
    names = [name for name in files if name.lower().endswith(".txt")]
    # Once a .in file is compiled, the result is what gets installed.
    inputs = [name for name in files if name.lower().endswith(".in")]
    names += [name for name in inputs if f"{name[:-3].lower()}.txt" not in in_lower_case]
    # Files of constraints are left out by their names. Being included with `-c` would be no sign:
    # a file such as base.txt is often installed as well.
    names = [name for name in names if "constraint" not in name.lower()]
    if folder.absolute().name.lower() == "requirements":
        return names
    return [name for name in names if "requirements" in name.lower()]


def _project_definitions(folder: Path, files: Sequence[str]) -> list[str]:
    """Return a folder's Pipfile, and its pyproject.toml or else its setup.py, if it has them."""
    names = []
    if PROJECT_FILE in files:
        names.append(PROJECT_FILE)
    elif "setup.py" in files:
        names.append("setup.py")
    # Inside a package, setup.py is usually an ordinary module.
    is_in_package = names == ["setup.py"] and "__init__.py" in files
    if is_in_package and not re.search("setuptools|distutils", text_of(folder / "setup.py")):
        names = []
    if PIPENV.project_file in files:
        names.insert(0, PIPENV.project_file)
    return names


def _warn_of_wrong_case(folder: Path, files: Sequence[str]) -> None:
    """Warn of a file such as `pipfile`, which tools do not find under that spelling."""
    for name in files:
        usual = _USUAL_SPELLINGS.get(name.lower(), name)
        if usual not in files:
            line = f"{folder / name} is not read, because tools look for {usual}; rename it"
            sys.stderr.write(f"warning: {printable(line)}\n")
