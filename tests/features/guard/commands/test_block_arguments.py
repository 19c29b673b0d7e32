"""A slip in the arguments of `dpip block` must block neither too much nor too little."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from dpip.__main__ import main


@pytest.mark.parametrize(
    ("slip", "error"),
    [
        ("3.1.3", "use NAME==3.1.3"),
        ("v2.0rc1", "is a version without a name"),
        ("lamp-1.0.tar.gz", "is a file name"),
        ("a" * 40, "is not a SHA-256"),
        ("lamp==latest", "is not a version"),
        ("lamp==1.0,==2.0", "no version can match"),
        ("lamp<1.2,>=2", "no version can match"),
        ("MAL-2026-1", "is the ID of an advisory"),
    ],
)
def test_one_slip_refuses_the_whole_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], slip: str, error: str
) -> None:
    home = ("--home", str(tmp_path))
    assert main(["block", "lamp", slip, "--why", "steals", *home]) == 2
    assert error in capsys.readouterr().err
    assert main(["rules", "who-has", slip, *home]) == 2
    assert error in capsys.readouterr().err
    assert main(["rules", "list", "--json", *home]) == 0
    assert json.loads(capsys.readouterr().out) == []


def test_a_name_may_begin_with_a_digit(tmp_path: Path) -> None:
    assert main(["block", "3to2", "2048", "3-1-3", "--why", "steals", "--home", str(tmp_path)]) == 0


def test_a_lifted_block_is_reported_as_lifted_unless_another_covers_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def block(*arguments: str) -> str:
        assert main(["block", *arguments, "--why", "steals", "--home", str(tmp_path)]) == 0
        return capsys.readouterr().out

    assert "`dpip rules who-has 'lamp>=2'`" in block("lamp>=2")
    block("lamp", "lamp==2.0")
    assert block("--undo", "lamp").startswith("Unblocked lamp")
    assert "lamp==2.0 is blocked by" in block("--undo", "lamp==2.0")
