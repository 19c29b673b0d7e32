"""Versions of Python: their forms, and what the .python-version of a project asks for."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from dpip.base.errors import UsageError
from dpip.base.packages.python_versions import NamedPython
from dpip.projects.files import ProjectFiles, repository_of
from dpip.resolver.markers.environment import CURRENT_PATCH

VENV_MARKER = "pyvenv.cfg"
"""The file that marks a virtual environment."""
VERSION_PATTERN = r"(\d\.\d{1,2}(?:\.\d{1,2})?)\b"
VERSION_LINE_PATTERN = rf"(?m)^[ \t]*(?:c?python[-@]?)?{VERSION_PATTERN}"
"""Finds the version in a line of .python-version, or in the name of an installation's folder."""
_PLAIN_REQUEST = r"(?:c?python[-@]?)?3(?:\.\d+){0,2}|cpython-3\.\d+\.\d+(?:-\w+){3}"
"""Matches a request such as "3.12", "python3" or "cpython-3.12.4-linux-x86_64-gnu"."""
_PYENV_NAME = r"(?!c?python)(?:[A-Za-z][\w.-]*)?"
"""Matches the name of an environment of pyenv, and also the empty string."""
VERSION_FILE = ".python-version"


def minor_version(python: str) -> str:
    """Return "3.12" for "3.12.4"."""
    return ".".join(python.split(".")[:2])


def whole_version(python: str) -> str:
    """Return the version to resolve for: "3.9" means a current 3.9, and "3.9.1" exactly that.

    "3.9" becomes "3.9.99" (`CURRENT_PATCH`), and not 3.9.0: hardly any machine has that, and
    packages such as cryptography exclude it.
    """
    if NamedPython.parse(python).patch is None:
        return python + CURRENT_PATCH
    return python


def shown_path(path: Path) -> Path:
    """Return an absolute path as a relative one, if it is below the current folder."""
    if path.is_relative_to(Path.cwd()):
        return path.relative_to(Path.cwd())
    return path


def search_file(path: Path, pattern: str) -> str | None:
    """Return the first group of a pattern in a file; None if it has no match or is unreadable."""
    with suppress(UsageError):
        if match := re.search(pattern, ProjectFiles().text(path)):
            return match[1]
    return None


def in_version_file(folder: Path) -> str | None:
    """Return the version in the nearest .python-version of a repository that has a version."""
    for parent in _folders_up_to_repository(folder):
        if version := search_file(parent / VERSION_FILE, VERSION_LINE_PATTERN):
            return version
    return None


def _folders_up_to_repository(folder: Path) -> list[Path]:
    folder = folder.resolve()
    top = repository_of(folder, folder)
    return [place for place in (folder, *folder.parents) if place.is_relative_to(top)]


def other_implementation(folder: Path) -> str | None:
    """Return a name such as "pypy" if a project's .python-version begins with one."""
    match = re.match("pypy|graalpy|pyodide", _nearest_request(folder))
    return match[0] if match else None


def unsupported_request(folder: Path) -> str | None:
    """Return the quoted request in a project's .python-version if dpip cannot interpret it.

    dpip and uv agree on plain versions, and both pass over the names of pyenv's environments. For
    these, and without such a file, the result is None.
    """
    request = _nearest_request(folder)
    is_understood = re.fullmatch(_PLAIN_REQUEST, request) or re.fullmatch(_PYENV_NAME, request)
    return None if is_understood else ascii(request[:40])


def _nearest_request(folder: Path) -> str:
    """Return the first request in the nearest .python-version; "" asks for no certain Python."""
    lines = (line.strip() for line in _lines_of_nearest_version_file(folder))
    return next((line for line in lines if line and not line.startswith("#")), "")


def _lines_of_nearest_version_file(folder: Path) -> list[str]:
    """Return the first lines of the nearest readable .python-version; none without such a file."""
    for place in _folders_up_to_repository(folder):
        path = place / VERSION_FILE
        # The file may have come with a clone, and be a link to a secret or to a device.
        if not (ProjectFiles(confines_includes=True).may_read(path) and os.path.isfile(path)):  # noqa: PTH113
            continue
        with suppress(OSError), path.open("rb") as file:
            # Latin-1 keeps a byte order mark, which matters: it makes uv pass over the line.
            return file.read(4096).decode("latin-1").splitlines()
    return []
