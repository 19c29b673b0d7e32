"""The folders to which options and variables send uv: `--directory`, `--project` and their like."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.tools.calls import UV_PROGRAMS, possible_values, possible_variables
from dpip.tools.files import PROJECT_FILE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.tools.calls import Call

_DIRECTORY = ("directory", "UV_WORKING_DIR", "UV_WORKING_DIRECTORY")
_PROJECT = ("project", "UV_PROJECT")
FOLDER_VARIABLES = (*_DIRECTORY[1:], *_PROJECT[1:])


def chosen_value(call: Call, environ: Mapping[str, str], option: str, *variables: str) -> str:
    """Return the value of an option of uv, or else of the first of its variables that is set."""
    values = map(call.environ(environ).get, variables)
    return call.value(option) or next(filter(None, values), "")


def working_folder(call: Call, folder: Path, environ: Mapping[str, str]) -> Path:
    """Return the folder against which uv resolves relative paths, if it is started in `folder`."""
    return folder / chosen_value(call, environ, *_DIRECTORY)


def project_of(call: Call, folder: Path, environ: Mapping[str, str]) -> Path:
    """Return the folder in which uv begins to look for its project."""
    working = working_folder(call, folder.absolute(), environ)
    if named := chosen_value(call, environ, *_PROJECT):
        project = working / named
        project = project.parent if project.name == PROJECT_FILE else project
    elif call.subcommand == "run" and "".join(call.started[:1]).endswith((".py", ".pyw")):
        project = (working / call.started[0]).parent
    else:
        project = working
    return Path(os.path.normpath(project))


def possible_folders(argv: Sequence[str], folder: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return `folder`, and all to which options or variables may send a command's uv."""
    bases = [folder]
    for option, *variables in (_DIRECTORY, _PROJECT):
        names = [*possible_values(argv, UV_PROGRAMS, option), *possible_variables(argv, *variables)]
        names += filter(None, map(environ.get, variables))
        bases += [Path(os.path.normpath(base / name)) for base in bases for name in names]
    return list(dict.fromkeys(bases))
