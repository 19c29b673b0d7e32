"""The commands of an ordinary day, their projects, and how their results are compared."""

from __future__ import annotations

import json
import re
import sysconfig
import tomllib
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path

PROJECTS = {
    "small": "httpie",
    "large": "fastapi[standard] sqlalchemy boto3 pytest",
    "pandas": "fastapi[standard] sqlalchemy boto3 pytest pandas",
    # dpip was never profiled with this one. Keep it so.
    "untuned": "wagtail celery sentry-sdk gunicorn",
}
_PIP = ".venv/bin/python -m pip"
_COMPILED_BY_USE = frozenset({"_distutils_hack", "pip"})
"""A .pth file imports the one at each start of Python, and dpip asks the other for its settings."""
_REQUIREMENTS = "-r requirements.in"


class Command(NamedTuple):
    line: str
    lock: str | None = None
    """The command that writes the lock file which this one needs."""
    is_repeated: bool = False
    """Whether it has run in the same folder before, and so has nothing to do."""
    plain: str | None = None
    """For a command of dpip, the one that it is compared with."""

    @property
    def needs_dpip_run(self) -> bool:
        """Whether its tool ignores what `dpip setup` writes."""
        return self.line.startswith(("poetry", "pdm"))


COMMANDS = {
    "uv lock": Command("uv lock"),
    "uv lock --upgrade": Command("uv lock --upgrade", lock="uv lock"),
    "uv add": Command("uv add --no-sync humanize", lock="uv lock"),
    "uv sync": Command("uv sync --locked", lock="uv lock"),
    "uv sync again": Command("uv sync --locked", lock="uv lock", is_repeated=True),
    "uv pip compile": Command("uv pip compile requirements.in -o pins.txt"),
    "uv pip install --compile-bytecode": Command(
        f"uv pip install --compile-bytecode {_REQUIREMENTS}"
    ),
    "pip install": Command(f"{_PIP} install {_REQUIREMENTS}"),
    "pip download": Command(f"{_PIP} download -d downloads {_REQUIREMENTS}"),
    "poetry lock": Command("poetry lock"),
    "poetry install": Command("poetry install --no-root", lock="poetry lock"),
    "pdm lock": Command("pdm lock"),
    "dpip install --no-compile": Command(
        f"dpip install --no-compile {_REQUIREMENTS}", plain=f"uv pip install {_REQUIREMENTS}"
    ),
    "dpip install again": Command(
        f"dpip install --no-compile {_REQUIREMENTS}",
        is_repeated=True,
        plain=f"{_PIP} install --no-compile {_REQUIREMENTS}",
    ),
}


def write_project(folder: Path, project: str, index_url: str | None) -> None:
    """Write a project for all tools. poetry takes another index than PyPI only from this file."""
    requirements = PROJECTS[project].split()
    text = (
        f'[project]\nname = "day"\nversion = "1"\ndependencies = {json.dumps(requirements)}\n'
        f'requires-python = "=={sysconfig.get_python_version()}.*"\n'
    )
    if index_url:
        text += f'[[tool.poetry.source]]\nname = "server"\nurl = "{index_url}"\n'
    (folder / "pyproject.toml").write_text(text)
    (folder / "requirements.in").write_text("\n".join(requirements))


def result_in(folder: Path) -> frozenset[str]:
    """Return the pins that a command has written, and what it has installed or downloaded."""
    found: set[str] = set()
    for lock in folder.glob("*.lock"):
        packages = tomllib.loads(lock.read_text())["package"]
        found.update(f"{package['name']}=={package['version']}" for package in packages)
    for pins in folder.glob("pins.txt"):
        found.update(re.findall(r"(?m)^\S+==\S+", pins.read_text()))
    found.update(path.name for path in folder.glob("downloads/*"))
    (site,) = folder.glob(".venv/lib/*/site-packages")
    found.update(path.name for path in site.glob("*.dist-info"))
    compiled = (path.relative_to(site) for path in site.glob("*/**/__pycache__/*.pyc"))
    found.update(str(path) for path in compiled if path.parts[0] not in _COMPILED_BY_USE)
    return frozenset(found)
