"""pip-tools. Its two programs ask through pip, and so have pip's User-Agent.

https://pip-tools.readthedocs.io/en/stable/
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.tools.calls import possible_words
from dpip.tools.files import PROJECT_FILE, Table, read_toml, table
from dpip.tools.model import CommandLine, Tool

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


def usual_settings_files(folder: Path, inputs: Iterable[str]) -> list[Path]:
    """Return the files in which pip-tools looks for settings: in `folder`, and beside inputs."""
    paths = (folder / each for each in inputs if "://" not in each)
    # An input may be a link, and it is the folder of its target that counts.
    real_paths = [Path(os.path.realpath(path)) for path in filter(os.path.isfile, paths)]
    folders = dict.fromkeys([folder.resolve(), *(path.parent for path in real_paths)])
    return [each / name for each in folders for name in (".pip-tools.toml", PROJECT_FILE)]


def settings_in(path: Path) -> Table:
    """Return the settings of pip-tools in a file."""
    return table(read_toml(path), "tool", "pip-tools")


class _PipTools(Tool):
    def settings_files(self, command: CommandLine) -> Iterator[Path]:
        # Any argument may be an input file.
        yield from usual_settings_files(command.folder, sorted(possible_words(command.argv)))
        # Not the `--config` of another program, which need not be TOML.
        for call in command.calls_of(self):
            yield from (command.folder / path for path in call.values("config"))

    def pip_arguments(self, command: CommandLine) -> Iterator[tuple[Path, str]]:
        named = (command.folder / path for path in command.possible_values(self, "config"))
        for path in (*self.settings_files(command), *named):
            settings = settings_in(path)
            # `python -m piptools` is either program, so the sections of both count.
            for section in (settings, table(settings, "compile"), table(settings, "sync")):
                for key, value in section.items():
                    # It accepts several spellings, such as `--pip-args` and `PIP_ARGS_STR`.
                    if "pip_args" in key.lower().replace("-", "_") and isinstance(value, str):
                        yield path, value


class _PipCompile(_PipTools):
    name = "pip-compile"
    programs = ("pip-compile", "piptools")
    copies_pip_settings = True


class _PipSync(_PipTools):
    name = "pip-sync"
    programs = ("pip-sync",)


PIP_COMPILE, PIP_SYNC = _PipCompile(), _PipSync()
