"""Helpers for the tests of `dpip pack`."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive

from dpip.__main__ import main

SCRIPTS = {"app-1.0.dist-info/entry_points.txt": b"[console_scripts]\napp = app.cli:main\n"}
_BACKEND = """
import os, zipfile
def build_wheel(directory, config_settings=None, metadata_directory=None):
    with zipfile.ZipFile(os.path.join(directory, NAME), "w") as wheel:
        wheel.writestr("lib/__init__.py", "__version__ = 'built'")
        wheel.writestr("lib-2.0.dist-info/METADATA", "Name: lib\\nVersion: 2.0\\n")
    return NAME
"""


def pack(tmp_path: Path, index: FixtureIndex, *argv: str, code: int = 0) -> Path:
    """Run `dpip pack`, check its exit code, and return the path of the archive."""
    out = tmp_path / "app.pyz"
    places = ["-o", str(out), "--index-url", index.url, "--cache-dir", str(tmp_path / "cache")]
    assert main(["pack", *argv, *places]) == code
    return out


def tagged(wheel: Archive, tag: str) -> Archive:
    """Return a wheel with another tag, and so with another hash."""
    filename = wheel.filename.replace("py3-none-any", tag)
    comment = len(tag).to_bytes(2, "little") + tag.encode()
    return replace(wheel, filename=filename, content=wheel.content[:-2] + comment)


def source_project(tmp_path: Path, tag: str) -> Path:
    """Create the directory of lib 2.0, which builds to a wheel with this tag."""
    project = tmp_path / "project"
    project.mkdir()
    (project / "backend.py").write_text(f"NAME = 'lib-2.0-{tag}.whl'{_BACKEND}")
    (project / "pyproject.toml").write_text(
        '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
        '[project]\nname = "lib"\nversion = "2.0"\n'
    )
    return project
