"""Where `dpip install` installs. `make release` checks it with the real pipx and uv."""

from __future__ import annotations

import re
import subprocess
import sys
import venv
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

from dpip.base.pip.program import PipMissing
from dpip.client.environments.target_environment import (
    NoEnvironment,
    pip_command,
    target_python,
    target_version,
)

pytestmark = pytest.mark.process


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VIRTUAL_ENV", raising=False)
    monkeypatch.delenv("CONDA_PREFIX", raising=False)


@pytest.mark.parametrize(
    ("environ", "chosen"),
    [
        ({}, ".venv"),
        ({"VIRTUAL_ENV": "active"}, "active"),
        ({"CONDA_PREFIX": "active", "CONDA_DEFAULT_ENV": "science"}, "active"),
        ({"CONDA_PREFIX": "active", "CONDA_DEFAULT_ENV": "base"}, ".venv"),
    ],
)
def test_priority_of_environments(environ: dict[str, str], chosen: str) -> None:
    for name in (".venv", "active"):
        venv.create(name, symlinks=True)
    assert target_python(environ) == Path.cwd() / chosen / "bin" / "python"


@pytest.mark.parametrize("text", ["elsewhere", "../{name}/elsewhere\n", "{folder}/elsewhere\r\n"])
def test_a_file_names_the_environment(tmp_path: Path, text: str) -> None:
    venv.create("elsewhere", symlinks=True)
    Path(".venv").write_bytes(text.format(name=tmp_path.name, folder=tmp_path).encode())
    python = tmp_path / "elsewhere/bin/python"
    assert target_python({}) == python
    assert str(python) in pip_command("install", ["install", "lamp"], {})


def test_the_path_in_a_linked_file_starts_at_the_real_folder_of_that(tmp_path: Path) -> None:
    for name in ("one", "shared/one"):
        venv.create(name, symlinks=True)
    Path("shared/current").write_text("one\n")
    Path(".venv").symlink_to("shared/current")
    assert target_python({}) == tmp_path / "shared/one/bin/python"


@pytest.mark.parametrize("text", [b"", b"gone\n", b"/usr", b"\0", b"\xff"])
def test_pip_refuses_a_file_that_names_no_environment(text: bytes) -> None:
    Path(".venv").write_bytes(text)
    with pytest.raises(NoEnvironment, match="does not hold the path of an environment"):
        pip_command("install", ["install", "lamp"], {})
    assert target_python({}) == Path(sys.executable)


def test_pip_refuses_a_file_that_git_tracks(tmp_path: Path) -> None:
    venv.create("elsewhere", symlinks=True)
    Path(".venv").write_text("elsewhere\n")
    subprocess.run(["git", "init", "-q"], check=True)
    subprocess.run(["git", "add", ".venv"], check=True)
    path = f"{Path(sys.executable).parent}:{tmp_path}/elsewhere/bin"
    with pytest.raises(NoEnvironment, match="tracked by git"):
        pip_command("list", ["list"], {"PATH": path})
    assert pip_command("list", ["list"], {"VIRTUAL_ENV": "elsewhere"})


def test_an_environment_that_only_path_selects(tmp_path: Path) -> None:
    venv.create("opt", symlinks=True)
    path = f"{tmp_path}/opt/bin:{Path(sys.executable).parent}"
    assert target_python({"PATH": path}) == tmp_path / "opt/bin/python"
    assert str(tmp_path / "opt/bin/python") in pip_command("list", ["list"], {"PATH": path})
    assert target_python({"PATH": "opt/bin"}) == Path(sys.executable)
    venv.create(".venv", symlinks=True)
    assert target_python({"PATH": path}, for_pip=True) == tmp_path / ".venv/bin/python"


@pytest.mark.parametrize(
    "script", ["#!{}\n", "#!/bin/sh\n'''exec' \"{}\" $0\n", "#!/usr/bin/env bash\nexec pyenv\n"]
)
def test_the_python_of_the_pip_on_path_comes_before_our_own(tmp_path: Path, script: str) -> None:
    python = tmp_path / "python3.12"
    python.touch()
    Path("shims").mkdir()
    shim = f"#!/bin/sh\nprintf {python if 'pyenv' in script else 'another'}"
    for name, text in {"pip": script.format(python), "python3": shim}.items():
        Path("shims", name).write_text(text)
        Path("shims", name).chmod(0o755)
    environ = {"PATH": f"{tmp_path}/shims:{Path(sys.executable).parent}"}
    assert target_python(environ, for_pip=True) == python
    python.unlink()
    with pytest.raises(NoEnvironment, match="first pip on PATH"):
        target_python(environ, for_pip=True)


def write_program(path: str, text: str = "") -> None:
    """Write a script; by default, one that answers like a Python that is asked for its path."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text or '#!/bin/sh\nprintf "$0"')
    Path(path).chmod(0o755)


def test_the_python_of_a_pip_is_not_guessed(tmp_path: Path) -> None:
    for python in ("first/python3", "first/python3.11", "real/python3"):
        write_program(python)
    environ = {"PATH": f"{tmp_path}/first:{tmp_path}/bin"}
    write_program("bin/pip", "#!/usr/bin/env python3.11\n")
    assert target_python(environ, for_pip=True) == tmp_path / "first/python3.11"
    write_program("bin/pip", '#!/bin/sh\nexec "$(dirname "$(realpath "$0")")/python3" -m pip "$@"')
    with pytest.raises(NoEnvironment, match="first pip on PATH"):
        target_python(environ, for_pip=True)
    Path("bin/pip").symlink_to(Path("bin/pip").rename(tmp_path / "real/pip"))
    assert target_python(environ, for_pip=True) == tmp_path / "real/python3"


def test_the_doctor_names_the_python_of_the_pip_on_path(tmp_path: Path) -> None:
    write_program("image/bin/python")
    write_program("image/bin/pip", f"#!{tmp_path}/image/bin/python\n")
    assert f"{tmp_path}/image/bin/python" in dpip("doctor", PATH=f"{tmp_path}/image/bin").stdout


def test_a_pip_that_cannot_lock_is_replaced_for_that_command() -> None:
    venv.create(".venv", symlinks=True)
    [packages] = Path(".venv").glob("lib/*/site-packages")
    (packages / "pip").mkdir()
    (packages / "pip" / "__main__.py").touch()
    python = str(Path(".venv/bin/python").absolute())
    assert pip_command("list", ["list"], {}) == [python, "-m", "pip", "list"]
    assert pip_command("lock", ["lock"], {})[1:] == ["-m", "pip", "--python", python, "lock"]


def test_an_environment_without_pip() -> None:
    venv.create(".venv", symlinks=True)
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        done = dpip("install", "--no-node", "demo", PIP_INDEX_URL=index.url)
    assert done.returncode == 0, done.stderr
    assert list(Path(".venv").rglob("demo-1.0.dist-info"))


def test_an_environment_without_pip_that_is_too_old_for_ours() -> None:
    venv.create(".venv", symlinks=True)
    config = Path(".venv/pyvenv.cfg")
    config.write_text(re.sub(r"(?m)^version = .*", "version = 3.8.20", config.read_text()))
    with pytest.raises(PipMissing, match=r"does not support Python 3\.8") as caught:
        pip_command("install", ["install", "demo"], {})
    assert "-m ensurepip" in caught.value.hint


def test_resolve_follows_the_environment(tmp_path: Path) -> None:
    python = Path(".venv/bin/python")
    python.parent.mkdir(parents=True)
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "2.0", requires_python=">=3.9.2"))
        argv = ("resolve", "demo", "-i", index.url, "--cache-dir", str(tmp_path / "cache"))
        assert dpip(*argv).stdout == "demo==2.0\n"
        # Offline results never expire, so only the environment can invalidate them.
        python.write_text("#!/bin/sh\necho 3.8.18\n")
        python.chmod(0o755)
        for version, pin in (("3.8.18", "demo==1.0\n"), ("3.9.2", "demo==2.0\n")):
            Path(".venv/pyvenv.cfg").write_text(f"version = {version}\n")
            assert dpip(*argv).stdout == dpip(*argv, "--offline").stdout == pin
        # An active environment is asked, because the file may be outdated.
        assert dpip(*argv, VIRTUAL_ENV=".venv").stdout == "demo==1.0\n"
        Path(".venv/pyvenv.cfg").unlink()
        assert dpip(*argv).returncode == NoEnvironment.exit_code
        assert dpip(*argv, "--python-version", "3.8").stdout == "demo==1.0\n"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("pyvenv.cfg", "home = /usr/bin\nversion_info = 3.9.2.final.0\n"),
        ("conda-meta/python-3.9.2-h1_0.json", "{}"),
    ],
)
def test_the_version_of_an_inactive_environment_is_read(name: str, text: str) -> None:
    for path in (Path(".venv/bin/python"), Path(".venv", name)):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    assert target_version({}) == "3.9.2"


def test_a_broken_environment_is_not_skipped() -> None:
    Path(".venv/bin").mkdir(parents=True)
    Path(".venv/bin/python").symlink_to("gone")
    with pytest.raises(NoEnvironment, match="no longer exists"):
        target_python({})


@pytest.mark.parametrize("file", ["a/pipx_metadata.json", "a/uv-receipt.toml", "archive-v0/a/b"])
def test_never_a_tool_environment(file: str, monkeypatch: pytest.MonkeyPatch) -> None:
    Path(file).parent.mkdir(parents=True)
    Path(file).touch()
    monkeypatch.setattr(sys, "prefix", str(Path(file).parent))
    with pytest.raises(NoEnvironment):
        pip_command("install", ["install", "demo"], {})
    for line in ("download demo", "install --target=here demo", "install -Ut./here demo"):
        argv = line.split()
        assert pip_command(argv[0], argv, {}) == [sys.executable, "-m", "pip", *argv]
