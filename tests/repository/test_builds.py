"""A wheel that is built in a clone has the files of its checkout, and no others."""

from __future__ import annotations

import shutil
import zipfile
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from tests.lib.fixture_index import FixtureIndex
from tests.lib.installation import build_wheel, pip
from tests.lib.programs import ROOT
from tests.lib.wheels import wheel
from tests.repository.declared import dependencies

pytestmark = pytest.mark.process


BUILT_FILES = shutil.ignore_patterns("__pycache__", "*.egg-info", "*.so")
PROJECT_FILES = ("setup.py", "pyproject.toml", "README.md", "LICENSE")


@pytest.fixture(autouse=True)
def without_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DPIP_PURE_PYTHON", "1")


@pytest.mark.full_except("dpip")
@pytest.mark.parametrize("name", ["dpip", "koinode"])
def test_a_wheel_has_no_module_of_an_earlier_commit(tmp_path: Path, name: str) -> None:
    project = ROOT if name == "dpip" else ROOT / name
    clone = tmp_path / "clone"
    package = clone / "src" / name
    for folder in (package / "state", clone / "koinode/src/koinode", clone / "build/site"):
        folder.mkdir(parents=True)
    for file in (*PROJECT_FILES, f"src/{name}/__init__.py"):
        shutil.copy(project / file, clone / file)
    (package / "state" / "__init__.py").touch()
    build_wheel(clone, tmp_path / "earlier")

    shutil.rmtree(package / "state")
    (package / "state.py").touch()
    with zipfile.ZipFile(build_wheel(clone, tmp_path / "later")) as built:
        assert [each for each in built.namelist() if "state" in each] == [f"{name}/state.py"]
    assert (clone / "build/site").is_dir()


def test_a_wheel_has_koinode_whatever_an_index_has_under_that_name(tmp_path: Path) -> None:
    clone, target = tmp_path / "clone", tmp_path / "target"
    for folder in ("src", "koinode/src"):
        shutil.copytree(ROOT / folder, clone / folder, ignore=BUILT_FILES)
    for name in PROJECT_FILES:
        shutil.copy(ROOT / name, clone)
    built = build_wheel(clone, tmp_path / "dist")
    shutil.rmtree(clone)

    with FixtureIndex() as index:
        index.add("koinode", wheel("koinode", "99.0"))
        for wanted in map(Requirement, dependencies()):
            for bound in wanted.specifier:
                name = canonicalize_name(wanted.name)
                index.add(name, wheel(name, bound.version))
        pip("install", "--no-compile", "--index-url", index.url, "--target", target, built)
        assert not index.count("/simple/koinode")
    for name in ("__init__.py", "openapi.json"):
        assert (target / "koinode" / name).read_bytes() == (
            ROOT / "koinode/src/koinode" / name
        ).read_bytes()
