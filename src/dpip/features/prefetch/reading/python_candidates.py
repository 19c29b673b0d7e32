"""The versions of Python that a project may be installed with.

dpip's own Python says nothing about that: pipx or uv may have installed dpip with any. One version
decides the result: that of the environment which the project's tool would keep, or else the one
that the tool would take. The others are guesses. No program in the project runs to find them.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from packaging.version import Version

from dpip import projects
from dpip.base.files.text import text_of
from dpip.base.packages.requires_python import RequiresPython
from dpip.base.system.places import PYTHON, expand_home, uv_configuration, uv_data
from dpip.base.system.programs import find_program
from dpip.base.system.venv_file import VENV, venv_in
from dpip.client.environments.target_environment import (
    local_version,
    python_of_first_pip,
    users_path,
)
from dpip.features.prefetch.reading.pythons import (
    VENV_MARKER,
    VERSION_FILE,
    VERSION_LINE_PATTERN,
    VERSION_PATTERN,
    in_version_file,
    minor_version,
    search_file,
    shown_path,
    whole_version,
)
from dpip.projects.environments import has_python_search, python_search
from dpip.projects.files import repository_of
from dpip.projects.uv import python_preference, root_folder, script_of
from dpip.projects.without_builds import working_directory
from dpip.resolver.inputs import PROJECT_FILE
from dpip.resolver.markers.environment import CURRENT_PATCH, current_target
from dpip.tools import command_line
from dpip.tools.pip import PIP
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.tools import Tool

_NAMES_WITH_VERSION = tuple(f"python3.{number}" for number in range(6, 30))
_PRINT_VERSION = "import sys; print('%d.%d.%d' % sys.version_info[:3])"
_SHEBANG = r"""(?m)^(?:#!|'''exec' ["']?)(/[^\n"']*/python[\d.]*)"""
"""Finds the Python of an installed script, also in the form that pip and uv use for long paths."""


class PythonCandidate(NamedTuple):
    """A version of Python, and the place that it comes from, such as ".venv"."""

    version: str
    place: str
    is_guess: bool = False
    """Whether the project's tool would take another version, so that this one decides nothing."""

    @property
    def minor(self) -> str:
        """The version without its third number, such as "3.12"."""
        return minor_version(self.version)


class Pythons:
    """The Pythons of this machine. Each is asked for its version at most once."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._environ = environ
        folders = users_path(environ.get("PATH", os.defpath)).split(os.pathsep)
        self._path = os.pathsep.join(filter(os.path.isabs, folders))
        self._programs = {current_target().python: Path(sys.executable)}
        """A program for each version found so far. `_version_of` and `_managed_in` add to it."""
        self._versions: dict[Path, str | None] = {}

    def candidates(
        self, path: Path, tool: Tool, *, is_named: bool = False
    ) -> list[PythonCandidate]:
        """Return the Python with which a tool would install a file, and after it the guesses.

        `is_named`: the user has named this very file, and may install it from the current folder
        wherever it lies. If the machine has no Python that the file allows, the result is the
        oldest version that it does allow, or without a minimum dpip's own.
        """
        if chosen := self.version_in_variable(tool):
            return [PythonCandidate(chosen, f"{tool.name.upper()}_PYTHON")]
        allowed = projects.read(path).python
        if tool is UV:
            found = self._for_uv(path, allowed)
        elif has_python_search(tool):
            found = self._for_project_tool(path, tool, allowed)
        else:
            found = self._for_pip(path, allowed, is_named=is_named)
        if not found:
            found = [PythonCandidate(_oldest_of(allowed), "requires-python")]
        return first_deciding(found)

    def candidates_for_command(self, argv: Sequence[str]) -> list[str]:
        """Return the versions with which a command may install in the working directory."""
        command = command_line(argv, Path.cwd(), self._environ)
        tool = command.tool
        if tool is UV and not (command.uses_project or self.version_in_variable(UV)):
            tool = PIP  # Like pip, `uv pip` takes the environment that is active or on PATH.
        return [candidate.version for candidate in self.candidates(Path(PROJECT_FILE), tool)]

    def _for_uv(self, path: Path, allowed: RequiresPython) -> list[PythonCandidate]:
        """Return the Pythons for a file of uv."""
        pinned = self._pinned_for_uv(path, allowed)
        # uv looks only at the project's one environment, and replaces it if the pin differs.
        existing = _allowed_among(self._of_existing_environments(path, UV), allowed)
        if existing and (pinned is None or pinned.version == existing[0].minor):
            return existing
        if pinned:
            return [pinned]
        folders, managed = self._places_of_uv(path)
        on_path = _candidates_from("PATH", self._first_in_folders(folders, allowed))
        of_uv = _allowed_among(_candidates_from("uv's Pythons", managed), allowed)[:1]
        if python_preference(path.absolute().parent, self._environ) == "system":
            return on_path + of_uv
        return of_uv + on_path

    def _pinned_for_uv(self, path: Path, allowed: RequiresPython) -> PythonCandidate | None:
        """Return the Python in a .python-version that uv obeys for a file, if there is one."""
        if version := in_version_file(path.parent):
            # A project's pin holds even against `requires-python`. For a script it does not.
            if not script_of(path) or allowed.includes(whole_version(version)):
                return PythonCandidate(version, VERSION_FILE)
            return None
        global_pin = uv_configuration("user", self._environ).with_name(VERSION_FILE)
        version = search_file(global_pin, VERSION_LINE_PATTERN)
        if version and allowed.includes(whole_version(version)):
            return PythonCandidate(version, "uv's global pin")
        return None

    def _places_of_uv(self, path: Path) -> tuple[list[str], list[str]]:
        """Return the folders of PATH in which uv looks for a Python, and the versions of its own.

        uv builds a project's environment on no other virtual environment, even on an active one.
        """
        preference = python_preference(path.absolute().parent, self._environ)
        if preference == "only-managed":
            return [], self._managed_by_uv
        folders = [
            folder
            for folder in self._path.split(os.pathsep)
            if not os.path.isfile(Path(folder).parent / VENV_MARKER)  # noqa: PTH113 - no error
        ]
        if preference == "only-system":
            return folders, []
        return folders, self._managed_by_uv

    def _for_project_tool(
        self, path: Path, tool: Tool, allowed: RequiresPython
    ) -> list[PythonCandidate]:
        """Return the Pythons for a file of poetry, pdm or pipenv."""
        if existing := _allowed_among(self._of_existing_environments(path, tool), allowed):
            return existing
        search = python_search(tool, path.parent, self._active_folder, self._environ)
        versions = re.findall(f"^{VERSION_PATTERN}", search.request or "")
        if requested := _allowed_among(_candidates_from(search.requested_in, versions), allowed):
            return requested
        preferred = self._on_path(search.programs, path.parent)
        if not preferred and search.takes_pyenv:
            preferred = _candidates_from("pyenv", self._managed_by_pyenv[:1])
        preferred = preferred or self._python_of_tool(tool)
        usual = self._on_path(("python3", "python"), path.parent)
        for_new_environment = _allowed_among(preferred or usual, allowed)
        if not for_new_environment:
            for_new_environment = self._newest_first(allowed)
        spare = _allowed_among(self._in_environments(search.spare_environments), allowed)
        if for_new_environment:
            # The tool reuses a spare environment if that has the version which it would take.
            wanted = for_new_environment[0].minor
            if reused := [candidate for candidate in spare if candidate.minor == wanted]:
                return reused
        guesses = _allowed_among(usual + self._in_version_file(path.parent), allowed)
        return for_new_environment + spare + guesses

    def _for_pip(
        self, path: Path, allowed: RequiresPython, *, is_named: bool
    ) -> list[PythonCandidate]:
        """Return the Pythons for a file of pip."""
        existing = self._of_existing_environments(path, PIP, is_named=is_named)
        if path.name == PROJECT_FILE:
            # pip refuses to install a project with a Python that it does not allow.
            existing = _allowed_among(existing, allowed)
        # An existing environment decides, unless it is only that of the current folder, which may
        # have nothing to do with a project found below it. Then it is a guess, at the end.
        if existing and (self._active_folder or is_named or _nearest_with_environment(path)):
            return existing
        # A new environment is made with `python3`. The system's pip often refuses to install.
        usual = self._on_path(("python3", "python"), path.parent)
        if of_pip := python_of_first_pip(self._environ):
            usual += _candidates_from("the first pip on PATH", [self._version_of(of_pip)])
        usual += self._in_version_file(path.parent)
        for_new_environment = _allowed_among(usual, allowed) or self._newest_first(allowed)
        return for_new_environment + existing

    def _on_path(self, names: Iterable[str], folder: Path) -> list[PythonCandidate]:
        """Return the Python that the first of some names on PATH starts in a folder, if any."""
        program = next(filter(None, map(self._which, names)), None)
        if program is None:
            return []
        # A shim of pyenv obeys the folder's .python-version. dpip asks programs for their version
        # outside the project (`_ask_for_version`), so it has to read that file itself.
        if Path(program).parent.name == "shims" and (named := self._in_version_file(folder)):
            return named
        return _candidates_from("PATH", [self._version_of(Path(program))])

    def _in_version_file(self, folder: Path) -> list[PythonCandidate]:
        """Return the Python in the .python-version of a folder, if the machine has it."""
        named = in_version_file(folder)
        return [PythonCandidate(named, VERSION_FILE)] if named and self.program(named) else []

    def _python_of_tool(self, tool: Tool) -> list[PythonCandidate]:
        """Return the Python on which a tool runs, if its script on PATH names that."""
        script = self._which(tool.name)
        shebang = re.search(_SHEBANG, text_of(Path(script))) if script else None
        if shebang is None:
            return []
        version = self._version_of(Path(shebang[1]))
        return _candidates_from(f"{tool.name}'s own installation", [version])

    def _newest_first(self, allowed: RequiresPython) -> list[PythonCandidate]:
        """Return the installed Pythons that a project allows."""
        versions = sorted(self._installed_versions, key=Version, reverse=True)
        return _allowed_among(_candidates_from("requires-python", versions), allowed)

    def _of_existing_environments(
        self, path: Path, tool: Tool, *, is_named: bool = True
    ) -> list[PythonCandidate]:
        """Return the Pythons of the environments that a tool tries for a file, in its order."""
        folder = path.absolute().parent
        if tool is UV:
            name = self._environ.get("UV_PROJECT_ENVIRONMENT") or VENV
            return self._in_environments([root_folder(folder) / name])
        if has_python_search(tool):
            search = python_search(tool, folder, self._active_folder, self._environ)
            return self._in_environments(search.environments)
        local = [parent / VENV for parent in _folders_of_installs(path, is_named=is_named)]
        return self._in_environments(filter(None, [self._active_folder, *local]))

    def _in_environments(self, environments: Iterable[Path]) -> list[PythonCandidate]:
        """Return the Pythons of those environments that exist and are not broken."""
        found = []
        for environment in environments:
            if environment is self._active_folder:
                found += _candidates_from("the active environment", [self._active_version])
            elif os.path.isfile(environment):  # noqa: PTH113 - it raises no error
                found += _of_program(environment)
            else:
                found += _of_environment(environment)
        return found

    def installed(self) -> set[str]:
        """Return the minor versions of the Pythons that this machine has."""
        versions = [self._first_on_path, *self._installed_versions]
        return {minor_version(version) for version in versions if version}

    def is_installed(self, python: str, path: Path, tool: Tool) -> bool:
        """Return whether a tool finds a Python for a file. `python` is a `whole_version`."""
        existing = [candidate.version for candidate in self._of_existing_environments(path, tool)]
        if tool is not UV:
            is_in_environment = minor_version(python) in map(minor_version, existing)
            return is_in_environment or self.program(python) is not None
        if self.variable(UV) not in {None, self.version_in_variable(UV)}:
            return True  # The variable names a program, and not just a version.
        # If a release such as 3.9.1 is named, uv takes no other 3.9 in its place.
        is_exact = not python.endswith(CURRENT_PATCH)
        wanted = RequiresPython.parse(f"=={python}" if is_exact else f"=={minor_version(python)}.*")
        folders, managed = self._places_of_uv(path)
        if any(wanted.includes(whole_version(version)) for version in (*existing, *managed)):
            return True
        return bool(self._first_in_folders(folders, wanted))

    def variable(self, tool: Tool) -> str | None:
        """Return the value of a tool's variable such as UV_PYTHON, if it is set."""
        return self._environ.get(f"{tool.name.upper()}_PYTHON") or None

    def version_in_variable(self, tool: Tool) -> str | None:
        """Return the version that a tool's `variable` names, directly or by a Python that runs."""
        value = self.variable(tool)
        if value is None or re.fullmatch(VERSION_PATTERN, value):
            return value
        program = value if os.sep in value else self._which(value)
        # A relative path may lead to a program in a stranger's project, which must not be run.
        if program is None or not Path(program).is_absolute():
            return None
        if Path(program).is_dir():
            return self._version_of(Path(program, *PYTHON))
        return self._version_of(Path(program))

    def program(self, python: str) -> Path | None:
        """Return a Python of this minor version, if the machine has one."""
        # The cheap places come first: finding all installed Pythons starts each of them.
        for version in (self._active_version, self._first_on_path, *self._programs):
            if version and minor_version(version) == minor_version(python):
                return self._programs[version]
        for version in self._installed_versions:
            if minor_version(version) == minor_version(python):
                return self._programs[version]
        return None

    @cached_property
    def _active_folder(self) -> Path | None:
        """The active environment. Tools pass over conda's `base`, which is active all the time."""
        if folder := self._environ.get("VIRTUAL_ENV"):
            return Path(folder)
        folder = self._environ.get("CONDA_PREFIX")
        if folder and self._environ.get("CONDA_DEFAULT_ENV") != "base":
            return Path(folder)
        return None

    @cached_property
    def _active_version(self) -> str | None:
        folder = self._active_folder
        return self._version_of(folder.joinpath(*PYTHON)) if folder else None

    @cached_property
    def _first_on_path(self) -> str | None:
        program = self._which("python3") or self._which("python")
        return self._version_of(Path(program)) if program else None

    def _first_in_folders(self, folders: Iterable[str], allowed: RequiresPython) -> list[str]:
        """Return the allowed versions in the first of some folders that has any.

        uv tries all names in a folder before the next one, so ~/.local/bin/python3.13 wins over
        /usr/bin/python3. Among names with a version, its order is that of the file system.
        """
        for folder in folders:
            with_version = []
            with suppress(OSError):
                names = (entry.name for entry in Path(folder).iterdir())
                with_version = [name for name in names if name in _NAMES_WITH_VERSION]
            for usual_names in (("python3", "python"), with_version):
                if found := list(filter(allowed.includes, self._versions_of(usual_names, folder))):
                    return found
        return []

    @cached_property
    def _managed_by_uv(self) -> list[str]:
        """The versions that uv has installed: the newest first, and pre-releases last."""
        default = uv_data(self._environ) / "python"
        versions = self._managed_in(Path(self._environ.get("UV_PYTHON_INSTALL_DIR") or default))
        # For a pre-release such as 3.15.0a1, `_managed_in` yields only "3.15". The stable sort
        # moves such versions to the end.
        return sorted(versions, key=lambda version: version == minor_version(version))

    @cached_property
    def _managed_by_pyenv(self) -> list[str]:
        return self._managed_in(Path(self._environ.get("PYENV_ROOT") or "~/.pyenv", "versions"))

    @cached_property
    def _installed_versions(self) -> list[str]:
        on_path = self._versions_of(_NAMES_WITH_VERSION, self._path)
        versions = (self._active_version, *self._managed_by_uv, *on_path, *self._managed_by_pyenv)
        return [version for version in versions if version]

    def _versions_of(self, names: Iterable[str], path: str) -> list[str]:
        """Return the versions of the programs with these names on a search path, if they run."""
        programs = filter(None, (find_program(name, path=path) for name in names))
        return [version for program in programs if (version := self._version_of(Path(program)))]

    def _managed_in(self, parent: Path) -> list[str]:
        """Return the versions that uv or pyenv has installed in a folder, the newest first."""
        versions, folders = [], []
        with suppress(OSError):  # after `su`, a variable may name another user's folder
            folders = list(expand_home(parent).glob("*3.*"))
        for folder in folders:
            match = re.match(VERSION_LINE_PATTERN, folder.name)
            programs = filter(os.path.isfile, (folder / "bin" / "python3", folder / "python.exe"))
            if match and (program := next(programs, None)):
                self._programs.setdefault(match[1], program)
                versions.append(match[1])
        return sorted(versions, key=Version, reverse=True)

    def _which(self, name: str) -> str | None:
        return find_program(name, path=self._path)

    def _version_of(self, program: Path) -> str | None:
        """Return the version of a Python; None if it does not run."""
        if program not in self._versions:
            version = self._versions[program] = _ask_for_version(program)
            if version:
                self._programs.setdefault(version, program.absolute())
        return self._versions[program]


def _ask_for_version(program: Path) -> str | None:
    """Start a Python, unless it is dpip's own, and return its version; None if that fails."""
    try:
        if program.samefile(sys.executable):
            return current_target().python
        printed = subprocess.run(
            [program.absolute(), "-ISc", _PRINT_VERSION],
            # In the root folder, so that no project's .python-version steers a shim of pyenv.
            cwd=Path.cwd().anchor,
            capture_output=True,
            text=True,
            check=True,
            timeout=60,
        ).stdout.strip()
    except (OSError, subprocess.SubprocessError):
        return None
    return printed if re.fullmatch(VERSION_PATTERN, printed) else None


def _oldest_of(allowed: RequiresPython) -> str:
    """Return the oldest Python that a `requires-python` allows; dpip's own if it has no minimum."""
    has_lower_bound = any(bound.operator != "!=" for bound in allowed.lower_bounds)
    if not (has_lower_bound and allowed.oldest_and_newest):
        return current_target().python
    oldest, _ = allowed.oldest_and_newest
    oldest_minor = minor_version(oldest)
    return oldest_minor if allowed.includes(whole_version(oldest_minor)) else oldest


def first_deciding(found: Iterable[PythonCandidate]) -> list[PythonCandidate]:
    """Return the first candidate of each minor version. All but the very first are guesses."""
    by_minor: dict[str, PythonCandidate] = {}
    for candidate in found:
        if candidate.minor not in by_minor:
            is_first = not by_minor
            by_minor[candidate.minor] = candidate._replace(is_guess=not is_first)
    return list(by_minor.values())


def _candidates_from(place: str, versions: Iterable[str | None]) -> list[PythonCandidate]:
    """Return a candidate for each version of Python 3. A Python that does not run has none."""
    return [
        PythonCandidate(version, place)
        for version in versions
        if version and version.startswith("3.")
    ]


def _allowed_among(
    found: Iterable[PythonCandidate], allowed: RequiresPython
) -> list[PythonCandidate]:
    """Return the candidates that a `requires-python` allows."""
    return [candidate for candidate in found if allowed.includes(whole_version(candidate.version))]


def _of_environment(environment: Path) -> list[PythonCandidate]:
    """Return the Python of an environment by its files, unless that Python has been removed."""
    with suppress(ValueError):  # A file of the project may have put a null byte into the path.
        program = Path(venv_in(environment.parent, environment.name), *PYTHON)
        if not os.path.exists(program):  # noqa: PTH110 - it raises no error
            return []
        version = local_version(environment.parent, environment.name)
        return _candidates_from(str(shown_path(environment)), [version])
    return []


def _of_program(program: Path) -> list[PythonCandidate]:
    """Return the version of a Python that a project names: from its environment, or its file name.

    The program is not run, because it may have come with the project.
    """
    if not os.path.isfile(program):  # noqa: PTH113 - no error
        return []
    if of_environment := _of_environment(program.parent.parent):
        return of_environment
    return _candidates_from(
        str(program), re.findall(rf"^python{VERSION_PATTERN}", program.resolve().name)
    )


def _folders_of_installs(path: Path, *, is_named: bool) -> list[Path]:
    """Return the folders whose `.venv` `dpip install` may use for a file.

    These are the nearest folder above the file that has an environment, and the current one.
    """
    nearest = _nearest_with_environment(path)
    folders = [nearest] if nearest else []
    # A project that a search has found elsewhere has nothing to do with the current folder.
    if is_named or path.parent.resolve().is_relative_to(Path.cwd()):
        folders.append(Path.cwd())
    return folders


def _nearest_with_environment(path: Path) -> Path | None:
    """Return the nearest folder of a file's project that has a `.venv`, if there is one."""
    file_folder = path.parent.resolve()
    install_folder = working_directory(path).resolve()
    # Outside a repository, the search ends at the current folder, if the project is below that.
    limit = Path.cwd() if install_folder.is_relative_to(Path.cwd()) else install_folder
    top = repository_of(file_folder, limit)
    for folder in (file_folder, *file_folder.parents):
        if folder.is_relative_to(top) and _of_environment(folder / VENV):
            return folder
    return None
