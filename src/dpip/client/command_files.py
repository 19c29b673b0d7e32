"""A command of pip, uv or another tool, and the files it names: requirements, scripts, locks."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.client.lock_files import LockSummary, LockText, summary_of
from dpip.client.processes import package_tool
from dpip.resolver.project_files import (
    ProjectFiles,
    TomlDocument,
    format_of,
    script_metadata,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.resolver import UserRequirement

MAX_FILES = 64
_LONG_OPTION = r"--(?:(?:with-)?requirem[\w-]*|(?:build-)?constr\w*|overrides?|script)"
_SHORT_OPTION = r"-[UIqv]*[rcb]"
_OPTION = re.compile(f"{_LONG_OPTION}|{_SHORT_OPTION}")
_OPTION_WITH_VALUE = re.compile(f"(?:{_LONG_OPTION}=|{_SHORT_OPTION}=?)(.+)")
_PROJECT = re.compile(r"\0--(?:project|directory)[=\0]([^\0]{1,255})")
_VARIABLES = (
    *("PIP_REQUIREMENT", "PIP_CONSTRAINT", "PIP_BUILD_CONSTRAINT"),
    *("UV_CONSTRAINT", "UV_BUILD_CONSTRAINT", "UV_OVERRIDE"),
)
LOCK_OF_TOOL = {"poetry": "poetry.lock", "pdm": "pdm.lock", "pipenv": "Pipfile.lock"}


class CommandFiles:
    """What the files of a command contain."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        """The contents of requirements files, and of all files that they include."""
        self.requirements: list[UserRequirement] = []
        """The requirements and constraints in those files."""
        self.locks: list[LockText] = []
        self.index_urls: list[str] = []
        """The indexes in requirements files, which are asked for all names."""
        self.find_links: list[str] = []
        self.trusted_hosts: list[str] = []
        self.scripts: list[Path] = []


class ToolCommand:
    """A command line, with the folder and the variables with which it is about to run.

    `lock_cache` is the folder for the summaries of its lock files; with None they are not stored.
    """

    def __init__(
        self,
        argv: Sequence[str],
        folder: Path,
        environ: Mapping[str, str],
        lock_cache: Path | None = None,
    ) -> None:
        self.argv = argv
        self.folder = folder
        self.environ = environ
        self._lock_cache = lock_cache
        self.program = Path(argv[0]).stem if argv else ""
        self.tool = package_tool(argv)
        self.project = _project_folder(argv, folder)

    @cached_property
    def files(self) -> CommandFiles:
        """Its files, as they were when this was first used."""
        return read_files(self.argv, self.folder, self.environ)

    def values(self, *options: str) -> list[str]:
        """Return the values of options, see `option_values`."""
        return [*option_values(self.argv, *options)]

    def scripts(self) -> dict[Path, TomlDocument]:
        """Return the inline metadata of its scripts, as far as that is valid."""
        documents = {}
        for path in self.files.scripts:
            with suppress(UsageError):
                documents[path] = script_metadata(read_text(path), path.name)
        return documents

    def summaries(self, locks: Iterable[LockText]) -> list[LockSummary]:
        """Return what some lock files contain. Missing ones, whose text is empty, are skipped."""
        return [summary_of(lock, self._lock_cache) for lock in locks if lock.text]

    def uv_lock(self) -> LockText:
        """Return the uv.lock of its project or workspace; the text is empty if there is none."""
        return LockText("uv.lock", self.project_text("uv.lock"))

    def project_text(self, name: str) -> str:
        """Return the text of the nearest file of a name in or above its project, or ""."""
        paths = (parent / name for parent in (self.project, *self.project.parents))
        return next(map(read_text, filter(os.path.isfile, paths)), "")


def valid_hashes(requirement: UserRequirement) -> list[str]:
    """Return the SHA-256 hashes of a requirement that are well-formed, and so fit for a header."""
    return [each for each in requirement.sha256_hashes if re.fullmatch("[0-9a-f]{64}", each)]


def read_text(path: Path) -> str:
    """Return the text of a regular file; empty if it cannot be read, which its tool reports."""
    with suppress(UsageError):
        return ProjectFiles().text(path) if os.path.lexists(path) else ""
    return ""


def option_values(command: Sequence[str], *options: str) -> Iterator[str]:
    """Yield the values of options in a command. An argument may be a command too, for `sh -c`."""
    for argv in (command, " ".join(command).split()):
        for arg, following in pairwise((*argv, "")):
            name, equals, value = arg.partition("=")
            if name in options and (value := value if equals else following):
                yield value


def _project_folder(command: Sequence[str], folder: Path) -> Path:
    """Return the folder where a command looks for its project."""
    named = _PROJECT.search("\0".join(command))
    return Path(os.path.normpath(folder / named[1])) if named else folder


def project_folders(command: Sequence[str], folder: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return `folder`, and all to which options or variables may send a command's uv."""
    folders = [folder]
    for option, *variables in (
        ("--directory", "UV_WORKING_DIR", "UV_WORKING_DIRECTORY"),
        ("--project", "UV_PROJECT"),
    ):
        names = (*option_values(command, option, *variables), *map(environ.get, variables))
        folders += [
            Path(os.path.normpath(base / name)) for base in folders for name in names if name
        ]
    return list(dict.fromkeys(folders))


def read_files(command: Sequence[str], folder: Path, environ: Mapping[str, str]) -> CommandFiles:
    """Read the files of a command. The tool reports those that are invalid, so this does not."""
    contents = CommandFiles()
    folders = dict.fromkeys((folder, _project_folder(command, folder)))
    paths = dict.fromkeys(each / name for name in _names(command, environ) for each in folders)
    # Whatever is read from a pipe or from standard input would be missing for the tool.
    regular = [path for path in paths if os.path.isfile(path) and not _is_device(path)]  # noqa: PTH113
    pdm_locks = {Path(name).name for name in option_values(command, "-L", "--lockfile")}
    for path in regular[:MAX_FILES]:
        files = ProjectFiles()
        with suppress(UsageError):
            if format_of(path.name):
                contents.locks.append(LockText(path.name, files.text(path)))
            elif path.suffix == ".lock" and path.name in pdm_locks:
                contents.locks.append(LockText("pdm.lock", files.text(path)))
            elif path.suffix == ".py":
                contents.scripts.append(path)
            elif path.suffix != ".toml":
                _add_requirements(contents, path, files, folder, environ)
    return contents


def _is_device(path: Path) -> bool:
    return path.parts[:2] in {("/", "dev"), ("/", "proc")}


def _names(command: Sequence[str], environ: Mapping[str, str]) -> Iterator[str]:
    """Yield the arguments that may be files. An argument may be a command too, for `sh -c`."""
    for argv in (command, " ".join(command).split()):
        for before, arg in pairwise(("", *argv)):
            if attached := _OPTION_WITH_VALUE.fullmatch(arg):
                yield attached[1]
            elif _OPTION.fullmatch(before) or arg.endswith(
                (".txt", ".in", ".toml", ".lock", ".py")
            ):
                yield arg
    yield from (
        LOCK_OF_TOOL[tool] for arg in command[:3] if (tool := Path(arg).stem) in LOCK_OF_TOOL
    )
    yield from (name for variable in _VARIABLES for name in environ.get(variable, "").split())


def _add_requirements(
    contents: CommandFiles,
    path: Path,
    files: ProjectFiles,
    folder: Path,
    environ: Mapping[str, str],
) -> None:
    # Imported on demand: it takes 50 ms, and most commands name no such file.
    from dpip.resolver.formats.requirements_txt import RequirementsReader

    reader = RequirementsReader(files.includes(), str(folder), environ, keep_going=True)
    inputs = reader.read(str(path))
    contents.texts += files.texts.values()
    contents.requirements += [*inputs.requirements, *inputs.constraints]
    contents.index_urls += [*filter(None, [inputs.index_url]), *inputs.extra_index_urls]
    contents.find_links += inputs.find_links
    contents.trusted_hosts += inputs.trusted_hosts
