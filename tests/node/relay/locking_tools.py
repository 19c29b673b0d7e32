"""The tools that write lock files, and a project under git for them."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lib.machine import Machine
from tests.lib.nodes import dpip
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import sdist, wheel

PYPROJECT = """
[project]
name = "example"
version = "0"
requires-python = "==3.*"
dependencies = ["demo"]
[tool.poetry]
package-mode = false
[tool.pdm]
distribution = false
"""


@dataclass(frozen=True)
class Tool:
    """How a tool locks, installs from the lock, and again without its cache."""

    lock: tuple[str, ...]
    installs: tuple[tuple[str, ...], ...]
    file: str


TOOLS = {
    "uv": Tool(("lock",), (("sync", "--locked"), ("sync", "--frozen")), "uv.lock"),
    "poetry": Tool(("lock", "-n"), (("install", "-n"),), "poetry.lock"),
    "pdm": Tool(("lock",), (("sync",),), "pdm.lock"),
    "pipenv": Tool(("lock",), (("sync",),), "Pipfile.lock"),
    "pip": Tool(("lock", "demo"), (("download", "-d", "out", "-r", "pylock.toml"),), "pylock.toml"),
}


@dataclass
class GitProject:
    """A project under git, and the public index."""

    machine: Machine
    index: PublicIndex

    @property
    def folder(self) -> Path:
        return self.machine.project

    def run(self, *argv: str, cache: str = "cache", **more: str) -> str:
        """Run a command in the project, with a cache of its own; return what it prints."""
        caches = [f"{name}_CACHE_DIR" for name in ("UV", "POETRY", "PDM", "PIP", "PIPENV")]
        variables = dict.fromkeys(caches, str(self.machine.home / cache)) | more
        if any(Path(arg).name == "pdm" for arg in argv):
            self.machine.create_environment()
        done = self.machine.call(*argv, code=0, **variables)
        return done.stdout + done.stderr

    def changes(self) -> str:
        """Return what git says has changed since the last call."""
        told = self.run("git", "status", "--porcelain")
        self.run("git", "add", "--all")
        self.run("git", "-c", "user.name=me", "-c", "user.email=me@a.invalid",
                 "commit", "--quiet", "--allow-empty", "--message", "change")  # fmt: skip
        return told


@pytest.fixture
def place(tmp_path: Path) -> Iterator[GitProject]:
    folder = tmp_path / "project"
    variables = {
        "POETRY_VIRTUALENVS_IN_PROJECT": "1",
        "PIPENV_VENV_IN_PROJECT": "1",
        "PIPENV_IGNORE_VIRTUALENVS": "1",
        "PDM_CHECK_UPDATE": "0",
        # pdm installs into the environment of this Python.
        "PDM_PYTHON": str(folder / ".venv" / "bin" / "python"),
        "UV_PYTHON": sys.executable,
    }
    with PublicIndex(folder=tmp_path) as index:
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1", requires=["needed>=2"]))
        index.add("needed", wheel("needed", "1.0"), wheel("needed", "2.0"), sdist("needed", "2.0"))
        found = GitProject(Machine.create(tmp_path, **index.variables, **variables), index)
        (folder / "pyproject.toml").write_text(PYPROJECT)
        (folder / ".gitignore").write_text(".venv\nout\n.pdm-python\n")
        found.run("git", "init", "--quiet")
        yield found
    dpip("node", "stop")
