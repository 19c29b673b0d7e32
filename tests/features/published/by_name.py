"""Publishing an index under an IPNS name, and installing from it with pip."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from tests.lib.nodes import dpip

NOWHERE = "http://127.0.0.1:9/simple/"


def pip(index_url: str, into: Path, *argv: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pip", "install", "--no-cache-dir", "--target", str(into)]
    return subprocess.run(
        [*command, "--index-url", index_url, *argv],
        capture_output=True, text=True, check=False, timeout=90,
    )  # fmt: skip


def publish(home: Path) -> str:
    done = dpip("index", "publish", "--json", DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    return str(json.loads(done.stdout)["name"])
