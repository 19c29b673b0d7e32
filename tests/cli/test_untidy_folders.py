"""Folders as people have them, with the files of containers, of `sudo` and of other users."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.nodes import dpip, dpip_without_root
from tests.lib.systems import not_on_windows

pytestmark = [pytest.mark.process, not_on_windows("permissions are different on Windows")]

PYPROJECT = """\
[project]
name = "shop"
version = "1"
dependencies = ["lamp"]

[build-system]
requires = []

[tool.uv]
workspace = {
  members = ["*"],
}
"""
LOCKED_FOLDERS = {"pgdata": 0o000, "only-listed": 0o444, "requirements": 0o000, ".venv": 0o000}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    folder = tmp_path / "shop"
    folder.mkdir()
    monkeypatch.chdir(folder)
    Path("pyproject.toml").write_text(PYPROJECT)
    Path("requirements-root.txt").touch(0o000)
    Path("requirements-loop.txt").symlink_to("requirements-loop.txt")
    for name, mode in LOCKED_FOLDERS.items():
        Path(name).mkdir()
        Path(name, "requirements.txt").write_text("desk\n")
        Path(name).chmod(mode)
    yield
    for name in LOCKED_FOLDERS:
        (folder / name).chmod(0o700)


def test_a_search_skips_what_it_cannot_read_and_says_so_once() -> None:
    done = dpip_without_root("prefetch", "--check", "--json")
    assert done.stderr == (
        "warning: skipped what cannot be read: only-listed, pgdata, requirements,"
        " requirements-loop.txt, requirements-root.txt\n"
    )
    (found,) = json.loads(done.stdout)["projects"]
    assert found["files"] == ["pyproject.toml"]
    assert found["missing"] == ["nothing is stored yet"]


def test_a_broken_lock_file_is_named_although_nothing_is_stored() -> None:
    Path("uv.lock").write_text("[[package")
    (found,) = json.loads(dpip_without_root("prefetch", "--check", "--json").stdout)["projects"]
    assert "uv.lock" in found["missing"][0]


@pytest.mark.full_except("pgdata")
@pytest.mark.parametrize(
    "path",
    [
        "pgdata",
        "pgdata/requirements.txt",
        "only-listed",
        "requirements-root.txt",
        "requirements-loop.txt",
        pytest.param("a" * 300, id="long"),
    ],
)
def test_a_named_path_that_cannot_be_read_is_an_error(path: str) -> None:
    for command in (["prefetch"], ["snapshot", "create", "-o", "a.car"]):
        done = dpip_without_root(*command, path)
        assert done.returncode == 2
        assert done.stderr.startswith(f"error: cannot read {path}: ")


def test_a_working_directory_that_has_been_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    folder = Path("gone").absolute()
    folder.mkdir()
    monkeypatch.chdir(folder)
    folder.rmdir()
    done = dpip("prefetch", "--check")
    assert done.returncode == 2
    assert done.stderr.startswith("error: the current directory has been deleted")
