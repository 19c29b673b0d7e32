"""The KOI-net library comes from its folder in a clone, whatever an index has under its name."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from tests.programs import ROOT
from tests.repository.test_dependencies import KOINODE, dependencies
from tests.simple.fixture_index import FixtureIndex, wheel

pytestmark = pytest.mark.process


def test_koinode_is_not_installed_from_an_index(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("koinode", wheel("koinode", "99.0"))
        for text in {*dependencies(), *KOINODE["dependencies"]}:
            wanted = Requirement(text)
            version = next(iter(wanted.specifier)).version
            index.add(wanted.name, wheel(wanted.name, version))
        report = tmp_path / "report.json"
        command = [sys.executable, "-m", "pip", "install", "--dry-run", "--ignore-installed"]
        command += ["--no-build-isolation", "--index-url", index.url, "--report", str(report)]
        done = subprocess.run([*command, str(ROOT)], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        assert not index.count("/simple/koinode")
    installed = {
        item["metadata"]["name"]: item["download_info"]["url"]
        for item in json.loads(report.read_text())["install"]
    }
    assert installed["koinode"] == (ROOT / "koinode").as_uri()


def test_a_release_names_the_version(tmp_path: Path) -> None:
    """What is built from a source archive, as releases are, has no path of this machine."""
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
        (tmp_path / name).write_bytes((ROOT / name).read_bytes())
    (tmp_path / "src" / "dpip").mkdir(parents=True)
    code = "from setuptools import build_meta as b; print(b.prepare_metadata_for_build_wheel('.'))"
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    metadata = next(tmp_path.glob("*.dist-info/METADATA")).read_text()
    assert f"Requires-Dist: koinode=={KOINODE['version']}" in metadata
