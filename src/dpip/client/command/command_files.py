"""Reads the files that a command of pip, uv or another tool names: requirements, scripts, locks.

Before dpip starts a tool, it has to know which indexes, URLs and hashes the tool will use, and many
of those are in files. `ToolCommand` is the command line together with these files. The command may
be any program, so every argument that looks like such a file is tried.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files.output import is_stream
from dpip.base.files.text import text_of
from dpip.client.command.lock_files import LockSummary, LockText, summary_of
from dpip.projects.files import ProjectFiles
from dpip.resolver.formats.toml_document import TomlDocument, script_metadata
from dpip.tools import TOOLS, CommandLine, command_line, format_of, package_tool
from dpip.tools.calls import possible_words
from dpip.tools.files import nearest
from dpip.tools.pdm import PDM, named_locks
from dpip.tools.pip import (
    PIP,
    PIP_FILE_OPTIONS,
    PIP_FILE_VARIABLES,
    files_read_by_pip,
    inputs_of_pip_tools,
)
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.resolver import UserRequirement

MAX_FILES = 64
_UV_FILE_OPTIONS = (
    "requirements", "with-requirements", "constraints", "build-constraints", "overrides", "script",
)  # fmt: skip
_UV_FILE_VARIABLES = ("UV_CONSTRAINT", "UV_BUILD_CONSTRAINT", "UV_OVERRIDE")
_FILE_SUFFIXES = (".txt", ".in", ".toml", ".lock", ".py")


class CommandFiles:
    """What the files of a command contain."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        """The contents of requirements files, and of all files that they include."""
        self.requirements: list[UserRequirement] = []
        """The requirements and constraints in those files."""
        self.locks: list[LockText] = []
        self.index_urls: list[str] = []
        """The values of `--index-url` and `--extra-index-url` in requirements files."""
        self.find_links: list[str] = []
        self.trusted_hosts: list[str] = []
        """The values of `--trusted-host`, but only in the files that pip certainly reads."""
        self.scripts: list[Path] = []
        """The paths of Python scripts, which may have inline metadata."""


class ToolCommand(CommandLine):
    """A command line with the files that it names.

    `lock_cache` is the folder for the summaries of its lock files; with None they are not stored.
    """

    def __init__(
        self,
        argv: Sequence[str],
        folder: Path,
        environ: Mapping[str, str],
        lock_cache: Path | None = None,
    ) -> None:
        super().__init__(argv, folder, environ, package_tool(argv))
        self._lock_cache = lock_cache

    @cached_property
    def files(self) -> CommandFiles:
        """The contents of the command's files, which are read at the first use."""
        return read_files(self.argv, self.folder, self.environ)

    def script_metadata(self) -> dict[Path, TomlDocument]:
        """Return the inline metadata (PEP 723) of the command's scripts, where it is valid."""
        documents = {}
        for path in self.files.scripts:
            with suppress(UsageError):
                documents[path] = script_metadata(text_of(path), path.name)
        return documents

    def summaries(self, locks: Iterable[LockText]) -> list[LockSummary]:
        """Return what some lock files contain. Missing ones, whose text is empty, are skipped."""
        return [summary_of(lock, self._lock_cache) for lock in locks if lock.text]

    def uv_lock(self) -> LockText:
        """Return the uv.lock of the project or workspace; the text is empty if there is none."""
        return LockText(UV.lock_name, self.project_text(UV.lock_name))

    def project_text(self, name: str) -> str:
        """Return the text of the nearest file called `name` in or above the project, or ""."""
        return text_of(path) if (path := nearest(name, self.project)) else ""


def read_files(command: Sequence[str], folder: Path, environ: Mapping[str, str]) -> CommandFiles:
    """Read the files of a command. The tool reports those that are invalid, so this does not."""
    contents = CommandFiles()
    parsed = command_line(command, folder, environ)
    # A relative path is tried in both the working directory and the project's folder. The two
    # dictionaries serve as sets that keep their order.
    folders = dict.fromkeys((folder, parsed.project))
    paths = dict.fromkeys(base / name for name in _possible_file_names(parsed) for base in folders)
    # Whatever is read from a pipe or from standard input would be missing for the tool.
    regular = [path for path in paths if os.path.isfile(path) and not is_stream(path)]  # noqa: PTH113
    # pdm can be told to use a lock file of another name, by which its format cannot be recognized.
    pdm_locks = {Path(name).name for name in named_locks(parsed)}
    of_pip = {folder / name for name in files_read_by_pip(parsed)}
    for path in regular[:MAX_FILES]:
        file_reader = ProjectFiles()
        with suppress(UsageError):
            if format_of(path.name):  # the name of a lock file, such as uv.lock
                contents.locks.append(LockText(path.name, file_reader.text(path)))
            elif path.suffix == ".lock" and path.name in pdm_locks:
                contents.locks.append(LockText(PDM.lock_name, file_reader.text(path)))
            elif path.suffix == ".py":
                contents.scripts.append(path)
            elif path.suffix != ".toml":
                # A requirements file can have any name, but a TOML file is certainly none.
                hosts = _add_requirements(contents, path, file_reader, folder, environ)
                contents.trusted_hosts += hosts if path in of_pip else []
    return contents


def _possible_file_names(command: CommandLine) -> Iterator[str]:
    """Yield the arguments that may be files."""
    yield from command.possible_values(PIP, *PIP_FILE_OPTIONS)
    yield from command.possible_values(UV, *_UV_FILE_OPTIONS)
    yield from (word for word in possible_words(command.argv) if word.endswith(_FILE_SUFFIXES))
    for tool in TOOLS:
        if tool.always_reads_lock and command.calls_of(tool):
            # These tools look for their project upwards.
            yield str(nearest(tool.lock_name, command.project) or tool.lock_name)
    for call in command.calls:
        yield from inputs_of_pip_tools(call)
    for variable in (*PIP_FILE_VARIABLES, *_UV_FILE_VARIABLES):
        yield from command.environ.get(variable, "").split()


def _add_requirements(
    contents: CommandFiles,
    path: Path,
    file_reader: ProjectFiles,
    folder: Path,
    environ: Mapping[str, str],
) -> list[str]:
    """Add what a requirements file contains, and return the hosts that it trusts."""
    # Imported on demand: it takes 50 ms, and most commands name no such file.
    from dpip.resolver.formats.requirements_txt import RequirementsReader

    reader = RequirementsReader(file_reader.includes(), str(folder), environ, keep_going=True)
    inputs = reader.read(str(path))
    contents.texts += file_reader.texts.values()
    contents.requirements += [*inputs.requirements, *inputs.constraints]
    contents.index_urls += [*filter(None, [inputs.index_url]), *inputs.extra_index_urls]
    contents.find_links += inputs.find_links
    return inputs.trusted_hosts
