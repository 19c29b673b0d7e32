"""Build cycles, backends with unusual output, and invalid archives."""

from __future__ import annotations

import io
import os
import signal
import subprocess
import sys
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.resolver.metadata.source_archives import BACKEND, source

from dpip.__main__ import main
from dpip.installer import wheel_install
from dpip.resolver.errors import BadMetadata
from dpip.resolver.metadata import sdist as sources
from dpip.resolver.metadata.core_metadata import parse
from dpip.resolver.metadata.isolated_build import BuildProcesses, error_in
from dpip.simple import archive_metadata

pytestmark = [pytest.mark.process, pytest.mark.timeout(60)]
PATIENCE = 60.0
"""Seconds for what takes a moment on a machine that is not busy."""


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    with FixtureIndex() as index:
        index.add("helper", wheel("helper", "1.0"))
        yield index


def resolve(index: FixtureIndex, *argv: str) -> int:
    return main(["resolve", "--index-url", index.url, *argv])


def test_build_that_requires_itself(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    index.add("ring", source("ring", ["ring"]))
    assert resolve(index, "ring") == 1
    assert "ring-1.0.tar.gz requires itself to build (ring > ring)" in capsys.readouterr().err


def test_builds_that_require_each_other(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    index.add("hen", source("hen", ["egg"]))
    index.add("egg", source("egg", ["hen"]))
    assert resolve(index, "hen", "egg") == 1
    assert "requires itself to build" in capsys.readouterr().err


def test_wheel_breaks_a_build_cycle(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    index.add("hen", source("hen", ["egg"]))
    index.add("egg", source("egg", ["hen"]), wheel("egg", "0.9"))
    assert resolve(index, "hen") == 1
    assert resolve(index, "hen", "--only-binary", "egg") == 0
    assert "hen==1.0" in capsys.readouterr().out


def test_builds_share_an_environment_only_if_they_need_the_same_wheels(
    index: FixtureIndex, tmp_path: Path
) -> None:
    report = f"{BACKEND}\nopen(%r, 'w').write(os.environ['PYTHONPATH'])\n"
    more = "def get_requires_for_build_wheel(settings): return ['other']"
    index.add("other", wheel("other", "1.0"))
    for name, hook in {"a": "", "b": "", "c": more}.items():
        index.add(name, source(name, ["helper"], report % str(tmp_path / name) + hook))
    assert resolve(index, "a", "b", "c") == 0
    a, b, c = (Path((tmp_path / name).read_text()) for name in "abc")
    assert a == b != c
    assert not a.exists()
    assert not c.exists()


def test_a_backend_gets_the_pinned_version_of_what_it_asks_for(
    index: FixtureIndex, tmp_path: Path
) -> None:
    seen = tmp_path / "seen"
    backend = f"""{BACKEND}
import helper
open({str(seen)!r}, "w").write(helper.__version__)
def get_requires_for_build_wheel(settings): return ["helper"]
"""
    index.add("helper", wheel("helper", "2.0"))
    index.add("extension", source("extension", ["helper==1.0"], backend))
    assert resolve(index, "extension") == 0
    assert seen.read_text() == "1.0"


@pytest.mark.parametrize(
    ("backend", "reason"),
    [
        ("print('needs a Fortran compiler'); raise SystemExit", "needs a Fortran compiler"),
        ("import not_declared", "No module named 'not_declared'"),
        ("import os; os._exit(0)", "cannot call its build backend"),
    ],
)
def test_a_backend_that_gives_no_answer_is_explained(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str], backend: str, reason: str
) -> None:
    index.add("odd", source("odd", [], backend))
    assert resolve(index, "odd") == 1
    assert reason in " ".join(capsys.readouterr().err.split())


def test_stopping_does_not_wait_until_build_requirements_are_unpacked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    processes, started, stopped = BuildProcesses(), threading.Event(), threading.Event()
    in_time = []

    def install(*_: object) -> None:
        started.set()
        in_time.append(stopped.wait(PATIENCE / 3))

    monkeypatch.setattr(wheel_install, "install", install)
    thread = threading.Thread(target=processes.environment, args=([Path("large.whl")], "a"))
    thread.start()
    assert started.wait(PATIENCE)
    processes.stop()
    stopped.set()
    thread.join()
    assert in_time == [True]


@pytest.mark.parametrize(
    ("requires", "cause"),
    [
        (["helper>1"], "no version of helper matches"),
        (["lamp==1.0", "lamp==2.0"], "lamp==1.0 and lamp==2.0 exclude each other"),
        (
            ["shade", "lamp==1.0"],
            "lamp==1.0 and shade are required, but shade 1.0 requires lamp==2.0",
        ),
    ],
)
def test_unsatisfiable_build_requirements(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str], requires: list[str], cause: str
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    index.add("shade", wheel("shade", "1.0", requires=["lamp==2.0"]))
    index.add("src", source("src", requires))
    assert resolve(index, "src") == 1
    _, _, said = capsys.readouterr().err.partition("its build requirements cannot be met: ")
    assert cause in said


def test_backend_output_of_any_kind(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    loud = "import sys\nfor _ in range(8): sys.stdout.buffer.write(b'\\xff' * 1000000)\n"
    index.add("good", source("good", [], loud + BACKEND))
    index.add("bad", source("bad", [], loud + "raise SystemExit('x' * 100000)"))
    assert resolve(index, "good") == 0
    capsys.readouterr()
    assert resolve(index, "bad") == 1
    assert len(capsys.readouterr().err) < 1000


@pytest.mark.skipif(not Path("/proc/self").exists(), reason="looks for a process by its number")
@pytest.mark.timeout(4 * PATIENCE)
@pytest.mark.parametrize("how", ["SIGINT", "SIGKILL"])
def test_builds_stop_when_the_run_ends(index: FixtureIndex, tmp_path: Path, how: str) -> None:
    room = tmp_path / "room"
    room.mkdir()
    told = tmp_path / "pid"
    sleepy = "import os, pathlib, time\n"
    sleepy += f"pathlib.Path({str(told)!r}).write_text(str(os.getpid()))\ntime.sleep(600)\n"
    index.add("slow", source("slow", [], sleepy))
    command = [sys.executable, "-m", "dpip", "resolve", "slow", "--index-url", index.url]
    run = subprocess.Popen(command, env={**os.environ, "TMPDIR": str(room)})
    until(lambda: told.exists() and told.read_text() != "")
    run.send_signal(signal.Signals[how])
    assert run.wait(PATIENCE) == (130 if how == "SIGINT" else -9)
    until(lambda: not Path(f"/proc/{told.read_text()}").exists())
    assert how == "SIGKILL" or not [*room.iterdir(), *tmp_path.glob("cache/dpip-tmp/*")]


def test_archive_bombs_are_not_unpacked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive_metadata, "ALWAYS_UNPACKED", 1_000_000)
    zeros = bytes(3_000_000)
    with tarfile.open(tmp_path / "a-1.tar.gz", "w:gz") as archive:
        member = tarfile.TarInfo("a-1/zeros")
        member.size = len(zeros)
        archive.addfile(member, io.BytesIO(zeros))
    with zipfile.ZipFile(tmp_path / "a-1.zip", "w", zipfile.ZIP_DEFLATED) as packed:
        packed.writestr("a-1/zeros", zeros)
    for name in ("a-1.tar.gz", "a-1.zip"):
        (tmp_path / "room").mkdir(exist_ok=True)
        with pytest.raises(BadMetadata, match="far more"):
            sources.unpack(tmp_path / name, tmp_path / "room", name)
        assert not list((tmp_path / "room").iterdir())


def test_unsupported_metadata_version() -> None:
    with pytest.raises(BadMetadata, match=r"unsupported metadata version '3\.0'"):
        parse(b"Metadata-Version: 3.0\nName: a\nVersion: 1\n", "a")


@pytest.mark.parametrize(
    ("output", "reason"),
    [
        ("error in x setup command: bad specifier\n    pytz>dev\n        ~^",
         "error in x setup command: bad specifier pytz>dev"),
        ("  File 'setup.py', line 1\n    print 1\n    ^\nSyntaxError: missing parentheses",
         "SyntaxError: missing parentheses"),
        ("Error: pg_config executable not found.\n\nFor further information see\n<the manual>",
         "Error: pg_config executable not found."),
        ("meson.build:1:0: ERROR: Unknown compiler(s)\n\nA full log is at /tmp",
         "meson.build:1:0: ERROR: Unknown compiler(s)"),
        ("install the compiler first\n  ^^^", "install the compiler first"),
        ("^", ""),
    ],
)  # fmt: skip
def test_reason_of_a_failed_build(output: str, reason: str) -> None:
    assert error_in(output.splitlines()) == reason


def test_a_failed_build_is_explained_and_tried_again(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = tmp_path / "log"
    backend = f"open({str(log)!r}, 'a').write('x')\nraise RuntimeError('no compiler')\n"
    index.add("src", source("src", [], backend))
    for _ in range(2):
        assert resolve(index, "src") == 1
        assert "RuntimeError: no compiler" in capsys.readouterr().err
    assert log.read_text() == "xx"


def test_impossible_requirements_are_found_without_builds(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = tmp_path / "log"
    index.add("a", source("a", [], f"open({str(log)!r}, 'a').write('x')\n" + BACKEND))
    elsewhere = replace(wheel("mac", "1.0"), filename="mac-1.0-cp39-cp39-macosx_11_0_arm64.whl")
    index.add("mac", elsewhere)
    assert resolve(index, "a", "mac") == 1
    assert "mac 1.0 has no wheel" in capsys.readouterr().err
    assert not log.exists()
