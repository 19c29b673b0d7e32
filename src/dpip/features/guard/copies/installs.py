"""Finds what a command has installed or downloaded, by comparing folders before and after it.

`checked_run.py` has these packages (*copies*, see `copies.py`) checked against the user's rules.

Tools have many options that install a package without asking the node, and each release adds more.
So this module lists no such options: every new package is reported, however it came. Nor does it
know which options name a folder. It tries each argument of the command, and each environment
variable of pip and uv, as a path. A wrong guess only costs a look into a folder.

For example, for `pip install --target libs lamp` it tries `install`, `libs` and `lamp` among
others, and finds that `libs` is a folder. One `PackageInventory` lists the packages there before
the command, and another one after it. `PackageInventory.since` returns the difference.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from string import Template
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.system.programs import find_program
from dpip.base.system.venv_file import venv_in
from dpip.client.command.command_files import read_files
from dpip.client.command.lock_files import packages_in
from dpip.features.guard.copies.copies import archive_copy, first_bytes, installed_copy
from dpip.features.guard.copies.environments import installed, used_environments
from dpip.simple.names import normalize, project_from_filename
from dpip.tools.calls import PIP_PROGRAMS, UV_PROGRAMS, possible_values, possible_words
from dpip.tools.files import table
from dpip.tools.poetry import environment_folders
from dpip.tools.uv import mentions_uv, mentions_uv_run, named_tools, uv_tools
from dpip.tools.uv_settings import possible_settings

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.base.pip.config import PipSettings
    from dpip.features.guard.copies.copies import Copy
    from dpip.features.guard.copies.uv_cache import UvCache

MAX_BASE_FOLDERS = 8
"""The most folders against which relative paths are resolved; see `_possible_paths`."""
_ENVIRONMENT_PATTERNS = ("*/pyvenv.cfg", ".[tn]ox/*/pyvenv.cfg")
"""Patterns that find the environments in a project's folder, including those of tox and nox."""
PIP_PATH_OPTIONS = ("target", "prefix", "root", "dest", "wheel-dir", "python")
_PATH_VARIABLE_PREFIXES = ("PIP_", "UV_", "POETRY_", "PYTHONUSERBASE", "WORKON_HOME")


class _Package(NamedTuple):
    """An installed package, or a downloaded archive."""

    project: str
    version: str
    path: Path
    """The `.dist-info` folder, or the archive."""
    environment: Path | None
    """None for an archive."""


class _PackageKey(NamedTuple):
    """Identifies a package on disk. A package that is installed again gets another key."""

    real_path: str
    inode: int
    changed_at_ns: int


class PackageInventory:
    """The packages at one moment in all folders that a command may write to.

    `pip_settings` has at least the `PIP_PATH_OPTIONS`.
    """

    def __init__(
        self,
        command: Sequence[str],
        environ: Mapping[str, str],
        caches: Sequence[UvCache],
        pip_settings: PipSettings,
    ) -> None:
        self._packages: dict[_PackageKey, _Package] = {}
        folders = _target_folders(command, environ, pip_settings)
        for folder in folders:
            with contextlib.suppress(OSError):
                for project, version, info in installed(folder):
                    self._add(
                        _Package(project=project, version=version, path=info, environment=folder)
                    )
        # uv keeps the environments of scripts and tools in its cache.
        for cache in caches:
            for entry in cache.entries:
                if entry.info is not None and entry.path in cache.environments:
                    self._add(
                        _Package(
                            project=entry.project,
                            version=entry.version,
                            path=entry.info,
                            environment=entry.path,
                        )
                    )
        # `pip download` and `pip wheel` leave archives, and install nothing.
        arguments = possible_words(command)
        if "download" in arguments or "wheel" in arguments:
            for folder in folders:
                for path in _glob(folder, "*"):
                    if name := project_from_filename(path.name):
                        self._add(_Package(project=name, version="", path=path, environment=None))

    def _add(self, package: _Package) -> None:
        if _is_of_source_tree(package.path, package.version):
            return
        with contextlib.suppress(OSError):
            status = package.path.stat()
            key = _PackageKey(os.path.realpath(package.path), status.st_ino, status.st_ctime_ns)
            self._packages.setdefault(key, package)

    def since(self, earlier: PackageInventory | None) -> list[Copy]:
        """Return the packages that were not there at an earlier moment; all, if that is unknown."""
        known = earlier._packages if earlier else {}  # noqa: SLF001 - of the same class
        copies = []
        for key, (project, version, path, environment) in self._packages.items():
            if key in known:
                continue
            if environment is None:
                copies.append(archive_copy(path))
            else:
                copies.append(installed_copy(project, version, path, environment))
        return copies

    def archives(self) -> dict[Path, str]:
        """Return the archives, each with its project."""
        packages = self._packages.values()
        return {each.path: each.project for each in packages if each.environment is None}


def copies_in(environments: Iterable[Path]) -> list[Copy]:
    """Return all that is installed in some environments."""
    return [
        installed_copy(project, version, info, environment)
        for environment in environments
        for project, version, info in installed(environment)
        if not _is_of_source_tree(info, version)
    ]


def _is_of_source_tree(info: Path, version: str) -> bool:
    """Return whether this is a source tree's own `NAME.egg-info`, and no installed package."""
    return info.suffix == ".egg-info" and not version


def reused_environments(
    command: Sequence[str], environ: Mapping[str, str], caches: Sequence[UvCache]
) -> set[Path]:
    """Return the environments in uv's caches in which `uv run` or `uvx` may have run something.

    uv leaves no trace when it reuses an environment, so this is a guess. The environment of a
    script is named after the script, and that of a tool has a package which the command mentions.
    """
    # The program may be a script whose first line starts uv: `#!/usr/bin/env -S uv run`.
    first_line = first_bytes(Path(command[0]), 256).partition(b"\n")[0].decode("latin-1")
    if not mentions_uv_run(possible_words([*command, first_line])):
        return set()
    names = _mentioned_names(command, environ)
    environments = set()
    for cache in caches:
        for entry in cache.entries:
            if entry.path not in cache.environments:
                continue
            # The folder of a script's environment is called SCRIPT-HASH.
            script_name = entry.path.name.rpartition("-")[0]
            if entry.project in names or normalize(script_name) in names:
                environments.add(entry.path)
    return environments


def _mentioned_names(command: Sequence[str], environ: Mapping[str, str]) -> set[str]:
    """Return each word of a command, and of the files that it reads, as a normalized name."""
    files = read_files(command, Path.cwd(), environ)
    locked = [package.name for lock in files.locks for package in packages_in(lock)]
    texts = [*command[1:], *files.texts, *locked]
    words = set(re.findall(r"\w[\w.-]*", " ".join(texts)))
    # The name of a script may have spaces or signs, and then is not one word: "my tool.py".
    words |= {re.sub(r"\W+", "-", Path(arg).stem) for arg in command if os.path.isfile(arg)}  # noqa: PTH113
    return {project_from_filename(word) or normalize(word.removesuffix(".py")) for word in words}


def named_environments(command: Sequence[str], environ: Mapping[str, str]) -> list[Path]:
    """Return the environments that a command line refers to, by a folder or by a program."""
    arguments = _expanded_words(command, environ)
    paths = _possible_paths(arguments)
    environments = []
    for folder in _existing_folders(paths):
        environments += [folder, Path(venv_in(folder))]

    search_path = os.pathsep.join(os.get_exec_path(environ))
    programs = [find_program(arg, search_path) for arg in arguments]
    programs += map(str, filter(os.path.isfile, paths))
    for program in filter(None, programs):
        # The program of an installed tool is a link into its environment, but the Python of an
        # environment is a link out of it. So both the link and its target are tried.
        for path in (os.path.abspath(program), os.path.realpath(program)):  # noqa: PTH100
            folder = Path(path).parent.parent
            if first_bytes(folder / "pyvenv.cfg", 1):
                environments.append(folder)

    if "--system" in arguments and (python := find_program("python3", search_path)):
        environments.append(Path(python).parent.parent)
    if mentions_uv(arguments):
        # Each tool of `uv tool install` has an environment. `uv tool upgrade --all` means them all.
        if "tool" in arguments and "--all" in arguments:
            environments += _glob(uv_tools(environ), "*")
        else:
            environments += named_tools(arguments, environ)
    return _existing_folders(environments)


def archives_to_run(command: Sequence[str], environ: Mapping[str, str]) -> list[Copy]:
    """Return the local archives that a command such as `uvx --from FILE` runs.

    A comparison of folders would miss them, because uv may delete their environment afterwards.
    """
    commands = (command, _with_expanded_variables(command, environ))
    values = [x for each in commands for x in possible_values(each, UV_PROGRAMS, "from", "with")]
    paths = filter(os.path.isfile, map(Path, dict.fromkeys(values)))
    return [archive_copy(path.absolute()) for path in paths if project_from_filename(path.name)]


def _with_expanded_variables(command: Sequence[str], environ: Mapping[str, str]) -> list[str]:
    """Return the arguments with each `$VAR` and `$(pwd)` replaced by its value."""
    values = {**environ, "PWD": str(Path.cwd())}
    return [Template(arg.replace("$(pwd)", "${PWD}")).safe_substitute(values) for arg in command]


def _expanded_words(command: Sequence[str], environ: Mapping[str, str]) -> list[str]:
    """Return the `possible_words` of a command, both as they are written and expanded."""
    expanded = _with_expanded_variables(command, environ)
    return list(dict.fromkeys((*possible_words(command), *possible_words(expanded))))


def _possible_paths(arguments: Iterable[str]) -> list[Path]:
    """Return the paths that the arguments might refer to.

    Each argument is resolved against the current folder, and against each argument that is a
    folder. So `sh -c "cd app && pip install -t libs lamp"` also gives `app/libs`.
    """
    paths = [Path(os.path.expanduser(arg)) for arg in arguments]  # noqa: PTH111
    bases = _existing_folders([Path(), *paths])[:MAX_BASE_FOLDERS]
    return [base / path for base in bases for path in paths]


def _target_folders(
    command: Sequence[str], environ: Mapping[str, str], pip_settings: PipSettings
) -> list[Path]:
    """Return the existing folders that a command may install or download into."""
    # Collect the texts that may be paths: from the command line, the variables, pip.conf, and the
    # table `pip` of uv's settings.
    texts = _expanded_words(command, environ)
    texts += [value for name, value in environ.items() if name.startswith(_PATH_VARIABLE_PREFIXES)]
    for section in pip_settings.values.values():
        texts += [section.get(option, "") for option in PIP_PATH_OPTIONS]
    for document in possible_settings(command, Path.cwd(), environ).files.values():
        texts += [value for value in table(document, "pip").values() if isinstance(value, str)]
    paths = _possible_paths(texts)
    # The command may install into the environment of any program that it names or finds on PATH.
    program_folders = [path.parent for path in paths if os.path.isfile(path)]  # noqa: PTH113
    program_folders += map(Path, os.get_exec_path(environ))

    folders = _existing_folders([Path(), *paths, *_default_folders(environ)])
    # Each of these folders may contain environments.
    folders += [
        config_file.parent
        for folder in folders
        for pattern in _ENVIRONMENT_PATTERNS
        for config_file in _glob(folder, pattern)
    ]
    folders += [Path(venv_in(folder)) for folder in folders]
    # A program's environment is the parent of its folder, or on Windows perhaps that folder.
    folders += program_folders
    folders += [folder.parent for folder in program_folders]
    folders += used_environments(command, environ)
    folders += named_environments(command, environ)
    # With `--root`, pip installs into the same paths below another folder.
    roots = (*possible_values(command, PIP_PROGRAMS, "root"), pip_settings.get("root"))
    for root in filter(None, roots):
        folders += [_below_root(root, folder) for folder in folders]
    return _existing_folders(folders)


def _below_root(root: str, folder: Path) -> Path:
    """Return where `--root` moves a folder: with the root /stage, /usr becomes /stage/usr."""
    return Path(root, *folder.absolute().parts[1:])


def _default_folders(environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the folders of `pip --user`, and of the environments of uv, poetry and pipenv."""
    home = Path(os.path.expanduser("~"))  # noqa: PTH111
    yield home / ".local"
    yield from _glob(home, "Library/Python/*")
    yield from _glob(home, "AppData/Roaming/Python/*")
    yield uv_tools(environ)
    # pipenv has the same folder on macOS as on Linux.
    yield Path(environ.get("XDG_DATA_HOME") or home / ".local/share", "virtualenvs")
    if os.name == "nt":
        yield home / ".virtualenvs"
    yield from environment_folders(environ, Path())


def _existing_folders(paths: Iterable[Path]) -> list[Path]:
    """Return the real paths of those `paths` that are folders, without duplicates."""
    # Unlike `Path.is_dir`, `os.path.isdir` accepts an argument that is too long for a path.
    folders = filter(os.path.isdir, dict.fromkeys(paths))
    return [Path(real_path) for real_path in dict.fromkeys(map(os.path.realpath, folders))]


def _glob(folder: Path, pattern: str) -> list[Path]:
    with contextlib.suppress(OSError):
        return list(folder.glob(pattern))
    return []
