from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest

from dpip.cli.main import main

pytestmark = pytest.mark.process


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("VIRTUAL_ENV", sys.prefix)


def test_doctor_reports_that_nothing_bypasses_the_node(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor"]) == 0
    assert "nothing bypasses the node" in capsys.readouterr().out


def test_no_escape_code_of_a_project_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    Path("requirements.txt").write_text("--find-links https://a.invalid/\x1b[2J\n")
    main(["doctor"])
    assert "https://a.invalid/?[2J" in capsys.readouterr().out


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
    assert main(["doctor"]) == 2
    assert "no regular file" in capsys.readouterr().err


def test_bypasses_are_found_everywhere(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    config = tmp_path / "pip.conf"
    config.write_text("[global]\nextra-index-url = http://user:secret@other.invalid/simple\n")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(config))
    monkeypatch.setenv("PIP_FIND_LINKS", "/wheels")
    (tmp_path / "requirements.txt").write_text("-r more.txt\nflask\n")
    (tmp_path / "more.txt").write_text("--index-url http://other.invalid/simple\n")
    uv = tmp_path / "pyproject.toml"
    uv.write_text("[[tool.uv.index]]\nurl = 'http://other.invalid/simple'\ndefault = true\n")
    assert main(["doctor", "--json"]) == 1
    report = json.loads(capsys.readouterr().out)
    where = {finding["where"] for finding in report["findings"] if finding["bypasses"]}
    assert where == {"PIP_FIND_LINKS", "more.txt:1", str(uv)}
    assert "pip config global.extra-index-url" in {f["where"] for f in report["findings"]}
    assert "secret" not in json.dumps(report)
    assert report["node"] is None


def test_a_missing_file_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", "-r", "gone.txt"]) == 2
    assert "gone.txt" in capsys.readouterr().err
