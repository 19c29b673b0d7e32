"""Runs of `dpip prefetch`, and their inputs."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.wheels import Archive, _metadata, tar_bytes, wheel

BACKEND = """
import pathlib, shutil
def build_wheel(directory, config_settings=None, metadata_directory=None):
    wheel = next(pathlib.Path(__file__).parent.glob("*.whl"))
    return pathlib.Path(shutil.copy(wheel, directory)).name
"""
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"


def add_source(index: FixtureIndex) -> None:
    """Release a source distribution, and its backend, which has the wheel ready."""
    build = '[build-system]\nrequires = ["source-backend"]\nbuild-backend = "source_build"\n'
    members = {
        "source-1.0/PKG-INFO": _metadata("source", "1.0", [], None),
        "source-1.0/pyproject.toml": build.encode(),
    }
    index.add("source", Archive("source-1.0.tar.gz", tar_bytes(members)))
    made = wheel("source", "1.0")
    files = {
        "source_build/__init__.py": BACKEND.encode(),
        f"source_build/{made.filename}": made.content,
    }
    index.add("source-backend", wheel("source-backend", "1.0", files=files))


def prefetch(home: Path, *argv: str | Path, code: int = 0, **environ: str) -> dict[str, Any]:
    done = dpip("prefetch", "--json", *map(str, argv), DPIP_HOME=str(home), **environ)
    assert done.returncode == code, done.stdout + done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def was_downloaded(index: FixtureIndex, filename: str) -> bool:
    """Return whether a file was requested, and not only its metadata."""
    return any(seen.path == f"/packages/{filename}" for seen in index.requests)


def requirements(folder: Path, text: str) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "requirements.txt").write_text(text)
    return folder
