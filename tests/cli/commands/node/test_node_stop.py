"""A node is stopped whatever its state, and no other process ever is."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.nodes import dpip, node_process
from tests.lib.timeouts import expiring
from tests.lib.waiting import until

from dpip import settings
from dpip.base.system.processes import is_suspended, start_time
from dpip.client.node import control
from dpip.home import Home, prepare
from dpip.ipc.process import home_lock, is_locked

pytestmark = [
    pytest.mark.process,
    pytest.mark.unforked,
    pytest.mark.skipif(sys.platform == "win32", reason="it needs signals"),
]


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setenv("DPIP_PORT", "0")
    yield settings.find_home()
    dpip("node", "stop")


@contextlib.contextmanager
def process(code: str, *argv: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run some Python, and keep its process waiting afterwards."""
    command = [sys.executable, "-c", f"{code}\nprint(flush=True); input()", *argv]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        child.stdout.readline()
        try:
            yield child
        finally:
            child.kill()


def test_a_node_is_found_and_stopped_without_proc(home: Path) -> None:
    script = """
        mount -t tmpfs none /proc
        "$0" -m dpip node start && "$0" -m dpip status && "$0" -m dpip node stop
    """
    unshare = ["unshare", "--map-root-user", "--mount"]
    if sys.platform != "linux" or subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("it needs Linux with namespaces")
    done = subprocess.run(
        [*unshare, "sh", "-c", script, sys.executable], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "Stopped http" in done.stdout
    assert not is_locked(home)


def test_stop_fails_for_a_node_that_it_cannot_reach(home: Path) -> None:
    with home_lock(home), process("") as other:
        record = {"pid": other.pid, "started": "", "url": "http://127.0.0.1:9"}
        Home(home).node_record.write_text(json.dumps(record))
        assert dpip("node", "stop").returncode == 6
        assert other.poll() is None


@pytest.mark.promise(name="command-settings")
@pytest.mark.parametrize("started", ["its own", "1", ""])
def test_the_process_of_a_false_record_is_left_alone(home: Path, started: str) -> None:
    prepare(home)
    with process("") as other:
        time = start_time(other.pid) if started == "its own" else started
        record = {"pid": other.pid, "started": time, "url": "http://127.0.0.1:9"}
        Home(home).node_record.write_text(json.dumps(record))
        assert dpip("node", "stop").stdout.startswith("No node runs")
        assert other.poll() is None


def test_commands_do_not_wait_for_a_suspended_node(home: Path) -> None:
    pid = control.start(settings.load(), ["--offline"]).pid

    def while_suspended(*argv: str) -> subprocess.CompletedProcess[str]:
        os.kill(pid, signal.SIGSTOP)
        until(lambda: is_suspended(pid))
        return dpip(*argv)

    status, doctor = while_suspended("status"), while_suspended("doctor")
    assert (status.returncode, doctor.returncode) == (6, 1)
    assert "is suspended" in status.stderr
    assert "is suspended" in doctor.stdout
    assert is_suspended(pid), "they only look"
    block = ("block", "lamp", "--why", "it steals")
    for argv in (block, ("run", "--", sys.executable, "-c", ""), ("node", "stop")):
        done = while_suspended(*argv)
        assert (done.returncode, "was suspended" in done.stderr) == (0, True), done.stderr
    assert Home(home).log.read_text().endswith(": stopped\n"), "it was not killed"


def test_a_node_that_does_not_stop_is_killed(home: Path) -> None:
    hanging = """
import contextlib, pathlib, signal, sys
from dpip.ipc.process import home_lock, node_record
signal.signal(signal.SIGTERM, signal.SIG_IGN)
home, held = pathlib.Path(sys.argv[1]), contextlib.ExitStack()
held.enter_context(home_lock(home))
held.enter_context(node_record(home, "http://127.0.0.1:9"))
"""
    with process(hanging, str(home)) as node:
        stopped = dpip("node", "stop", "--json", **expiring(node_stop=0))
        assert json.loads(stopped.stdout) == {"stopped": node.pid}
        assert node.wait() == -signal.SIGKILL


def test_a_node_that_cannot_be_asked_is_restarted_with_its_options(home: Path) -> None:
    old = control.start(settings.load(), ["--offline"])
    # The node refuses this command now, as one does that is too old for it.
    Home(home).owner_key.unlink()
    assert "run `dpip node restart`" in dpip("block", "lamp", "--why", "it steals").stderr
    assert dpip("node", "restart").returncode == 0
    status = json.loads(dpip("status", "--json").stdout)
    assert (status["pid"] == old.pid, status["offline"]) == (False, True)


def test_a_node_gets_the_time_to_stop_that_it_was_started_with(home: Path) -> None:
    with node_process(home, "--offline", DPIP_STOP_TIMEOUT="1h") as server:
        assert dpip("node", "stop", **expiring(node_stop=0)).returncode == 0
        assert server.process.wait() == 0


def test_a_node_whose_record_was_deleted_is_reached_and_stopped(home: Path) -> None:
    started = json.loads(dpip("node", "start", "--json").stdout)
    Home(home).node_record.unlink()
    assert json.loads(dpip("status", "--json").stdout)["url"] == started["url"]
    Home(home).node_record.write_text("")
    until(Home(home).node_record.read_text)
    Home(home).node_record.write_text('{"pid": [], "started": "1", "url": "http://127.0.0.1:9"}')
    until(lambda: started["url"] in dpip("status", "--json").stdout)
    Home(home).node_record.unlink()
    assert json.loads(dpip("node", "stop", "--json").stdout)["stopped"] == started["pid"]
    assert not is_locked(home)
    assert not Home(home).node_record.exists()
