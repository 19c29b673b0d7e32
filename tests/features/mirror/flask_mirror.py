"""A mirror of flask with its dependencies."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from tests.lib.nodes import dpip

RULES = ["--allow", "flask", "--with-dependencies", "--latest", "2", "--platform", "linux"]
PYTHONS = [f"{sys.version_info.major}.{sys.version_info.minor + more}" for more in (0, 1)]


def mirrored(home: Path, *argv: str) -> None:
    """Make a mirror of flask with its dependencies, sync it, and verify it."""
    pythons = [arg for python in PYTHONS for arg in ("--python", python)]
    made = dpip("mirror", "init", "--home", str(home), *RULES, *pythons, *argv)
    assert made.returncode == 0, made.stderr
    done = dpip("mirror", "sync", "--home", str(home), "--json")
    assert done.returncode == 0, done.stdout + done.stderr
    covered = json.loads(done.stdout)
    assert covered["complete"]
    assert covered["missing"] == 0
    verified = dpip("store", "verify", "--home", str(home))
    assert verified.returncode == 0, verified.stdout + verified.stderr
