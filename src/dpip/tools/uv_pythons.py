"""The archives from which uv installs a Python, by their names. Pure.

https://docs.astral.sh/uv/concepts/python-versions/#cpython-distributions
"""

from __future__ import annotations

import re
from typing import NamedTuple

PYTHON_PROJECT = "python-build-standalone"
"""The project under which a snapshot lists these archives."""
_PREFIX = PYTHON_PROJECT.replace("-", "_")
_VERSION = r"3\.\d{1,2}\.\d{1,3}(?:(?:a|b|rc)\d{1,2})?"
_FILENAME = (
    rf"cpython-({_VERSION})\+(\d{{8}})-([a-z0-9_-]{{1,60}})-(install_only(?:_stripped)?)\.tar\.gz"
)


class PythonArchive(NamedTuple):
    """The parts of `cpython-3.13.1+20250115-x86_64-unknown-linux-gnu-install_only.tar.gz`."""

    version: str
    build: str
    triple: str
    flavor: str

    @classmethod
    def parse(cls, filename: str) -> PythonArchive | None:
        """Return the parts of a name without percent-encoding; None for any other file."""
        match = re.fullmatch(_FILENAME, filename)
        return cls(*match.groups()) if match else None

    @property
    def release_name(self) -> str:
        """Its name in a snapshot, where each file needs a project and a valid version."""
        local = re.sub("[-_]+", ".", f"{self.build}.{self.triple}.{self.flavor}")
        return f"{_PREFIX}-{self.version}+{local}.tar.gz"


def python_version_in(release_name: str) -> str:
    """Return the version of Python in a `PythonArchive.release_name`; "" for any other name."""
    match = re.fullmatch(rf"{_PREFIX}-({_VERSION})\+[a-z0-9.]+\.tar\.gz", release_name)
    return match[1] if match else ""
