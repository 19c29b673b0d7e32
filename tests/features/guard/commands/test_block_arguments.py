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
    ],
)
def test_one_slip_refuses_the_whole_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], slip: str, error: str
) -> None:
    home = ("--home", str(tmp_path))
    assert main(["block", "lamp", slip, "--why", "steals", *home]) == 2
    assert error in capsys.readouterr().err
    assert main(["rules", "list", "--json", *home]) == 0
    assert json.loads(capsys.readouterr().out) == []


def test_a_name_may_begin_with_a_digit(tmp_path: Path) -> None:
    assert main(["block", "3to2", "2048", "3-1-3", "--why", "steals", "--home", str(tmp_path)]) == 0
