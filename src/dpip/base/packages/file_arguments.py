"""Tells the files among a command's arguments from the names of packages.

`requirements.txt` and `report.py` are valid names of projects too. Looked up on an index, they find
whatever a stranger has published as `requirements-txt` or `report-py`.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import UsageError

_USUAL_FILE = re.compile(r"[\w./\\-]+\.(?:in|txt|toml|cfg)|setup\.py")
"""Not any `.py`: projects such as web.py are spelled that way."""


def names_file(argument: str) -> bool:
    """Return whether an argument means a text file or a pipe, and so neither a name nor a package.

    A usual name such as requirements.in counts even if it is missing, as in the wrong folder.
    """
    # Unlike those of `Path`, these functions raise nothing for a text that cannot be a path.
    if argument.lower().endswith(ARCHIVE_SUFFIXES) or os.path.isdir(argument):  # noqa: PTH112
        return False
    if _USUAL_FILE.fullmatch(argument):
        return True
    if not os.path.lexists(argument):
        return False
    return not _is_program(Path(argument))


def _is_program(path: Path) -> bool:
    """Return whether a file is a binary executable, like that from `dpip pack black -o black`."""
    try:
        if path.suffix or not path.is_file():
            return False
        with path.open("rb") as file:
            return b"\0\0" in file.read(4096)
    except OSError:
        return False


def refuse_file(requirement: str, advice: str = "name a package") -> None:
    """Raise UsageError if a requirement names a file. `advice` says how to give the command one."""
    name = re.sub(r"\[[^\[\]]*\]$", "", requirement.strip())
    if not names_file(name):
        return
    hints = [advice]
    if re.fullmatch(r"\w[\w.-]*", name):
        hints.append(f"if you do mean a package, write '{name}>=0'")
    raise UsageError(f"{name} is a file, not a package", hint="; ".join(hints))
