"""Input files as arguments, as pip-compile takes them, and what else its users may expect."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.packages.file_arguments import names_file
from dpip.projects.reader import is_project
from dpip.projects.uv import is_script
from dpip.tools.pip_tools import settings_in, usual_settings_files

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_SUFFIXES = frozenset({".in", ".txt", ".pip", ".toml", ".cfg", ".py", ".pyw"})


def is_input_file(argument: str) -> bool:
    """Return whether an argument is read as if it had `-r` before it.

    Any other file is refused later. It may only happen to have the name of a package, and each of
    its lines would be sent to an index.
    """
    if argument == "-":
        return True
    if not names_file(argument):
        return False
    path = Path(argument)
    has_usual_name = path.suffix.lower() in _SUFFIXES or "requirements" in argument.lower()
    return has_usual_name or path.name != argument or is_script(path)


def pip_tools_files(inputs: Sequence[str]) -> list[Path]:
    """Return the files in which pip-compile would look for its settings."""
    return usual_settings_files(Path(), inputs)


def about_pip_tools_settings(inputs: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each file with settings of pip-compile."""
    for path in pip_tools_files(inputs):
        if settings_in(path):
            yield (
                f"{path}: [tool.pip-tools] is ignored; give its settings as options, and add"
                " --no-config to end this warning"
            )


def usual_output(input_file: str) -> Path:
    """Return the file that pip-compile writes if it is given none."""
    path = Path(input_file)
    if is_project(path):
        return path.with_name("requirements.txt")
    return path.with_suffix(".txt")


def about_usual_output(input_file: str) -> Iterator[str]:
    """Yield a warning if a command without `-o` passes over the file that pip-compile updates."""
    path = usual_output(input_file)
    # An empty one is where the shell redirects the output.
    if path != Path(input_file) and os.access(path, os.F_OK) and path.stat().st_size:
        yield f"{path} is neither read nor written; add `-o {path}` to keep its pins, or `-o -`"
