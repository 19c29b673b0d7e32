"""Runs of `dpip install` through a node."""

from __future__ import annotations

import shutil
import venv
from pathlib import Path

from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip


class Installs:
    """Runs `dpip install` through a node, for an environment without pip, as from `uv venv`."""

    def __init__(self, folder: Path, index: FixtureIndex) -> None:
        self._venv = folder / "venv"
        self._variables = {"VIRTUAL_ENV": str(self._venv), "DPIP_PORT": "0"}
        self._variables |= dict.fromkeys(("PIP_INDEX_URL", "DPIP_INDEX_URL"), index.url)

    def again(self, *argv: str) -> str:
        """Return the output of an install into the environment as it is."""
        done = dpip("install", "-v", *argv, **self._variables)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    def without_pip(self, *argv: str) -> str:
        """Return the output of an install into a new environment, which dpip must do itself."""
        shutil.rmtree(self._venv, ignore_errors=True)
        venv.create(self._venv, symlinks=True)
        output = self.again(*argv)
        assert "used the fast path" in output, output
        return output
