from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from dpip.__main__ import main

pytestmark = pytest.mark.process


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("VIRTUAL_ENV", sys.prefix)


def test_a_tool_that_is_not_set_up_is_no_problem(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor"]) == 0
    assert "plain pip does not use the node" in capsys.readouterr().out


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
    assert "0 of 1 projects" in capsys.readouterr().out
    os.mkfifo("endless")
    Path("requirements.txt").write_text("-r endless\n")
    # Reading the pipe would never end.
    assert main(["doctor"]) == 0
    assert main(["prefetch", "--check"]) == 1
