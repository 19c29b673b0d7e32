"""Starts a node in the background, stops one, and waits for one that is starting.

These functions do as they are told. `on_demand.py` decides when a command needs them.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip import __version__
from dpip.base.errors import (
    FAULT_NOTICE,
    AlreadyRunning,
    DiskFull,
    DpipError,
    HomeNotWritable,
    HomeOfAnotherUser,
    HomeTooOld,
    NotRunning,
    PortTaken,
    UsageError,
)
from dpip.base.pip.variables import (
    with_absolute_paths,
)
from dpip.base.system.locks import attempts
from dpip.base.system.processes import (
    DETACHED,
    kill,
    launch_of,
    request_stop,
    start_time,
)
from dpip.base.timeouts import Timeouts
from dpip.client.node.queries import health, running
from dpip.home import Home
from dpip.ipc.admin import (
    LAUNCH,
    RESTART_HINT,
    STOP,
    Admin,
)
from dpip.ipc.process import (
    RunningNode,
    is_alive,
    is_locked,
    may_signal,
    read_record,
    resume_if_suspended,
    this_process,
)
from dpip.ipc.starting import announcing_slow_start
from dpip.settings import (
    ENVIRONMENT_PREFIX,
    Settings,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from dpip.ipc.answers import ReportedError


_START_ERRORS_BY_SLUG: dict[str, type[DpipError]] = {
    error_class.slug: error_class
    for error_class in (
        AlreadyRunning,
        DiskFull,
        HomeNotWritable,
        HomeOfAnotherUser,
        HomeTooOld,
        PortTaken,
        UsageError,
    )
}
SETUP_HINT = "stop the other process, or choose another port with `dpip setup --port`"
_RUN_ARGUMENTS = ["-P", "-m", "dpip", "node", "run", "--json"]
"""Python's first arguments for a node. They also identify a node that an older dpip has started."""


class StartFailed(DpipError):
    """The node did not start, or did not answer in time."""

    slug = "start-failed"
    exit_code = 8
    default_hint = "see `dpip node logs`, or run `dpip node run` to watch it"


class StopFailed(DpipError):
    """The node did not stop in time."""

    slug = "stop-failed"
    exit_code = 8


class NotRestartable(DpipError):
    """The node was not started in the background by dpip, so dpip does not restart it."""

    slug = "not-restartable"
    exit_code = 8
    default_hint = "restart it there"


def has_fixed_port(home: Path) -> bool:
    """Return whether `dpip setup` has told pip and uv the port of a home."""
    return bool(variables_after_setup(home))


def variables_after_setup(home: Path) -> dict[str, str]:
    """Return the variables with which a node serves plain pip and uv, whoever starts it."""
    with contextlib.suppress(OSError, LookupError, TypeError, ValueError):
        record = json.loads(Home(home).setup_record.read_text("utf-8"))
        if record["port"]:
            return {**record.get("variables", {}), f"{ENVIRONMENT_PREFIX}PORT": str(record["port"])}
    return {}


def wait_for(home: Path, seconds: float | None = None) -> RunningNode | None:
    """Return the node of a home that another process is starting; None if it does not answer."""
    with announcing_slow_start():
        for _ in attempts(seconds or Timeouts.from_environment().node_start, 0.05):
            if (node := answering_node(home)) is not None:
                return node
    return None


def start(
    settings: Settings,
    flags: Sequence[str] = (),
    environ: Mapping[str, str] | None = None,
    *,
    meanwhile: Callable[[], None] | None = None,
) -> RunningNode:
    """Start a node in the background and return once it answers.

    `flags` are additional arguments of `dpip node run`; `environ` is the node's environment, by
    default that of this process, so that it has the same index as with `dpip node run`.
    `meanwhile` is called while the node loads its modules, which takes about a second.
    Raises the error that the node reported, or StartFailed.
    """
    options = ["--background", "--home", str(settings.home), *flags]
    command = [sys.executable, *_RUN_ARGUMENTS, *options]
    with tempfile.TemporaryFile() as errors:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            # The node outlives the command, and must not keep the user's folder in use. So relative
            # paths in its variables are made absolute.
            cwd=settings.home.anchor or None,
            env=with_absolute_paths(os.environ if environ is None else environ),
            **DETACHED,
        )
        # The node prints "ready URL" once it listens, or else an error as JSON, and ends.
        with announcing_slow_start():
            if meanwhile is not None:
                meanwhile()
            line = _first_line(child, Timeouts.from_environment().node_start)
        if line is None:
            # The node is not killed: plain pip and uv may need it, and a new one is no faster.
            child.returncode = 0  # keeps Popen from warning, as below
            raise StartFailed(
                f"the node (process {child.pid}) is still starting",
                hint="try again in a moment, or see `dpip node logs`",
            )
        if not line.startswith("ready "):
            # A node that has failed is about to end, and may still be writing its error.
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(1.0)
            child.kill()
            child.wait()
            errors.seek(0)
            error = _start_error(errors.read().decode("utf-8", "replace"), child.returncode)
            # Save the reason for `last_start_failure`. Skip errors that say nothing about a later
            # start: bad options, a taken port, a running node. Never write to a home that is too
            # old.
            if not isinstance(error, AlreadyRunning | PortTaken | UsageError | HomeTooOld):
                with contextlib.suppress(OSError):
                    Home(settings.home).start_failure.write_text(error.message, "utf-8")
            if isinstance(error, PortTaken) and has_fixed_port(settings.home):
                error.hint = SETUP_HINT
            raise error
        # Popen would warn about a child that outlives this process.
        child.returncode = 0
    started = RunningNode(pid=child.pid, started=start_time(child.pid) or "", url=line.split()[1])
    return read_record(settings.home) or started


def last_start_failure(home: Path) -> str:
    """Return why `start` has failed, unless a node has started since; else ""."""
    try:
        return Home(home).start_failure.read_text("utf-8", "replace")
    except OSError:
        return ""


def as_arguments(flags: Mapping[str, object]) -> list[str]:
    """Turn options into arguments of `dpip node run`: {"port": 80} gives ["--port", "80"]."""
    arguments: list[str] = []
    for name, value in flags.items():
        flag = "--" + name.replace("_", "-")
        # `start` adds the home itself, and None stands for an option that was not given.
        if name == "home" or value is None:
            continue
        if value is True:
            arguments.append(flag)
        elif isinstance(value, list):
            for item in value:
                arguments += [flag, str(item)]
        else:
            arguments += [flag, str(value)]
    return arguments


def flags_and_environ_of(home: Path, admin: Admin) -> tuple[list[str], Mapping[str, str]]:
    """Return the arguments with which `start` has started a node.

    Raises NotRestartable if it has not, and UsageError if the settings are invalid.
    """
    node = admin.node
    not_ours = NotRestartable(
        f"the node (process {node.pid}) runs in a terminal or under a service manager"
    )
    with contextlib.suppress(NotRunning):
        if (launch := admin.get(LAUNCH)) is None:
            raise not_ours
        # A node that was free to choose its port keeps it, because running commands use that port.
        port = {"port": urlsplit(node.url).port} if launch["any_port"] else {}
        return as_arguments(launch["flags"] | port), launch["environ"]
    # The node hangs, or is too old for that query. Get its command line from the operating system.
    process = launch_of(node.pid) if may_signal(home, node) else None
    if process is None:
        raise NotRestartable(
            f"the node (process {node.pid}) does not say how it was started",
            hint="run `dpip node stop`, and start it as before",
        )
    (_, *argv), environ = process
    if argv[: len(_RUN_ARGUMENTS)] != _RUN_ARGUMENTS or "--home" not in argv:
        raise not_ours
    # `start` puts the flags after `--home DIR`.
    first_flag = argv.index("--home") + 2
    return argv[first_flag:], environ


def stop(home: Path) -> RunningNode:
    """Stop the node of a home and wait until it has ended; kill it if that takes too long.

    Raises NotRunning and StopFailed.
    """
    node, timeouts = running(home), Timeouts.from_environment()
    if may_signal(home, node):
        resume_if_suspended(home, node)
        request_stop(node.pid)
    else:
        # The recorded ID may belong to another process, so no signal is sent. A request is safe,
        # because the node proves who it is on each connection.
        Admin(home, node).post(STOP)
    # A stopping node gives its downloads `stop_timeout` seconds to finish. `node_stop` covers the
    # default value, so wait longer if this node has a larger one.
    extra_time = max(0.0, (node.stop_timeout or 0.0) - Settings(home).stop_timeout)
    if _ends_within(timeouts.node_stop + extra_time, home, node):
        return node
    if may_signal(home, node):
        # Killing the node loses nothing: a home is made to survive a crash.
        sys.stderr.write(f"dpip: the node (process {node.pid}) does not stop, so it is killed\n")
        kill(node.pid)
        if _ends_within(timeouts.node_settling, home, node):
            return node
    raise StopFailed(
        f"the node (process {node.pid}) did not stop in time",
        hint="check that this process is the node, and end it yourself",
    )


def stop_process(node: RunningNode) -> None:
    """Stop a node by signal, without opening its home. The caller must have verified its PID."""
    for send_signal in (request_stop, kill):
        if is_alive(node):
            send_signal(node.pid)
        if any(not is_alive(node) for _ in attempts(Timeouts.from_environment().node_stop, 0.02)):
            return
    raise StopFailed(f"the node (process {node.pid}) did not stop in time")


def _ends_within(seconds: float, home: Path, node: RunningNode) -> bool:
    _, own_start_time = this_process()
    if node.started and own_start_time:
        return any(not is_alive(node) for _ in attempts(seconds, 0.02))
    # Where the system does not say when a process started, as on Linux without /proc, the ID alone
    # proves nothing. But the node holds the lock of its home while it runs.
    return any(not is_locked(home) for _ in attempts(seconds, 0.02))


def answering_node(home: Path) -> RunningNode | None:
    """Return the node of a home if it answers at once."""
    node = read_record(home)
    try:
        return node if node and health(node.url, timeout=2.0) else None
    except NotRunning:
        return None


def wait_for_answer_or_exit(home: Path) -> RunningNode | None:
    """Return the node of a home once it answers; None if there is no node, or once it has ended.

    Raises NotRunning if the node neither answers nor ends.
    """
    for _ in attempts(Timeouts.from_environment().node_settling, 0.05):
        if (recorded := read_record(home)) is None:
            return None
        resume_if_suspended(home, recorded)
        if (node := answering_node(home)) is not None:
            return node
        pid = recorded.pid
    raise NotRunning(f"the node (process {pid}) does not answer", hint=RESTART_HINT)


def _first_line(child: subprocess.Popen[bytes], timeout: float) -> str | None:
    """Return the first line of a child's output; empty if it ends, and None after the time-out."""
    lines: list[bytes] = []

    def read() -> None:
        assert child.stdout is not None
        with child.stdout:
            lines.append(child.stdout.readline())

    # On Windows, only a thread can wait for a pipe.
    reading = threading.Thread(target=read, daemon=True)
    reading.start()
    reading.join(timeout)
    return lines[0].decode("utf-8", "replace").strip() if lines else None


def _start_error(output: str, exit_code: int) -> DpipError:
    """Return the error that the child reported as JSON in its last line, or why it crashed."""
    # After a crash, dpip prints a notice on how to report it, which is not the reason.
    output = output.replace(FAULT_NOTICE.format(version=__version__), "")
    # Python may go on to complain about the objects that the failure has left half built.
    lines = output.partition("\nException ignored")[0].strip().splitlines()
    try:
        reported: ReportedError = json.loads(lines[-1])
        # Callers act on the class of the error. After PortTaken, they try another port.
        error_class = _START_ERRORS_BY_SLUG.get(reported["error"], StartFailed)
        return error_class(reported["message"], hint=reported["hint"])
    except (IndexError, KeyError, TypeError, ValueError):
        # After a crash, the last line is that of the traceback, which names the exception.
        reason = lines[-1] if lines else f"it ended with code {exit_code}, and no message"
        return StartFailed(f"the node crashed while starting: {reason}")
