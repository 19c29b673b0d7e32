"""A forked dpip behaves like a new one, and is used only where it can."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib import warm_start
from tests.lib.nodes import dpip
from tests.lib.waiting import until
from tests.lib.warm_start import DPIP

from dpip.base.system.processes import launch_of, start_time
from dpip.ipc.process import read_record

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not Path("/proc/self/ns").exists(), reason="only Linux has forks"),
]

RUN = (*DPIP, "run", "--no-node", "--", "bash", "-c")
SHOW_DPIP = "cat /proc/$PPID/cmdline"
WARM = "--be-the-warm-process"


def test_a_fork_has_the_surroundings_of_its_stand_in(tmp_path: Path) -> None:
    with (tmp_path / "file").open("w") as file:
        script = f"cat; pwd; umask; echo $ADDED; echo 3 >&{file.fileno()}; {SHOW_DPIP} >&2; exit 7"
        done = subprocess.run(
            [*RUN, script], input="input\n", cwd=tmp_path, umask=0o027, pass_fds=[file.fileno()],
            env=os.environ | {"ADDED": "ä", "PYTHON": "as make exports it"},
            capture_output=True, encoding="utf-8", check=False,
        )  # fmt: skip
    assert WARM in done.stderr
    assert (done.returncode, done.stdout) == (7, f"input\n{tmp_path}\n0027\nä\n")
    assert (tmp_path / "file").read_text() == "3\n"


@pytest.mark.parametrize("change", ["export PYTHONPATH=/none", "ulimit -n 200", "trap '' USR1"])
def test_what_a_fork_cannot_take_over_gets_a_new_python(change: str) -> None:
    shown = subprocess.check_output(["bash", "-c", f'{change}; "$@"', "bash", *RUN, SHOW_DPIP])
    assert shown.startswith(os.fsencode(sys.executable) + b"\0-P\0-m\0dpip\0")


def test_the_warm_process_is_replaced_after_a_change_to_this_one() -> None:
    before = signal.signal(signal.SIGUSR2, signal.SIG_IGN)
    try:
        warm_start.start()  # as before each test
        assert WARM.encode() in subprocess.check_output([*RUN, SHOW_DPIP])
    finally:
        signal.signal(signal.SIGUSR2, before)


def test_a_fork_takes_over_a_raised_limit_of_open_files() -> None:
    script = f"{SHOW_DPIP}; test $(ulimit -Sn) = $(ulimit -Hn)"
    raising = ["bash", "-c", 'ulimit -Sn hard; "$@"', "bash"]
    assert WARM.encode() in subprocess.check_output([*raising, *RUN, script])


@pytest.mark.parametrize(("name", "code"), [("SIGTERM", 143), ("SIGKILL", -9)])
def test_a_signal_reaches_the_fork(name: str, code: int) -> None:
    command = [*RUN, "echo $PPID; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as stand_in:
        assert stand_in.stdout is not None
        fork = int(stand_in.stdout.readline())
        stand_in.send_signal(signal.Signals[name])
        assert stand_in.wait() == code
        until(lambda: start_time(fork) is None)


def test_a_node_that_a_command_starts_is_a_fork(tmp_path: Path) -> None:
    assert dpip("run", "--", "true", DPIP_PORT="0").returncode == 0
    record = read_record(tmp_path / "dpip-home")
    assert record is not None
    launch = launch_of(record.pid)
    assert launch is not None
    assert WARM in launch[0]
