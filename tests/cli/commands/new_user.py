"""A user with an empty home directory, for whom `dpip setup` can run."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.nodes import dpip
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import wheel

PROJECT = """\
[project]
name = "example"
version = "0"
requires-python = ">=3.11"
dependencies = ["demo"]
"""
PIP = "[global]\ntimeout = 9\nindex-url = {url}\n"


@pytest.fixture
def index(tmp_path: Path) -> Iterator[PublicIndex]:
    with PublicIndex(folder=tmp_path) as fixture:
        fixture.add("demo", wheel("demo", "1.0"))
        yield fixture


@pytest.fixture
def user(tmp_path: Path, index: PublicIndex, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The home directory of a user who works in an empty project; his node is stopped at the end.

    The system has no service manager.
    """
    bin_ = tmp_path / "bin"
    bin_.mkdir()
    (bin_ / "systemctl").write_text("#!/bin/sh\nexit 1\n")
    (bin_ / "systemctl").chmod(0o755)
    paths = [str(bin_), str(require("uv").parent), os.environ["PATH"]]
    for name, value in {
        **index.variables, "HOME": str(tmp_path / "user"), "PATH": os.pathsep.join(paths),
        "PIP_NO_CACHE_DIR": "1", "PIP_RETRIES": "0", "UV_NO_CACHE": "1", "UV_HTTP_RETRIES": "0",
    }.items():  # fmt: skip
        monkeypatch.setenv(name, value)
    for name in ("PIP_CONFIG_FILE", "XDG_CONFIG_HOME", "VIRTUAL_ENV", "SHELL", "ZDOTDIR"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "user" / "project").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "user" / "project")
    yield tmp_path / "user"
    dpip("node", "stop")


def run(*argv: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=300)


def in_new_shell(*argv: str) -> subprocess.CompletedProcess[str]:
    """Run a command with the variables that a login gives it."""
    return run("sh", "-c", '. ~/.profile; exec "$@"', "sh", *argv)


def pip(*argv: str) -> subprocess.CompletedProcess[str]:
    return run(sys.executable, "-m", "pip", *argv)
