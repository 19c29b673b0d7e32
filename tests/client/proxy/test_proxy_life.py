"""The proxy of `dpip run` outlasts its node, its command, and dpip itself."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.features.guard.records import aged
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip import __version__, settings
from dpip.base.errors import NotRunning
from dpip.client.node import control, on_demand, queries
from dpip.home import Home
from dpip.ipc.admin import NODE_SETTINGS
from dpip.ipc.process import RunningNode, is_locked, read_record

pytestmark = [pytest.mark.process, pytest.mark.unforked]
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="elsewhere it ends with the command")
OLD, NEW = aged(wheel("lamp", "1.0"), 20), aged(wheel("lamp", "2.0"), 1)
TOOL = """
import os, sys, urllib.request as client
print(os.environ["HTTPS_PROXY"], os.environ["SSL_CERT_FILE"], flush=True)
headers = {"Accept": "text/html", "User-Agent": "pip/1"}
for url in sys.stdin:
    try:
        print(client.urlopen(client.Request(url, None, headers)).read(), flush=True)
    except OSError as error:
        print(error, flush=True)
"""
"""Requests each URL on its standard input, as a package tool."""


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with FixtureIndex() as found:
        found.add("lamp", OLD, NEW)
        monkeypatch.chdir(tmp_path)
        for name, value in {"PIP_INDEX_URL": found.url, "DPIP_PORT": "0"}.items():
            monkeypatch.setenv(name, value)
        yield found
        with contextlib.suppress(NotRunning):
            control.stop(home())


def home() -> Path:
    return Path(os.environ["DPIP_HOME"])


@dataclass
class Tool:
    dpip: subprocess.Popen[str]
    port: int = 0
    bundle: Path = Path()

    def say(self, line: str | None) -> str:
        assert self.dpip.stdin is not None
        assert self.dpip.stdout is not None
        if line is not None:
            print(line, file=self.dpip.stdin, flush=True)
        return str(self.dpip.stdout.readline())

    def finish(self) -> str:
        """End the tool; return dpip's messages."""
        return self.dpip.communicate(timeout=60)[1]


@contextlib.contextmanager
def running(*command: str, **environ: str) -> Iterator[Tool]:
    with subprocess.Popen(
        [sys.executable, "-m", "dpip", "run", "--", *(command or [sys.executable, "-c", TOOL])],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, **environ},
    ) as process:
        tool = Tool(process)
        url, _, bundle = tool.say(None).strip().partition(" ")
        tool.port, tool.bundle = urlsplit(url).port or 0, Path(bundle)
        yield tool


def kill_node() -> RunningNode:
    found = queries.running(home())
    os.kill(found.pid, signal.SIGKILL)
    until(lambda: read_record(home()) is None and not is_locked(home()))
    return found


@pytest.mark.promise(name="no-bypass")
def test_a_killed_node_is_restarted_with_the_locked_files_of_the_command(
    index: FixtureIndex,
) -> None:
    Path("locked.txt").write_text(f"lamp==2.0 --hash=sha256:{NEW.sha256}\n")
    index.add("lamp", newest := aged(wheel("lamp", "3.0"), 0.5))
    with running(sys.executable, "-c", TOOL, "locked.txt", DPIP_COOLDOWN="7 days") as tool:
        port = urlsplit(kill_node().url).port
        with socket.create_server(("127.0.0.1", port)) as stranger, ThreadPoolExecutor() as pool:
            answer = pool.submit(tool.say, f"{index.url}lamp/")
            stranger.settimeout(60)
            with stranger.accept()[0] as connection:
                assert connection.recv(2**16).startswith(b"GET /proof?")
            page = answer.result(60)
        assert (NEW.filename in page, newest.filename in page) == (True, False)
        assert "hidden from the resolver: lamp 3.0" in tool.finish()


@pytest.mark.promise(name="no-bypass")
def test_the_node_of_another_command_does_not_replace_a_killed_one(index: FixtureIndex) -> None:
    with running(DPIP_COOLDOWN="7 days") as tool:
        port = urlsplit(kill_node().url).port or 0
        with node(home(), port=port):
            assert "502" in tool.say(f"{index.url}lamp/")
            assert "DPIP_COOLDOWN would change it for everybody" in tool.finish()


@pytest.mark.promise(name="no-bypass")
def test_a_node_with_options_is_not_replaced_by_one_without(index: FixtureIndex) -> None:
    with node_process(home(), "--offline") as offline, running() as tool:
        offline.kill()
        assert "502" in tool.say(f"{index.url}lamp/")
        assert "a new one would lack its offline; start it as before" in tool.finish()
    assert index.requests == []


@pytest.mark.promise(name="no-bypass")
def test_a_node_is_not_replaced_by_one_with_settings_that_it_never_read(
    index: FixtureIndex,
) -> None:
    assert dpip("config", "set", "cooldown", "7 days").returncode == 0
    with node_process(home()) as guarded:
        Home(home()).config.write_text("")
        with running() as tool:
            guarded.kill()
            assert "502" in tool.say(f"{index.url}lamp/")
            assert "a new one would lack its cooldown" in tool.finish()


def test_without_rules_a_node_that_cannot_be_restarted_is_passed_by(index: FixtureIndex) -> None:
    with running() as tool:
        kill_node()
        Home(home()).config.write_text("host = '192.0.2.1'\n")
        assert NEW.filename in tool.say(f"{index.url}lamp/")
        assert tool.finish() == "dpip: not cached: responses from 127.0.0.1\n"


def change_record(**fields: object) -> RunningNode:
    path = Home(home()).node_record
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))
    return queries.running(home())


def make_outdated() -> RunningNode:
    return change_record(version="0.0.0.dev0")


@pytest.mark.promise(name="no-bypass")
@pytest.mark.full_except("of a command")
@pytest.mark.parametrize("flags", [None, ["--offline"]], ids=["of a command", "shared"])
def test_an_outdated_node_is_restarted(index: FixtureIndex, flags: list[str] | None) -> None:
    loaded = settings.load()
    _ = control.start(loaded, flags) if flags else on_demand.ensure_running(loaded)
    old, new = make_outdated(), on_demand.ensure_running(loaded)
    assert (new.pid == old.pid, new.version) == (False, __version__)
    assert queries.health(new.url)["offline"] == bool(flags)


@pytest.mark.promise(name="no-bypass")
def test_an_outdated_node_that_dpip_cannot_restart_is_reported(index: FixtureIndex) -> None:
    with node(home()):
        make_outdated()
        warning = f"warning: the node still runs dpip 0.0.0.dev0, not {__version__}"
        warning += ": run `dpip node restart`"
        assert dpip("run", "--", sys.executable, "-c", "").stderr == f"dpip: {warning}\n"
        assert warning in dpip("doctor").stdout


@pytest.mark.promise(name="no-bypass")
@pytest.mark.full
def test_other_code_of_the_same_version_is_outdated(index: FixtureIndex, tmp_path: Path) -> None:
    copy = tmp_path / "other" / "dpip"
    shutil.copytree(Path(settings.__file__).parent, copy)
    control.start(settings.load(), ["--offline"], {**os.environ, "PYTHONPATH": str(copy.parent)})
    assert "status: ok" in dpip("status").stdout, "another installation of the same code"
    control.stop(home())
    with (copy / "base" / "units.py").open("a") as file:
        file.write("# An edit.\n")
    environ = {**os.environ, "PYTHONPATH": str(copy.parent)}
    old = control.start(settings.load(), ["--offline"], environ)
    status, doctor = dpip("status").stdout, dpip("doctor")
    assert "status: outdated" in status
    assert "hint: run `dpip node restart`" in status
    assert (doctor.returncode, "another build of dpip" in doctor.stdout) == (1, True)
    # As an upgrade does, so that the next node has the code of the commands.
    shutil.copy(Path(settings.__file__).parent / "base" / "units.py", copy / "base")
    assert dpip("block", "lamp", "--why", "it steals").returncode == 0
    new = json.loads(dpip("status", "--json").stdout)
    assert (new["pid"] == old.pid, new["offline"], new["status"]) == (False, True, "ok")


LEAVE_BEHIND = {
    # Python closes the descriptors that it does not know.
    "by its environment": f"""
import subprocess, sys
subprocess.Popen([sys.executable, "-c", {TOOL!r}])
""",
    "by its descriptors": f"""
import os, sys
setup = f"import os; os.environ.update({{dict(os.environ)!r}})"
os.spawnve(os.P_NOWAIT, sys.executable, [sys.executable, "-c", setup + {TOOL!r}], {{}})
""",
}


@pytest.mark.promise(name="other-users")
@pytest.mark.full_except("by its descriptors")
@on_linux
@pytest.mark.parametrize("known", [*LEAVE_BEHIND, "dpip is killed"])
def test_a_program_that_outlives_dpip_keeps_its_network(index: FixtureIndex, known: str) -> None:
    with running(sys.executable, "-c", LEAVE_BEHIND.get(known, TOOL)) as tool:
        if known not in LEAVE_BEHIND:
            tool.dpip.kill()
        tool.dpip.wait(60)
        assert NEW.filename in tool.say(f"{index.url}lamp/")
        assert tool.bundle.is_relative_to(home()), "nobody else can put a file in its place"
        assert tool.bundle.exists()
        assert tool.finish() == ""
        until(lambda: not tool.bundle.parent.exists())


@on_linux
def test_dpip_waits_for_the_process_of_its_proxy(index: FixtureIndex) -> None:
    """In a container without an init process, nobody else would: each run would leave a zombie."""
    on_demand.ensure_running(settings.load())
    # On a busy machine, the command ends before the forked proxy has begun to run.
    code = "import os, time; os.register_at_fork(after_in_child=lambda: time.sleep(0.3));"
    code += "from dpip.__main__ import main; main(['run', 'true']); os.wait()"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert "No child processes" in done.stderr


@on_linux
def test_the_proxy_keeps_no_pipe_of_its_caller_open(index: FixtureIndex) -> None:
    """A shell waits for the end of `$(dpip run …)`, and gives `<(…)` as an open file."""
    (given, giving), (wait, release) = os.pipe(), os.pipe()
    os.write(giving, b"from a pipe")
    os.close(giving)
    script = f"cat /dev/fd/{given}; cat /dev/fd/{wait} >/dev/null 2>&1 &"
    command = [sys.executable, "-m", "dpip", "run", "--", "sh", "-c", script]
    try:
        done = subprocess.run(
            command, capture_output=True, pass_fds=(given, wait), timeout=60, check=True
        )
        assert done.stdout == b"from a pipe"
        assert list(Home(home()).tools.glob("dpip-*"))
    finally:
        for descriptor in (given, wait, release):
            os.close(descriptor)


@pytest.mark.promise(name="command-settings")
def test_a_shared_node_refuses_any_variable_that_it_would_ignore(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    with node(home()):
        monkeypatch.setenv("DPIP_MAX_FILE_SIZE", "1MB")
        with pytest.raises(on_demand.SettingsDiffer, match="DPIP_MAX_FILE_SIZE"):
            on_demand.ensure_running(settings.load())


def test_a_variable_is_compared_with_what_a_shared_node_has_now(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The record of a node says how it has started, but some settings change while it runs."""
    assert dpip("config", "set", "peer_port", "4801").returncode == 0
    with node_process(home()):
        assert dpip("config", "set", "peer_port", "4802").returncode == 0
        monkeypatch.setenv("DPIP_PEER_PORT", "4802")
        on_demand.ensure_running(settings.load())
        monkeypatch.setenv("DPIP_PEER_PORT", "4801")
        with pytest.raises(on_demand.SettingsDiffer, match="DPIP_PEER_PORT"):
            on_demand.ensure_running(settings.load())


def test_a_node_whose_record_has_digests_of_settings_is_restarted(index: FixtureIndex) -> None:
    """Earlier builds of dpip wrote three more fields into `node.json`."""
    earlier = {"settings": {"offline": "0" * 64}, "live_settings": ["lan"], "config_state": ""}
    loaded = settings.load()
    control.start(loaded, ["--offline"])
    old = change_record(code_state="earlier", code_digest="earlier", **earlier)
    assert on_demand.ensure_running(loaded).pid != old.pid
    assert queries.admin(home()).get(NODE_SETTINGS)["offline"] == "True"
    assert earlier.keys().isdisjoint(json.loads(Home(home()).node_record.read_text()))


def test_the_address_of_one_command_is_not_kept_for_the_next(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOST", "localhost")
    assert urlsplit(on_demand.ensure_running(settings.load()).url).hostname == "localhost"
    monkeypatch.delenv("DPIP_HOST")
    assert urlsplit(on_demand.ensure_running(settings.load()).url).hostname == "127.0.0.1"
