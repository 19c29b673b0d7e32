"""The docs, the workflows and the Makefile name the versions that CI tests: `.ci/versions`."""

from __future__ import annotations

import os
import re
import sys
import tomllib
from pathlib import Path
from subprocess import run

import pytest
from tests.lib.interpreters import SUPPORTED, VERSIONS
from tests.lib.programs import ROOT, require
from tests.lib.systems import not_on_windows

from dpip.features.snapshots.creating import OLDEST_PYTHON
from dpip.home import OLDEST_SQLITE
from koinode import store

OLDEST, NEWEST = SUPPORTED[0], SUPPORTED[-1]
(SQLITE,) = VERSIONS["SQLITE"]


def text_of(path: str | Path) -> str:
    """Return the text of a file in one line, because a sentence may break anywhere."""
    return " ".join((ROOT / path).read_text("utf-8").split())


def test_no_version_of_python_is_left_out() -> None:
    first, last = (int(version.split(".")[1]) for version in (OLDEST, NEWEST))
    assert [f"3.{minor}" for minor in range(first, last + 1)] == SUPPORTED


@pytest.mark.parametrize("project", ["pyproject.toml", "koinode/pyproject.toml"])
def test_the_oldest_python_is_the_required_one(project: str) -> None:
    declared = tomllib.loads((ROOT / project).read_text("utf-8"))["project"]
    assert declared["requires-python"] == f">={OLDEST}"


def test_snapshots_know_the_oldest_python() -> None:
    assert str(OLDEST_PYTHON) == OLDEST


def test_the_oldest_sqlite_is_the_required_one() -> None:
    assert tuple(map(int, SQLITE.split("."))) == OLDEST_SQLITE == store.OLDEST_SQLITE


def test_make_looks_for_each_python() -> None:
    candidates = re.findall(r"for python in python3 ([^;]+);", text_of("Makefile"))
    assert candidates == [" ".join(f"python{version}" for version in reversed(SUPPORTED))]
    assert f"sys.version_info < ({OLDEST.replace('.', ', ')})" in text_of("Makefile")


@pytest.mark.parametrize(
    ("claim", "expected"),
    [
        # Not "CPython 3.10 or later", which is about the environments that dpip installs into.
        (r"\bPython (3\.\d+) or later", OLDEST),
        (r"Python (3\.\d+ to 3\.\d+)", f"{OLDEST} to {NEWEST}"),
        (r"SQLite (3\.\d+) or later", SQLITE),
    ],
)
def test_the_docs_name_these_versions(claim: str, expected: str) -> None:
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), ROOT / "koinode/README.md"]
    # Packed programs run on older Pythons.
    current = [page for page in pages if page.stem != "packing"]
    claims = {(page, version) for page in current for version in re.findall(claim, text_of(page))}
    assert claims
    assert not {(page, version) for page, version in claims if version != expected}


def test_the_table_of_platforms_has_a_row_for_each_kind_of_run() -> None:
    oldest, *between, newest = VERSIONS["PYTHONS"]
    rows = re.findall(r"\| ((?:Python|SQLite) 3[^|]+) \|", text_of("docs/reference/systems.md"))
    pythons = [f"Python {versions}" for versions in (oldest, ", ".join(between), newest)]
    assert rows == [*pythons, f"SQLite {SQLITE}"]


def test_the_tutorial_names_the_pythons_that_dpip_only_installs_for() -> None:
    named = " and ".join(VERSIONS["TARGET_PYTHONS"])
    assert f"tested with Python {named}." in text_of("docs/reference/systems.md")


def test_the_workflows_name_these_versions() -> None:
    def named(workflow: str) -> set[str]:
        return set(re.findall(r"\b3\.(?:\d+|x)\b", text_of(f".github/workflows/{workflow}.yml")))

    assert named("test") == {OLDEST, NEWEST}
    assert named("nightly") == {OLDEST}
    assert named("release") == set(SUPPORTED)


def test_works_with_names_the_versions_that_are_installed() -> None:
    rows = re.findall(r"\| (\w+) \| real, ([^|]+) \|", text_of("docs/reference/tools.md"))
    # What comes from conda-forge has its version in its script.
    locks = " ".join(map(text_of, (*ROOT.glob("locks/peers/*.txt"), *ROOT.glob(".ci/peers/*"))))
    locks += text_of(".ci/peers/keycloak").replace("version=", " Keycloak==")
    assert len(rows) > 5
    for tool, versions in rows:
        for version in versions.split(" and "):
            assert re.search(rf"(^| ){tool}(-server)?=={re.escape(version)}\b", locks), tool


@not_on_windows("the Makefile is for Unix")
@pytest.mark.process
def test_make_says_what_to_install_if_venv_is_missing(tmp_path: Path) -> None:
    # Debian's Python has the module `venv`, but not `ensurepip`, which that needs.
    (tmp_path / "sitecustomize.py").write_text("import sys; sys.modules['ensurepip'] = None")
    environ = {"PATH": os.environ["PATH"], "PYTHONPATH": str(tmp_path)}
    command = [str(require("make")), "demo", f"PYTHON={sys.executable}", f"VENV={tmp_path}/venv"]
    done = run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=False)
    (line,) = done.stderr.splitlines()
    assert "sudo apt install python{}.{}-venv".format(*sys.version_info) in line
    assert done.returncode
    assert not (tmp_path / "venv").exists()
