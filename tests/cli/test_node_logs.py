"""`dpip node logs`."""

from __future__ import annotations

from pathlib import Path

import pytest

from dpip.__main__ import main


def append(path: Path, text: str) -> None:
    with path.open("a") as file:
        file.write(text)


def test_the_last_lines_reach_into_the_rotated_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def logs(*argv: str) -> str:
        assert main(["node", "logs", "--home", str(tmp_path), *argv]) == 0
        return capsys.readouterr().out

    assert logs() == ""
    append(tmp_path / "node.log.1", "one\ntwo\n")
    append(tmp_path / "node.log", "three\nfour\n")
    assert logs() == "one\ntwo\nthree\nfour\n"
    assert logs("-n", "3") == "two\nthree\nfour\n"
    assert logs("-n", "0") == ""
