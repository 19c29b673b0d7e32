"""Finds the Python environments that a command has used, and keeps a list of them.

When the user blocks a release later, dpip searches the environments on that list to say where the
release is installed. The list is a folder in the home, with one small file for each environment
that contains its path.

This module is imported before each install, so it must be quick to import.
"""

from __future__ import annotations

import contextlib
import os
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files.upwards import is_foreign
from dpip.base.system.venv_file import venv_in
from dpip.features.guard.copies.copies import declared_release
from dpip.home import Home
from dpip.simple.names import normalize, project_from_filename, version_in
from dpip.tools import TOOLS, command_line
from dpip.tools.calls import PIP_PROGRAMS, UV_PROGRAMS, possible_values
from dpip.tools.pip import pythons_in_variables
from dpip.tools.poetry import environment_folders
from dpip.tools.uv_folders import possible_folders

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

_SITES = (
    "",
    "site-packages/",
    "lib*/py*/*-packages/",
    "local/lib/py*/*-packages/",
    "Lib/site-packages/",
)
"""Patterns for the folders of an environment that may contain installed packages."""


def used_environments(command: Sequence[str], environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the folders that a command may have installed into. Many of them do not exist."""
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "UV_PROJECT_ENVIRONMENT", "PIP_TARGET"):
        if environ.get(name):
            yield Path(environ[name])
    # The program itself may be the Python of an environment.
    named = [*command[:1], *pythons_in_variables(command, environ)]
    for programs in (PIP_PROGRAMS, UV_PROGRAMS):
        named += possible_values(command, programs, "target", "prefix", "python")
    for path in map(Path, filter(None, named)):
        # For a program such as .venv/bin/python, the environment is two levels up.
        yield path.parent.parent if path.parent.name in {"bin", "Scripts"} else path
    with contextlib.suppress(OSError):
        # Each package tool that dpip knows is asked where it would install for this command.
        line = command_line(command, Path.cwd(), environ)
        for tool in TOOLS:
            yield from tool.environments(line)
        # uv starts in the current folder, or in that of `--directory` or `--project`. Its
        # environment is at the root of the project or workspace, which may be further up.
        for start in possible_folders(command, Path.cwd(), environ):
            for name in {".venv", environ.get("UV_PROJECT_ENVIRONMENT") or ".venv"}:
                places = (Path(venv_in(folder, name)) for folder in (start, *start.parents))
                yield from (path for path in places if not is_foreign(path, start))


def remember_environments(home: Path, folders: Iterable[Path]) -> set[Path]:
    """Record and return the folders that exist. Errors are ignored: the install matters more."""
    records, environments = Home(home).environments, set()
    # Most folders are guesses that do not exist. `exists` finds that out faster than `resolve`.
    for folder in filter(os.path.exists, folders):
        with contextlib.suppress(OSError, RuntimeError):
            path = folder.resolve(strict=True)
            environments.add(path)
            record = records / blake2b(bytes(path), digest_size=12).hexdigest()
            if not record.exists():
                records.mkdir(parents=True, exist_ok=True)
                record.write_bytes(bytes(path))
    return environments


def known_environments(home: Path) -> set[Path]:
    """Return the recorded environments, and those in poetry's own folder."""
    environments = set(poetry_environments(os.environ))
    for record in Home(home).environments.glob("*"):
        with contextlib.suppress(OSError):
            environments.add(Path(os.fsdecode(record.read_bytes())))
    return environments


def poetry_environments(environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the real paths of all environments that poetry keeps outside of their projects."""
    for folder in environment_folders(environ):
        with contextlib.suppress(OSError):
            yield from (file.parent.resolve() for file in folder.glob("*/pyvenv.cfg"))


def installations(folders: Iterable[Path], name: str) -> Iterator[tuple[str, str, float, Path]]:
    """Yield environment, version, time and metadata folder wherever a project is installed now."""
    for folder in folders:
        with contextlib.suppress(OSError):
            for project, version, info in installed(folder):
                # Installers demand only that the folder's name begins with that of the project.
                if project.startswith(name) or name.startswith(project):
                    declared_name, declared_version = declared_release(
                        project, version, info / "METADATA"
                    )
                    if declared_name == name:
                        yield str(folder), declared_version, info.stat().st_mtime, info


def installs_of(
    filenames: Iterable[str], folders: Iterable[Path], started_at: float
) -> dict[str, list[tuple[str, str, str]]]:
    """Return project, version and environment of what a command has installed, by file name.

    A release that an environment had before `started_at` is not the command's.
    """
    made: dict[tuple[str, str], list[tuple[str, str, str]]] = {}
    for folder in folders:
        with contextlib.suppress(OSError):
            for project, version, info in installed(folder):
                if info.stat().st_ctime >= started_at:
                    release = declared_release(project, version, info / "METADATA")
                    made.setdefault(release, []).append((*release, str(folder)))
    installs = {}
    for filename in filenames:
        project = project_from_filename(filename) or ""
        if found := made.get((project, version_in(filename, project))):
            installs[filename] = found
    return installs


def is_unreadable(folder: str) -> bool:
    """Return whether an environment may still exist, but cannot be searched."""
    try:
        for place in (Path(folder), *Path(folder).glob("lib*/py*/*-packages")):
            os.scandir(place).close()
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
    return False


def installed(folder: Path) -> Iterator[tuple[str, str, Path]]:
    """Yield name, version and metadata folder of the packages in an environment."""
    # The pattern finds both `.dist-info` and `.egg-info`.
    found = (info for site in _SITES for info in folder.glob(f"{site}*.*-info"))
    # `lib64` is often a link to `lib`.
    for info in {os.path.realpath(info): info for info in found}.values():
        yield *release_in_name(info), info


def release_in_name(info: Path) -> tuple[str, str]:
    """Return the project and the version that the name of a metadata folder says."""
    # The stem is NAME-VERSION or NAME-VERSION-pyX.Y. In a source tree, it is only NAME.
    project, _, rest = info.stem.partition("-")
    return normalize(project), rest.partition("-")[0]
