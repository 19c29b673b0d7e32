"""Requests to a node that has a fault."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from tests.lib.nodes import AnyNode
from tests.lib.wheels import Archive


def ask(url: str) -> tuple[int, Any]:
    """Return the status and the body, as JSON where it is that."""
    try:
        with urllib.request.urlopen(url, timeout=20) as response:
            status, body = response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            status, body = error.code, error.read()
    with contextlib.suppress(ValueError):
        return status, json.loads(body)
    return status, body


def answer(running: AnyNode, archive: Archive) -> tuple[int, bytes]:
    url = f"{running.url}/files/{archive.sha256}/{archive.filename}"
    try:
        with urllib.request.urlopen(url, timeout=20) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def parts(running: AnyNode) -> list[str]:
    """Return the parts that readiness names."""
    return [problem["part"] for problem in ask(f"{running.url}/readyz")[1].get("problems", ())]


def pip_succeeds(index_url: str, name: str, folder: Path) -> bool:
    """Download a project with pip, as it is set up out of the box."""
    argv = ("download", "--no-cache-dir", "--no-deps", "-d", str(folder), "-i", index_url, name)
    done = subprocess.run(
        [sys.executable, "-m", "pip", *argv], capture_output=True, check=False, timeout=100
    )
    return done.returncode == 0
