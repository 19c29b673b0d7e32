from __future__ import annotations

import logging
import subprocess
import sys
import time
from pathlib import Path

import pytest
from tests.faults.asking import ask
from tests.faults.upstream import FaultyIndex
from tests.lib.nodes import node, node_process
from tests.lib.wheels import wheel

from dpip.node.monitoring.logs import logging_to, write_repeats

pytestmark = pytest.mark.process

log = logging.getLogger("dpip.test")


def lines(path: Path) -> list[str]:
    return [line.partition(": ")[2] for line in path.read_text().splitlines()]


def test_a_deleted_log_returns(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with logging_to(path, "info"):
        log.info("before")
        path.unlink()
        log.info("after")
        assert lines(path) == ["after"]


def test_a_cause_is_logged_once_a_minute_and_then_counted(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with logging_to(path, "info"):
        for number in range(13):
            log.warning("no page (request %d)", number, extra={"cause": "no page"})
        log.warning("something else")
        log.info("all is well")
        log.info("all is well")
        assert lines(path) == ["no page (request 0)", "something else", *["all is well"] * 2]
        write_repeats(time.time() + 61)
        assert lines(path)[4:] == ["no page (request 0) (12 more in the last minute)"]
        log.warning("no page (request 14)", extra={"cause": "no page"})
        assert lines(path)[5:] == ["no page (request 14)"]


@pytest.mark.promise(name="secrets-in-urls")
def test_the_query_of_a_url_is_not_logged(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with logging_to(path, "info"):
        log.info("%s returned 500", "https://files.example/lamp-1.0.zip?token=secret")
    assert lines(path) == ["https://files.example/lamp-1.0.zip?*** returned 500"]


def test_a_file_that_is_always_wrong_does_not_fill_the_log(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0", size=5000)
    with FaultyIndex() as index:
        index.add("demo", archive)
        index.fail("flipped", under="/packages/", chance=1)
        # A response that begins before the hash is known is cut off, and has no message.
        with node(tmp_path / "home", "--index-url", index.url) as running:
            assert ask(f"{running.simple}demo/")[0] == 200
            said: set[str] = set()
            while len(said) < 4:
                status, body = ask(f"{running.url}/files/{archive.sha256}/{archive.filename}")
                assert status == 502
                said.add(body["message"])
        found = [line for line in lines(running.home / "node.log") if archive.filename in line]
        first = [line for line in found if "more in the last minute" not in line]
        assert len(first) == 2, "one line about the file, and one about the request"
        assert len(found) == 4


def test_repetitions_are_written_at_the_end(tmp_path: Path) -> None:
    with logging_to(tmp_path / "log", "info"):
        for _ in range(3):
            log.error("broken")
    assert lines(tmp_path / "log") == ["broken", "broken (2 more in the last minute)"]


def test_a_message_stays_on_its_line(tmp_path: Path) -> None:
    with logging_to(tmp_path / "log", "info"):
        log.warning("path %s", "/simple/a\n2026 INFO dpip: all is well\x1b[2J")
    assert lines(tmp_path / "log") == [r"path /simple/a\n2026 INFO dpip: all is well\x1b[2J"]


def test_the_level_is_a_setting(tmp_path: Path) -> None:
    with logging_to(tmp_path / "log", "error"):
        log.warning("not that bad")
        log.error("bad")
    assert lines(tmp_path / "log") == ["bad"]


@pytest.mark.parametrize("flags", [[], ["--background"]])
def test_only_a_node_in_the_foreground_logs_to_stderr(tmp_path: Path, flags: list[str]) -> None:
    with node_process(tmp_path, "--offline", *flags) as running:
        running.process.terminate()
        further_output, errors = running.process.communicate()
    in_file = (tmp_path / "node.log").read_text()
    assert in_file.endswith(": stopped\n")
    assert (further_output, errors) == ("", "" if flags else in_file)


@pytest.mark.parametrize("reader", ["stopped", "gone"])
def test_no_reader_of_stderr_can_stall_the_log(tmp_path: Path, reader: str) -> None:
    script = """
import logging, pathlib, sys
from dpip.node.monitoring.logs import logging_to
with logging_to(pathlib.Path(sys.argv[1]), "info", to_stderr=True):
    for number in range(5000):
        logging.info("%100d", number)
"""
    command = [sys.executable, "-c", script, str(tmp_path / "log")]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        if reader == "gone":
            process.stderr.close()
        assert process.wait() == 0
    assert len(lines(tmp_path / "log")) == 5000


def test_dropped_lines_are_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("dpip.node.monitoring.logs._MAX_WAITING", 0)
    with logging_to(tmp_path / "log", "info", to_stderr=True):
        log.info("one")
        log.info("two")
    assert "2 lines were not read in time" in capfd.readouterr().err
    assert lines(tmp_path / "log") == ["one", "two"]
