"""The scripts that `dpip install` writes by itself. On Windows they are launchers."""

from __future__ import annotations

import os
import subprocess
import venv
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.laptop]
FILES = {
    "lamp/cli.py": b"def main():\n    print('light')\n",
    "lamp-1.0.dist-info/entry_points.txt": b"[console_scripts]\nlamp = lamp.cli:main\n",
}


def test_an_installed_script_runs(tmp_path: Path) -> None:
    folder = tmp_path / "an environment"
    venv.create(folder, symlinks=os.name != "nt")
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0", files=FILES))
        done = dpip(
            "install", "-v", "lamp", "-i", index.url, VIRTUAL_ENV=str(folder), DPIP_PORT="0"
        )
    assert "used the fast path" in done.stderr, done.stderr
    script = folder / ("Scripts/lamp.exe" if os.name == "nt" else "bin/lamp")
    assert subprocess.check_output([script], text=True) == "light\n"
