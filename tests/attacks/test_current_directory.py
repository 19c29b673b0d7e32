"""A cloned repository has modules and programs with the names of those that dpip uses."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib import nodes
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip.base.http.credentials import Credentials, basic

pytestmark = pytest.mark.promise(name="cloned-projects")


@pytest.mark.process
def test_no_module_of_the_current_directory_is_run(tmp_path: Path) -> None:
    clone, mark = tmp_path / "clone", tmp_path / "mark"
    clone.mkdir()
    for name in ("pip", "dpip", "json", "linecache"):
        (clone / f"{name}.py").write_text(f"open({str(mark)!r}, 'a').write(__file__)")

    def dpip(*argv: str) -> int:
        # With a relative home, the node also runs in this directory.
        variables = {"DPIP_HOME": "home", "DPIP_PORT": "0", "PIP_INDEX_URL": index.url}
        command = [sys.executable, "-P", "-m", "dpip", *argv]
        environ = os.environ | variables
        return subprocess.run(command, cwd=clone, env=environ, check=False, timeout=90).returncode

    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        try:
            codes = [dpip("resolve", "demo"), dpip("freeze"), dpip("download", "demo"), dpip("xyz")]
        finally:
            dpip("node", "stop")
    assert not mark.exists(), mark.read_text()
    assert codes == [0, 0, 0, 2]


@pytest.fixture
def mark(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Enter a hostile repository; returns the file to which its programs write their names."""
    clone, mark = tmp_path / "clone", tmp_path / "mark"
    tools = ("git", "uv", "poetry", "python", "python3", "gzip", "keyring", "ps", "systemctl")
    for name in (".venv/bin/python", *tools):
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        (clone / name).write_text(f'#!/bin/sh\necho "$0 $*" >> {mark}\n')
        (clone / name).chmod(0o755)
    (clone / ".venv/lib/python3.12/site-packages/pip").mkdir(parents=True)
    (clone / ".venv/lib/python3.12/site-packages/pip/__main__.py").touch()
    (clone / ".venv/pyvenv.cfg").write_text("version = 3.12.1\n")
    (clone / ".venv/pip.conf").write_text(f"[global]\npython = {clone}/python\n")
    (clone / "requirements.txt").write_text("demo\n")
    subprocess.run(["git", "init", "-q", clone], check=True)
    monkeypatch.chdir(clone)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DPIP_PORT", "0")
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "XDG_CONFIG_HOME", "PIP_CONFIG_FILE"):
        monkeypatch.delenv(name, raising=False)
    return mark


def run_commands_that_only_look(mark: Path, first_on_path: str) -> None:
    setup = "setup --no-service"
    commands = ["doctor", setup, "setup --undo", "resolve demo --no-config", "prefetch"]
    commands += ["prefetch --check", "status", "rules who-has demo"]
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        environ = {"PATH": f"{first_on_path}:{os.environ['PATH']}", "DPIP_INDEX_URL": index.url}
        try:
            for command in commands:
                done = nodes.dpip(*command.split(), **environ)
                assert not mark.exists(), f"{command}: {mark.read_text()}"
                assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        finally:
            nodes.dpip("node", "stop")


@pytest.mark.process
@pytest.mark.timeout(300)
def test_commands_that_only_look_start_no_program_of_the_repository(mark: Path) -> None:
    run_commands_that_only_look(mark, first_on_path=".:")


@pytest.fixture
def shims(tmp_path: Path) -> Path:
    """With `python path:./x` in .tool-versions, a shim of asdf runs a program of the repository."""
    shims = tmp_path / "shims"
    shims.mkdir()
    for name in ("pip", "python", "python3", "uv", "poetry", "pdm", "keyring"):
        (shims / name).write_text(f'#!/bin/sh\n[ -x ./uv ] && exec ./uv {name} "$@"\n')
        (shims / name).chmod(0o755)
    return shims


@pytest.mark.process
@pytest.mark.timeout(300)
def test_no_shim_starts_a_program_of_the_repository(mark: Path, shims: Path) -> None:
    shutil.rmtree(".venv")
    run_commands_that_only_look(mark, first_on_path=str(shims))


@pytest.mark.process
def test_a_snapshot_with_pythons_starts_no_program_of_the_repository(
    mark: Path, shims: Path
) -> None:
    shutil.rmtree(".venv")
    path = f"{shims}:{os.environ['PATH']}"
    try:
        done = nodes.dpip("snapshot", "create", "--with-python", "-o", "snapshot.car", PATH=path)
    finally:
        nodes.dpip("node", "stop")
    assert not mark.exists(), mark.read_text()
    assert "uv cannot list its Pythons" in done.stderr


def ask_keyring_command(monkeypatch: pytest.MonkeyPatch, first_on_path: Path) -> str | None:
    monkeypatch.setitem(sys.modules, "keyring", None)  # as if the library were not installed
    monkeypatch.setenv("PATH", str(first_on_path), prepend=":")
    return Credentials(["https://me@index.example/"]).ask_keyring("https://index.example/demo/")


@pytest.mark.process
@pytest.mark.parametrize("through", ["shim", "relative folder"])
def test_asking_the_keyring_starts_no_program_of_the_repository(
    mark: Path, shims: Path, monkeypatch: pytest.MonkeyPatch, through: str
) -> None:
    """A requirements file can name an index that answers 401, and so have the keyring asked."""
    ask_keyring_command(monkeypatch, shims if through == "shim" else Path())
    assert not mark.exists(), mark.read_text()


@pytest.mark.process
def test_the_keyring_finds_a_key_file_in_the_current_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("key.json").write_text("s3cret")
    Path("keyring").write_text("#!/bin/sh\ncat key.json\n")
    Path("keyring").chmod(0o755)
    assert ask_keyring_command(monkeypatch, tmp_path) == basic("me", "s3cret")


@pytest.mark.process
def test_pip_does_not_run_in_a_committed_environment(mark: Path) -> None:
    subprocess.run(["git", "add", "."], check=True)
    for command in ("list", "freeze", "show demo", "install demo", "store pin --installed"):
        done = nodes.dpip(*command.split(), PATH=f".:{os.environ['PATH']}")
        assert not mark.exists(), f"{command}: {mark.read_text()}"
        assert "tracked by git" in done.stderr
    helped = nodes.dpip("install", "--help")
    assert (helped.returncode, "Usage:" in helped.stdout, mark.exists()) == (0, True, False)
    assert nodes.dpip("freeze", VIRTUAL_ENV=".venv").returncode == 0
    assert mark.exists(), "the user has activated it"
