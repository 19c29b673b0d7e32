"""After `dpip setup`, a missing node comes back or explains itself."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cli.commands.new_user import in_new_shell, index, pip, run, user
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, dpip_without_root, node
from tests.lib.ports import free_port
from tests.lib.timeouts import expiring
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.warm_start import DPIP
from tests.lib.wheels import wheel

from dpip.base.system import services
from dpip.base.system.locks import try_lock
from dpip.base.system.processes import is_suspended
from dpip.home import Home
from dpip.ipc.process import is_locked, read_record
from dpip.settings import find_home

__all__ = ["index", "user"]
pytestmark = [pytest.mark.process, pytest.mark.usefixtures("user")]
UV_INSTALL = ("uv", "pip", "install", "--dry-run", "--target", "there", "demo")


@pytest.fixture
def installation(tmp_path: Path) -> Path:
    """A link to dpip's environment. Removing it uninstalls the dpip that `installed` runs."""
    link = tmp_path / "dpip's tool"
    link.symlink_to(sys.prefix)
    return link


def installed(installation: Path, *argv: str) -> None:
    done = run(str(installation / "bin" / "python"), "-m", "dpip", *argv)
    assert done.returncode == 0, done.stderr


def kill_node() -> None:
    record = read_record(find_home())
    assert record is not None
    os.kill(record.pid, signal.SIGKILL)
    until(lambda: read_record(find_home()) is None and not is_locked(find_home()))


def test_a_slow_node_is_announced_and_outlives_the_command_that_gives_up(tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    os.mkfifo(gate)
    code = f"import sys\nif '--background' in sys.orig_argv: open({str(gate)!r}).read()"
    (tmp_path / "sitecustomize.py").write_text(code)
    slow = os.environ | {"PYTHONPATH": str(tmp_path), "DPIP_PORT": "0"}
    start = [*DPIP, "node", "start"]
    environ = slow | expiring(silent_node_start=0)
    with subprocess.Popen(start, env=environ, stderr=subprocess.PIPE, text=True) as waiting:
        assert waiting.stderr is not None
        assert "starting the node" in waiting.stderr.readline()
        gate.write_text("")
        assert waiting.wait() == 0
    kill_node()

    environ = slow | expiring(node_start=0)
    done = subprocess.run(start, env=environ, capture_output=True, text=True, check=False)
    assert "is still starting" in done.stderr
    gate.write_text("")
    until(lambda: dpip("status").returncode == 0)


@pytest.mark.full
@pytest.mark.parametrize("obstacle", ["hung Python", "slow node", "held lock"])
def test_a_new_shell_does_not_wait_for_long(user: Path, tmp_path: Path, obstacle: str) -> None:
    assert dpip("setup", **expiring(new_shell=1)).returncode == 0
    kill_node()
    with contextlib.ExitStack() as stack:
        gate = tmp_path / "gate"
        stack.callback(try_lock(gate))
        if obstacle == "held lock":
            (users := Home(find_home()).node_users).mkdir(exist_ok=True)
            stack.callback(try_lock(users / "users.lock"))
        else:
            word = "--background" if obstacle == "slow node" else "--version"
            wait = f"fcntl.flock(open({str(gate)!r}), fcntl.LOCK_SH)"
            code = f"import fcntl, sys\nif {word!r} in sys.orig_argv: {wait}"
            (tmp_path / "sitecustomize.py").write_text(code)
        # Like a login bash, this reads the startup file twice. `run` also waits for its pipes.
        shell = run("env", f"PYTHONPATH={tmp_path}", "sh", "-euc", ". ~/.profile; . ~/.profile")
    assert (shell.returncode, shell.stderr.count("The node is not ready yet")) == (0, 1)
    assert "indexes are off" in shell.stderr
    # The start has gone on.
    until(lambda: read_record(find_home()))
    assert in_new_shell(*DPIP, "doctor").returncode == 0


@pytest.mark.full
def test_a_new_shell_names_a_data_directory_that_cannot_be_read() -> None:
    assert dpip("setup").returncode == 0
    kill_node()
    find_home().chmod(0)
    hint = dpip_without_root("node", "start", "--for-shell").stderr.split("`")[1]
    assert run("sh", "-c", hint).returncode == 0
    assert dpip_without_root("node", "start", "--for-shell").returncode == 0


@pytest.mark.full
def test_a_new_shell_resumes_a_suspended_node() -> None:
    assert dpip("setup").returncode == 0
    record = read_record(find_home())
    assert record is not None
    os.kill(record.pid, signal.SIGSTOP)
    until(lambda: is_suspended(record.pid))
    assert "was suspended; it now goes on" in in_new_shell("true").stderr
    assert not is_suspended(record.pid)


@pytest.mark.full_except("variables")
@pytest.mark.parametrize("way", ["variables", "file"])
def test_tools_name_dpip_until_the_next_shell_starts_the_node(user: Path, way: str) -> None:
    assert dpip("setup", "--uv", way).returncode == 0
    variables = in_new_shell("env", "-0").stdout.split("\0")
    kill_node()
    assert "/dpip/simple/demo/" in pip("download", "--retries", "1", "demo").stderr
    of_uv = [each for each in variables if each.startswith("UV_PROXY")]
    assert "/dpip/upstream/" in run("env", *of_uv, *UV_INSTALL).stderr

    # After a reboot, another process may have the node's ID.
    record = Home(find_home()).node_record
    record.write_text(json.dumps(json.loads(record.read_text()) | {"pid": os.getpid()}) + "\n")
    # This shell lacks the proxy that leads to the index, and has settings of its own.
    bare = ("env", "-i", f"HOME={user}", "DPIP_OFFLINE=1", "PYTHONHOME=/another")
    shell = run(*bare, "/bin/sh", "-euc", ". ~/.profile")
    assert (shell.returncode, shell.stdout) == (0, "")
    assert "+ demo==1.0" in run("env", *of_uv, *UV_INSTALL).stderr
    assert "-m dpip" not in run("sh", "-x", str(user / ".config/uv/dpip-check.sh")).stderr


@pytest.mark.full_except("sh-variables")
@pytest.mark.parametrize("case", ["sh-variables", "bash-file", "zsh-variables", "fish-variables"])
def test_a_new_shell_asks_no_other_program_on_the_nodes_port(user: Path, case: str) -> None:
    name, way = case.split("-")
    if (shell := shutil.which(name)) is None:
        pytest.skip(f"{name} is not installed")
    port, load = free_port(), f". {user}/.config/uv/dpip.sh"
    assert dpip("setup", "--uv", way, "--port", str(port)).returncode == 0
    kill_node()
    install = f"{sys.executable} -m pip download demo || {' '.join(UV_INSTALL)}"
    with FixtureIndex(port=port) as stranger:
        done = run(shell, "-c", f"{load}; env -0; {install} >&2")
    assert [seen.path for seen in stranger.requests if "demo" in seen.path] == []
    assert done.returncode != 0
    assert "indexes are off in this shell" in done.stderr

    # A shell that has inherited those variables loses them once the node is back.
    inherited = [line for line in done.stdout.split("\0") if line.endswith("=1")]
    assert "PIP_NO_INDEX=1" in inherited
    done = run("env", *inherited, shell, "-c", f"{load}; {install.replace('||', '&&')}")
    assert done.returncode == 0, done.stderr


@pytest.mark.full
def test_a_node_on_another_port_does_not_count() -> None:
    assert dpip("setup").returncode == 0
    kill_node()
    assert dpip("node", "start", "--port", str(free_port())).returncode == 0
    done = in_new_shell("printenv", "PIP_NO_INDEX")
    assert done.stdout == "1\n"
    assert "does not listen on port" in done.stderr
    undone = in_new_shell(*DPIP, "setup", "--undo")
    assert "`unset UV_PROXY_INDEX PIP_NO_INDEX UV_OFFLINE UV_PREVIEW_FEATURES`" in undone.stdout


def test_a_new_terminal_says_when_the_person_has_to_sign_in_again(user: Path) -> None:
    def in_terminal() -> bytes:
        screen, terminal = os.openpty()
        # Like a login bash, this reads the startup file twice.
        script = ". ~/.profile; . ~/.profile; echo ready >&2"
        with os.fdopen(screen, "rb", buffering=0) as output, os.fdopen(terminal, "wb") as stderr:
            subprocess.run(["/bin/sh", "-ec", script], stderr=stderr, check=True)
            shown = b""
            while b"ready" not in shown:
                shown += output.read(4096)
        return shown

    assert dpip("setup").returncode == 0
    assert in_terminal().strip() == b"ready"
    mark = Home(find_home()).renewal_refused_mark
    mark.parent.mkdir()
    mark.touch()
    assert in_terminal().count(b"To sign in again, run `dpip join`.") == 1
    assert run("/bin/sh", "-ec", f". {user}/.profile").stderr == ""
    kill_node()
    assert in_terminal().count(b"To sign in again, run `dpip join`.") == 1


def test_a_shell_leaves_the_start_to_the_service_manager(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (unit := tmp_path / "dpip.service").touch()
    monkeypatch.setattr(services, "file_of", lambda _: unit)
    (tmp_path / "bin" / "systemctl").write_text(f'#!/bin/sh\necho "$@" > {tmp_path}/asked\n')
    assert "moved or replaced" in dpip("node", "start", "--for-shell").stderr
    assert dpip("config", "set", "port", "9").returncode == 0
    Home(find_home()).setup_record.write_text('{"port": 9}')
    done = dpip("node", "start", "--for-shell", **expiring(node_settling=0.01))
    assert "pip and uv need dpip's node, but its service" in done.stderr
    assert "start dpip.service" in (tmp_path / "asked").read_text()
    assert read_record(find_home()) is None


@pytest.mark.full
@pytest.mark.parametrize(
    ("shell", "way"), [("bash", "file"), ("zsh", "variables"), ("fish", "variables")]
)
def test_after_an_uninstall_uv_works_and_pip_conf_says_what_to_delete(
    user: Path, installation: Path, shell: str, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if (path := shutil.which(shell)) is None:
        pytest.skip(f"{shell} is not installed")
    monkeypatch.setenv("SHELL", path)
    installed(installation, "setup", "--uv", way)
    assert dpip("block", "six", "--why", "a trial").returncode == 0
    assert dpip("block", "--undo", "six").returncode == 0
    kill_node()
    installation.unlink()
    done = run(path, "-ic" if shell == "bash" else "-c", " ".join(UV_INSTALL))
    config = user / ".config" / "pip" / "pip.conf"
    assert "+ demo==1.0" in done.stderr
    assert str(config) in done.stderr
    assert "delete the two lines `index-url` with /dpip/" in config.read_text()
    lines = config.read_text().splitlines(keepends=True)
    config.write_text("".join(x for x in lines if not x.startswith(("index-url", "trusted-host"))))
    assert pip("download", "demo").returncode == 0


@pytest.mark.promise(name="no-bypass")
@pytest.mark.full_except("block")
@pytest.mark.parametrize("rule", ["block", "cooldown", "route", "upload", "team", "editor"])
def test_with_rules_no_tool_bypasses_an_uninstalled_node(
    tmp_path: Path, installation: Path, rule: str
) -> None:
    installed(installation, "setup")
    kill_node()
    if rule == "upload":
        with node(find_home(), port=0) as running:
            assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
    elif rule == "editor":
        config = Home(find_home()).config
        config.write_text(f'cooldown = "7d"\n{config.read_text()}')
    elif rule == "team":
        with node(tmp_path / "server", port=0) as server:
            installed(installation, "join", dpip("invite", "--home", str(server.home)).stdout)
        kill_node()
        shutil.rmtree(find_home())
    else:
        commands = {
            "block": "block six --why steals",
            "cooldown": "config set cooldown 7d",
            "route": "rules route set acme private",
        }
        assert dpip(*commands[rule].split()).returncode == 0
    installation.unlink()
    done = in_new_shell(*UV_INSTALL)
    assert done.returncode != 0
    assert "network was disabled" in done.stderr
    assert "dpip setup --undo" in done.stderr


def stop_as_systemd(pid_file: Path) -> str:
    """Return shell code that sends SIGTERM to a service, and waits until it has ended."""
    pid = f"$(cat {pid_file})"
    return f"kill {pid}; while ps -o stat= -p {pid} | grep -qv Z; do sleep 0.05; done"


@pytest.mark.full
def test_a_changed_setting_restarts_the_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (unit := tmp_path / "dpip.service").touch()
    monkeypatch.setattr(services, "file_of", lambda _: unit)
    (tmp_path / "bin" / "systemctl").write_text(f"""#!/bin/sh
        case "$*" in
            *show*) cat {tmp_path}/pid;;
            *stop*) {stop_as_systemd(tmp_path / "pid")};;
            *) {" ".join(DPIP)} node run --port 0 > /dev/null 2>&1 & echo $! > {tmp_path}/pid;;
        esac""")
    services.start(unit)
    until(lambda: read_record(find_home()))
    url = "https://repo.invalid/simple/"
    assert "Restarted the node" in dpip("config", "set", "index_url", url).stderr
    assert f"upstream: {url}" in dpip("status").stdout
    assert dpip("setup", "--undo").stdout == "Nothing to undo\n"
    assert unit.exists()


@pytest.mark.full
@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_restart_gives_the_service_the_proxy_of_the_new_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_stopped: bool
) -> None:
    """Like systemd, this service manager gives the node only the variables in the unit."""
    unit = tmp_path / "dpip.service"
    monkeypatch.setattr(services, "file_of", lambda _: unit)
    (tmp_path / "bin" / "systemctl").write_text(f"""#!/bin/sh
        case "$*" in
            *MainPID*) cat {tmp_path}/pid;;
            *stop*|*disable*) {stop_as_systemd(tmp_path / "pid")};;
            *enable*|*start*)
                unset HTTPS_PROXY https_proxy
                eval "$(sed -n 's/^Environment=/export /p' {unit})"
                {" ".join(DPIP)} node run > /dev/null 2>&1 & echo $! > {tmp_path}/pid;;
        esac""")
    office = f"http://127.0.0.1:{free_port()}"
    netrc = str(tmp_path / "100% own")
    assert dpip("setup", HTTPS_PROXY=office, https_proxy=office, NETRC=netrc).returncode == 0
    assert office in unit.read_text()
    assert pip("download", "demo").returncode != 0
    if is_stopped:
        dpip("node", "stop")
    assert dpip("node", "restart").returncode == 0
    assert services.variables_in(unit)["NETRC"] == netrc
    assert pip("download", "demo").returncode == 0
    assert office not in unit.read_text()
    assert dpip("setup", "--port", str(free_port()), NETRC=netrc).returncode == 0
    assert pip("download", "demo").returncode == 0


@pytest.mark.full
def test_a_key_that_was_removed_from_uv_toml_needs_a_new_setup(installation: Path) -> None:
    installed(installation, "setup", "--uv", "file")
    kill_node()
    installation.unlink()
    assert "then run `dpip setup --uv file`" in in_new_shell("true").stderr


@pytest.mark.full
def test_installing_dpip_again_is_enough_after_its_python_was_removed(installation: Path) -> None:
    installed(installation, "setup")
    kill_node()
    installation.unlink()
    assert "install dpip again: nothing else is needed" in in_new_shell("true").stderr
    installation.symlink_to(sys.prefix)
    done = in_new_shell(sys.executable, "-m", "pip", "download", "demo")
    assert done.returncode == 0, done.stderr


@pytest.mark.full
def test_the_note_after_an_uninstall_has_all_steps(installation: Path) -> None:
    installed(installation, "setup")
    record = read_record(find_home())
    assert record is not None
    installation.unlink()
    note = in_new_shell("true").stderr
    assert "`UV_OFFLINE=0 UV_PROXY_INDEX= uv tool install --no-config .`" in note
    assert "marked as replaced" in note
    assert f"`kill {record.pid}`" in note


@pytest.mark.full
def test_each_login_shows_the_note_once(user: Path, installation: Path) -> None:
    (user / ".bashrc").touch()
    (user / ".profile").write_text(". ~/.bashrc\n")
    installed(installation, "setup")
    installation.unlink()
    for _ in range(2):
        done = run("bash", "-lc", 'echo "[$UV_PROXY_INDEX]"')
        assert done.stderr.count("dpip was uninstalled") == 1
        assert done.stdout == "[]\n"
    assert dpip("setup", "--undo").returncode == 0
    assert not list(user.glob(".config/uv/dpip*"))
