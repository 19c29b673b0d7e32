"""Each kind of process finds the driver, and a single server imports no code for PostgreSQL."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from dpip.node.maintenance.schedule import arguments
from dpip.settings import Settings

pytestmark = pytest.mark.process

SINGLE_SERVER = """
import asyncio, sys
from dpip import compose, settings

node = compose.build(settings.load({"home": sys.argv[1], "offline": True}))
asyncio.run(node.aclose())
print(*sys.modules)
"""
OPEN_AFTER_API = """
import pathlib, sys
import dpip.api
from dpip.store.state.state import State

State(pathlib.Path(sys.argv[1]))
"""


def python(*args: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *map(str, args)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_a_single_server_imports_no_code_for_postgres(tmp_path: Path) -> None:
    modules = python("-c", SINGLE_SERVER, tmp_path).stdout.split()
    assert "dpip.features.servers.service" in modules
    assert not [name for name in modules if "postgres" in name or "psycopg" in name]


@pytest.mark.parametrize("program", ["command", "node", "api", "maintenance"])
def test_each_entry_point_registers_the_driver(tmp_path: Path, program: str) -> None:
    (tmp_path / "config.toml").write_text('database_url = "postgresql://127.0.0.1:1/team"\n')
    of_worker = arguments(Settings(home=tmp_path), 0)
    args: dict[str, list[object]] = {
        "command": ["-m", "dpip", "rules", "list", "--home", tmp_path],
        "node": ["-c", SINGLE_SERVER, tmp_path],
        "api": ["-c", OPEN_AFTER_API, tmp_path],
        "maintenance": ["-m", "dpip.node.maintenance.worker", os.getpid(), *of_worker],
    }
    done = python(*args[program])
    # Only the driver knows that, and it says so before it connects.
    assert "database_url needs a bucket" in done.stdout + done.stderr
