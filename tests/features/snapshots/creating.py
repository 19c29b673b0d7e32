"""Snapshots that `dpip snapshot create` makes, and projects for them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.lib import programs
from tests.lib.nodes import dpip


def create(home: Path, *argv: str | Path, **environ: str) -> dict[str, Any]:
    done = dpip("snapshot", "create", "--json", *map(str, argv), DPIP_HOME=str(home), **environ)
    assert done.returncode == 0, done.stdout + done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def locked_project(folder: Path, text: str, variables: dict[str, str]) -> Path:
    folder.mkdir()
    (folder / "pyproject.toml").write_text(text)
    argv = [str(programs.require("uv")), "lock", "-q", "--no-cache", "--python", sys.executable]
    subprocess.run(argv, cwd=folder, env=os.environ | variables, check=True)
    return folder
