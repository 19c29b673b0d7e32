"""Lock files of `dpip resolve`, installed by pip and uv."""

from __future__ import annotations

import hashlib
import subprocess
import sys
import venv
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip.__main__ import main

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("app", wheel("app", "1.0", requires=["lib>=1"]))
        index.add("lib", wheel("lib", "1.0"), wheel("lib", "2.0"))
        yield index


@pytest.fixture
def python(tmp_path: Path) -> str:
    venv.create(tmp_path / "venv", with_pip=False)
    return str(tmp_path / "venv" / "bin" / "python")


def lock(index: FixtureIndex, out: Path, *argv: str) -> None:
    cache = str(out.parent / "cache")
    asked = ["resolve", "app", "--index-url", index.url, "--cache-dir", cache, "-o", str(out)]
    assert main([*asked, *argv]) == 0


def run(*argv: str, text: str | None = None) -> str:
    done = subprocess.run(argv, input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def installed(python: str) -> str:
    code = "import app, lib; print(app.__version__, lib.__version__)"
    return run(python, "-c", code).strip()


@pytest.mark.parametrize("argv", [(), ("--universal",)])
def test_pip_installs_requirements_with_hashes(
    index: FixtureIndex, tmp_path: Path, python: str, argv: tuple[str, ...]
) -> None:
    out = tmp_path / "requirements.txt"
    lock(index, out, "--generate-hashes", *argv)
    pip = [sys.executable, "-m", "pip", "--python", python, "install", "-q"]
    run(*pip, "--require-hashes", "--index-url", index.url, "-r", str(out))
    assert installed(python) == "1.0 2.0"


def test_a_lock_for_any_index_and_platform(
    index: FixtureIndex, tmp_path: Path, python: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """It has all files without URLs, in the same order on every machine."""
    pure = wheel("fast", "1.0")
    files = [
        replace(pure, filename=f"fast-1.0-{tag}.whl", content=pure.content + tag.encode())
        for tag in ("cp311-abi3-manylinux2014_x86_64", "cp311-abi3-macosx_11_0_arm64")
    ]
    index.add("fast", *files, pure)
    (tmp_path / "tool").mkdir()
    (tmp_path / "tool" / "pyproject.toml").write_text(
        '[project]\nname = "tool"\nversion = "0.1"\ndependencies = ["fast", "app"]\n'
    )
    argv = ["--universal", "--generate-hashes", "--no-annotate", "--only-binary", ":all:"]
    argv += ["--no-emit-package", "Tool"]
    texts = set()
    for platform in ("linux", "macos"):
        asked = ["resolve", str(tmp_path / "tool"), "--index-url", index.url, *argv]
        assert main([*asked, "--python-platform", platform]) == 0
        texts.add(capsys.readouterr().out)
    (text,) = texts
    assert "://" not in text
    assert "tool" not in text
    assert all(hashlib.sha256(file.content).hexdigest() in text for file in (*files, pure))
    out = tmp_path / "requirements.txt"
    out.write_text(text)
    pip = [sys.executable, "-m", "pip", "--python", python, "install", "-q"]
    run(*pip, "--require-hashes", "--index-url", index.url, "-r", str(out))
    assert installed(python) == "1.0 2.0"


def test_pip_reads_them_from_a_pipe(index: FixtureIndex, tmp_path: Path, python: str) -> None:
    out = tmp_path / "requirements.txt"
    lock(index, out, "--generate-hashes")
    pip = [sys.executable, "-m", "pip", "--python", python, "install", "-q"]
    argv = ["--require-hashes", "--index-url", index.url, "-r", "/dev/stdin"]
    run(*pip, *argv, text=out.read_text())
    assert installed(python) == "1.0 2.0"


@pytest.mark.parametrize("argv", [(), ("--universal",)])
def test_uv_installs_from_pylock(
    index: FixtureIndex, tmp_path: Path, python: str, argv: tuple[str, ...]
) -> None:
    uv = programs.require("uv")
    out = tmp_path / "pylock.toml"
    lock(index, out, *argv)
    cache = str(tmp_path / "uv-cache")
    run(str(uv), "pip", "sync", "--python", python, "--cache-dir", cache, str(out))
    assert installed(python) == "1.0 2.0"


@pytest.mark.parametrize("argv", [(), ("--universal",)])
def test_pip_installs_from_pylock(
    index: FixtureIndex, tmp_path: Path, python: str, argv: tuple[str, ...]
) -> None:
    out = tmp_path / "pylock.toml"
    lock(index, out, *argv)
    pip = [sys.executable, "-m", "pip", "--python", python, "install", "-q"]
    run(*pip, "--index-url", index.url, "-r", str(out))
    assert installed(python) == "1.0 2.0"
