"""`dpip node logs`."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from dpip.__main__ import main
from dpip.cli.commands.node.logs import LogReader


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
    append(tmp_path / "node.log", "unfinished")
    assert logs("-n", "1") == "unfinished\n"


def test_following_loses_no_line_and_repeats_none(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    reader = LogReader(tmp_path)
    assert reader.new_lines() == []
    append(log, "one\ntw")
    assert reader.new_lines() == ["one\n"]
    append(log, "o\n")
    log.rename(tmp_path / "node.log.2")
    append(tmp_path / "node.log.1", "three\n")
    append(log, "four\n")
    assert reader.new_lines() == ["two\n", "three\n", "four\n"]
    log.write_text("the same inode\n")
    assert reader.new_lines() == ["the same inode\n"]
    log.unlink()
    assert reader.new_lines() == []


@pytest.mark.process
def test_follow_prints_across_a_rotation_until_ctrl_c(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    append(log, "one\n")
    argv = [sys.executable, "-m", "dpip", "node", "logs", "--follow", "--home", str(tmp_path)]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "one\n"
            log.rename(tmp_path / "node.log.1")
            append(log, "two\n")
            assert process.stdout.readline() == "two\n"
            process.send_signal(signal.SIGINT)
            assert process.wait() == 130
        finally:
            process.kill()
