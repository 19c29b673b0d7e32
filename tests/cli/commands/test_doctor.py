from __future__ import annotations

import json
import os
import platform
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

from dpip import __version__
from dpip.__main__ import main
from dpip.client.setup.versions import find_versions

pytestmark = pytest.mark.process


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("VIRTUAL_ENV", sys.prefix)


def test_a_tool_that_is_not_set_up_is_no_problem(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor"]) == 0
    assert "plain pip does not use the node" in capsys.readouterr().out


@pytest.mark.promise(name="cloned-projects")
def test_no_escape_code_of_a_project_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    Path("app\x1b[2J").mkdir()
    Path("app\x1b[2J", "requirements.txt").write_text("flask\n")
    main(["doctor"])
    main(["prefetch", "--check"])
    said = capsys.readouterr().out
    assert "app?[2J" in said
    assert "\x1b" not in said


def test_hostile_project_files_are_reported(capsys: pytest.CaptureFixture[str]) -> None:
    Path("pdm.lock").write_text('[[package]]\nname = "a"\npath = "\\u0000"\n')
    Path("requirements.txt").write_text(
        f"-r ../{Path.cwd().name}/requirements.txt\n-c https://a.invalid/c.txt\n"
    )
    assert main(["doctor"]) == 0
    assert main(["prefetch", "--check"]) == 1
    assert "1 project: 1 missing" in capsys.readouterr().out
    os.mkfifo("endless")
    Path("requirements.txt").write_text("-r endless\n")
    # Reading the pipe would never end.
    assert main(["doctor"]) == 0
    assert main(["prefetch", "--check"]) == 1


def program(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def test_versions_for_a_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    program(tmp_path / "tools/bin/uv", "echo uv 0.99.1 '(abc 2027-01-01)'")
    program(tmp_path / "tools/bin/poetry", "exit 1")
    (tmp_path / "tools/lib/python3.12/site-packages/poetry-2.1.0.dist-info").mkdir(parents=True)
    monkeypatch.setenv("PATH", str(tmp_path / "tools/bin"))

    main(["doctor"])
    said = capsys.readouterr().out
    assert f"dpip:    {__version__}, on CPython {platform.python_version()}" in said
    assert platform.machine() in said
    assert f"pip {version('pip')}, poetry 2.1.0, uv 0.99.1" in said
    main(["doctor", "--json"])
    versions = json.loads(capsys.readouterr().out)["versions"]
    assert versions["python"] == "{}.{}".format(*sys.version_info)
    assert versions["tools"] == {"pip": version("pip"), "poetry": "2.1.0", "uv": "0.99.1"}


def test_no_program_of_the_folder_is_asked_for_its_version(tmp_path: Path) -> None:
    for name in (".venv/bin/python", ".venv/bin/pip", "pdm"):
        program(tmp_path / name, f": > {tmp_path}/ran")
    Path(".venv/pyvenv.cfg").write_text("version = 3.12.1\n")
    Path(".venv/lib/python3.12/site-packages/pip-24.0.dist-info").mkdir(parents=True)

    found = find_versions(tmp_path / ".venv/bin/python", {"PATH": ".:.venv/bin"})
    assert (found.python, found.tools) == ("3.12", {"pip": "24.0"})
    assert not Path("ran").exists()


def test_a_tool_that_hangs_has_no_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dpip.client.setup.versions.TIMEOUT", 0.05)
    program(tmp_path / "bin/pixi", "exec sleep 600")
    assert find_versions(None, {"PATH": str(tmp_path / "bin")}).tools == {"pixi": None}
