"""Finding programs on PATH.

Windows also looks in the current directory, where a cloned repository may have its own `git.exe`,
and beside the running Python, but only for names that end in `.exe`. This module looks as a shell
does.
"""

from __future__ import annotations

import os
import shutil
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


def find_program(name: str | os.PathLike[str], path: str | None = None) -> str | None:
    """Return the file of a program, or None. `path` replaces PATH."""
    name = os.fspath(name)
    if sys.platform == "win32":
        folders = os.environ.get("PATH", "") if path is None else path
        places = [""] if os.path.dirname(name) else filter(None, folders.split(os.pathsep))
        suffixes = (os.environ.get("PATHEXT") or ".COM;.EXE;.BAT;.CMD").lower().split(os.pathsep)
        if os.path.splitext(name)[1].lower() in suffixes:
            suffixes = [""]
        files = (os.path.join(place.strip('"'), name + end) for place in places for end in suffixes)
        return next(filter(os.path.isfile, files), None)
    else:
        return shutil.which(name, path=path)


def absolute_search_path(environ: Mapping[str, str]) -> str:
    """Return PATH without its relative folders, which may lead into a cloned repository."""
    return os.pathsep.join(filter(os.path.isabs, os.get_exec_path(environ)))


def as_in_shell(command: Sequence[str], environ: Mapping[str, str] | None = None) -> list[str]:
    """Return a command for `Popen` that starts the same program as a shell with these variables.

    Raises FileNotFoundError, or leaves that to `Popen`.
    """
    if sys.platform == "win32":
        if program := find_program(command[0], (environ or os.environ).get("PATH")):
            return [program, *command[1:]]
        raise FileNotFoundError(2, os.strerror(2), command[0])
    else:
        return list(command)
