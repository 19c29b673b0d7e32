"""dpip's wheel has the KOI-net library in it, whatever an index has under that name."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from tests.programs import ROOT
from tests.repository.test_dependencies import dependencies
from tests.simple.fixture_index import FixtureIndex, wheel

pytestmark = pytest.mark.process


def pip(*argv: str | Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "pip", *argv],
        env=os.environ | {"DPIP_PURE_PYTHON": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def test_a_wheel_from_a_clone_installs_without_the_clone(tmp_path: Path) -> None:
    clone, target = tmp_path / "clone", tmp_path / "target"
    built_files = shutil.ignore_patterns("__pycache__", "*.egg-info", "*.so")
    for folder in ("src", "koinode/src"):
        shutil.copytree(ROOT / folder, clone / folder, ignore=built_files)
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, clone)
    pip("wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", tmp_path, clone)
    shutil.rmtree(clone)

    with FixtureIndex() as index:
        index.add("koinode", wheel("koinode", "99.0"))
        for wanted in map(Requirement, dependencies()):
            for bound in wanted.specifier:
                index.add(wanted.name, wheel(wanted.name, bound.version))
        (built,) = tmp_path.glob("dpip-*.whl")
        pip("install", "--no-compile", "--index-url", index.url, "--target", target, built)
        assert not index.count("/simple/koinode")
    for name in ("__init__.py", "openapi.json"):
        assert (target / "koinode" / name).read_bytes() == (
            ROOT / "koinode/src/koinode" / name
        ).read_bytes()
