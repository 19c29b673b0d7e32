"""Locks with direct requirements (directories, repositories, URLs), installed by pip and uv."""

from __future__ import annotations

import subprocess
import sys
import tomllib
import venv
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.resolve.local_project import FILES, tarball
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive, wheel

from dpip.__main__ import main

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lib", wheel("lib", "1.0"), wheel("lib", "2.0"))
        index.add("app", wheel("app", "1.0", requires=["lib"]))
        index.add("packed", Archive("local-0.1.tar.gz", tarball()))
        yield index


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    tree = tmp_path / "tree"
    tree.mkdir()
    for name, text in FILES.items():
        (tree / name).write_text(text)
    who = ["-c", "user.name=t", "-c", "user.email=t@example.invalid"]
    for argv in (["init", "-q"], ["add", "."], [*who, "commit", "-q", "-m", "one"]):
        subprocess.run(["git", *argv], cwd=tree, check=True)
    return tree


KINDS = ("directory", "editable", "repository", "source archive", "wheel")


def argv(kind: str, tree: Path, index: FixtureIndex) -> list[str]:
    return {
        "directory": [str(tree)],
        "editable": ["-e", str(tree)],
        "repository": [f"local @ git+{tree.as_uri()}"],
        "source archive": [f"local @ {index.origin}/packages/local-0.1.tar.gz"],
        "wheel": [f"app @ {index.origin}/packages/app-1.0-py3-none-any.whl"],
    }[kind]


def lock(index: FixtureIndex, out: Path, *asked: str) -> None:
    cache = ["--cache-dir", str(out.parent / "cache")]
    assert main(["resolve", *asked, "--index-url", index.url, *cache, "-o", str(out)]) == 0


@pytest.mark.parametrize("kind", KINDS)
def test_contents_of_the_lock(kind: str, index: FixtureIndex, tree: Path, tmp_path: Path) -> None:
    out = tmp_path / "pylock.toml"
    lock(index, out, *argv(kind, tree, index))
    found = {each["name"]: each for each in tomllib.loads(out.read_text())["packages"]}
    if kind == "wheel":
        assert found["app"]["archive"]["hashes"]["sha256"] == index.projects["app"][0].sha256
        assert found["app"]["version"] == "1.0"
        return
    assert found["lib"]["version"] == "1.0"
    entry = found["local"]
    if kind in {"directory", "editable"}:
        assert entry["directory"]["path"] == str(tree)
        assert entry["directory"].get("editable", False) == (kind == "editable")
        assert "version" not in entry, "the tree may be another version tomorrow"
    elif kind == "repository":
        assert len(entry["vcs"]["commit-id"]) == 40
        assert entry["vcs"]["type"] == "git"
    else:
        assert entry["archive"]["hashes"]["sha256"] == index.projects["packed"][0].sha256


@pytest.mark.full
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_installers_accept_the_lock(
    kind: str, installer: str, index: FixtureIndex, tree: Path, tmp_path: Path
) -> None:
    """pip accepts requirements without a hash only if no other requirement has one."""
    needs_lib = installer == "uv" or kind == "source archive"
    if not needs_lib:
        for name in ("backend.py", "pyproject.toml"):
            text = FILES[name].replace("Requires-Dist: lib<2\\n", "").replace('"lib<2"', "")
            (tree / name).write_text(text)
        who = ["-c", "user.name=t", "-c", "user.email=t@example.invalid"]
        subprocess.run(["git", *who, "commit", "-q", "-a", "-m", "two"], cwd=tree, check=True)
    out = tmp_path / "pylock.toml"
    lock(index, out, *argv(kind, tree, index))
    venv.create(tmp_path / "venv", with_pip=False)
    python = str(tmp_path / "venv" / "bin" / "python")
    if installer == "pip":
        program = [sys.executable, "-m", "pip", "--python", python, "install", "-q"]
        program += ["--index-url", index.url, "-r"]
    else:
        cache = ["--cache-dir", str(tmp_path / "uv")]
        program = [str(programs.require("uv")), "pip", "sync", "--python", python, *cache]
        program += ["--index-url", index.url]
    done = subprocess.run([*program, str(out)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    module = "app" if kind == "wheel" else "local"
    where = f"import {module}; print({module}.__file__)"
    if needs_lib or kind == "wheel":
        where = f"import lib; {where}"
    done = subprocess.run([python, "-c", where], capture_output=True, text=True, check=True)
    assert (str(tree) in done.stdout) == (kind == "editable")


def test_pip_installs_requirements_with_hashes_of_archives(
    index: FixtureIndex, tmp_path: Path
) -> None:
    out = tmp_path / "requirements.txt"
    url = f"{index.origin}/packages/app-1.0-py3-none-any.whl"
    lock(index, out, f"app @ {url}", "--generate-hashes")
    venv.create(tmp_path / "venv", with_pip=False)
    python = str(tmp_path / "venv" / "bin" / "python")
    program = [sys.executable, "-m", "pip", "--python", python, "install", "-q"]
    program += ["--require-hashes", "--index-url", index.url, "-r", str(out)]
    done = subprocess.run(program, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_results_with_directories_are_not_cached(
    index: FixtureIndex, tree: Path, tmp_path: Path
) -> None:
    out = tmp_path / "requirements.txt"
    lock(index, out, str(tree))
    assert "lib==1.0" in out.read_text()
    for name in ("backend.py", "pyproject.toml"):
        (tree / name).write_text(FILES[name].replace("lib<2", "lib>1"))
    lock(index, out, str(tree))
    assert "lib==2.0" in out.read_text()
