"""A user's machine for tests that run on every system: no shell, and no paths of one system."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.lib.programs import INSTALLED_PYTHON
from tests.lib.waiting import until

from dpip.base.system.places import PYTHON
from dpip.base.system.processes import request_stop
from dpip.home import Home
from dpip.ipc.process import read_record

PATIENCE = 240.0


class Laptop:
    """A home of dpip, and a folder to work in. Its paths have a space and letters beyond ASCII."""

    def __init__(self, root: Path, variables: Mapping[str, str]) -> None:
        user = root / "Łucja Ø"
        self.home, self.folder = user / "home", user / "work"
        self.folder.mkdir(parents=True)
        places = {"DPIP_CACHE_DIR": "cache", "UV_CACHE_DIR": "uv", "XDG_CONFIG_HOME": "config"}
        self.environ = {
            **{name: text for name, text in os.environ.items() if name != "VIRTUAL_ENV"},
            **{name: str(user / place) for name, place in places.items()},
            **{name: text for name, text in variables.items() if name in os.environ or text},
            "DPIP_HOME": str(self.home),
            "DPIP_PORT": "0",
            "PIP_NO_CACHE_DIR": "1",
            "UV_PYTHON_DOWNLOADS": "never",
        }

    def run(self, *command: object, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            list(map(str, command)), cwd=self.folder, env=self.environ, stdin=subprocess.DEVNULL,
            capture_output=True, encoding="utf-8", errors="replace", check=False, timeout=PATIENCE,
        )  # fmt: skip
        assert done.returncode == code, f"{command}\n{done.stdout}{done.stderr}{self.log()}"
        return done

    def dpip(self, *argv: object, code: int = 0) -> subprocess.CompletedProcess[str]:
        return self.run(INSTALLED_PYTHON, "-m", "dpip", *argv, code=code)

    def json(self, *argv: object) -> Any:
        return json.loads(self.dpip(*argv, "--json").stdout)

    def create_environment(self) -> Path:
        """Create `.venv`, without pip, and return its Python."""
        self.run(sys.executable, "-m", "venv", "--without-pip", ".venv")
        return self.folder.joinpath(".venv", *PYTHON)

    def log(self) -> str:
        path = Home(self.home).log
        return path.read_text("utf-8") if path.exists() else ""

    def switch_off(self) -> None:
        if node := read_record(self.home):
            request_stop(node.pid)
            until(lambda: read_record(self.home) is None)
