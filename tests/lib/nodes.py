"""Nodes and commands for tests.

    with node(tmp_path / "home", "--index-url", index.url) as running:
        done = dpip("status", "--home", str(running.home))

Both run inside the test's process, which takes a fortieth of the time of starting Python. Use
`node_process` and `dpip_process` only if the test is about processes: kills, signals, limits, the
start, file descriptors, or commands at the same time.

A test asks these nodes without a token, so they have this machine in `private_readers`. For a node
with dpip's default, pass `**DEFAULT_READERS`. The nodes that commands start have the default.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.lib import programs, surroundings, warm_start
from tests.lib.asking import Answer, ask
from tests.lib.in_process import NodeThread

from dpip import settings
from dpip.__main__ import main
from dpip.base.http.addresses import THIS_MACHINE
from dpip.client.command import pip_commands
from dpip.client.node import users

Done = subprocess.CompletedProcess[str]
DEFAULT_READERS: dict[str, Any] = {"DPIP_PRIVATE_READERS": ""}
_TEST_IS_READER = {"DPIP_PRIVATE_READERS": ",".join(THIS_MACHINE)}


class AnyNode:
    """What a test knows of any node."""

    url: str
    home: Path

    @property
    def simple(self) -> str:
        return f"{self.url}/simple/"

    def ask(
        self, path: str, *, method: str = "GET", body: bytes | None = None, **headers: str
    ) -> Answer:
        """Send a request. In the name of a header, `_` stands for `-`. Pages come as JSON."""
        return ask(self.url, path, method=method, body=body, **headers)

    def stop(self) -> object:
        """Stop the node gracefully, and wait for that."""
        raise NotImplementedError


class LocalNode(NodeThread, AnyNode):
    """A node inside the test's process. `NodeThread` has the methods for its background tasks."""


@dataclass
class NodeProcess(AnyNode):
    """A node as a process. Its background tasks run on their own schedule."""

    process: subprocess.Popen[str]
    url: str
    home: Path

    def stop(self) -> int:
        """Stop the node gracefully; return its exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def node(home: Path, *flags: str, port: int = 0, **environ: str) -> Iterator[LocalNode]:
    """Run a node with these options of `dpip node run` and variables; stop it at the end."""
    assert "PYTHONPATH" not in environ, "only a new process reads it: use `node_process`"
    running = LocalNode(
        ["run", "--home", str(home), "--port", str(port), *flags],
        _TEST_IS_READER | os.environ | environ,
    )
    running.home = home
    # `dpip node stop` would end the whole test run, because that is the node's process.
    before = signal.signal(signal.SIGTERM, _refuse_to_stop)
    try:
        yield running
    finally:
        signal.signal(signal.SIGTERM, before)
        running.stop()


def _refuse_to_stop(*_: object) -> None:
    pytest.fail("got SIGTERM: a node that a command stops must be started with `node_process`")


@contextlib.contextmanager
def node_process(home: Path, *flags: str, port: int = 0, **environ: str) -> Iterator[NodeProcess]:
    """Run `dpip node run` as a process, and stop it at the end."""
    command = [sys.executable, "-m", "dpip", "node", "run", "--home", str(home)]
    process = subprocess.Popen(
        [*command, "--port", str(port), *flags],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**_TEST_IS_READER, **os.environ, **environ},
    )
    assert process.stdout is not None
    assert process.stderr is not None
    with process.stdout, process.stderr:
        line = process.stdout.readline()
        try:
            assert line.startswith("ready "), process.communicate(timeout=60)[1]
            yield NodeProcess(process, line.split()[1], home)
        finally:
            if process.poll() is None:
                process.terminate()
                process.wait()


def dpip(*argv: str, **environ: str) -> Done:
    """Run `dpip` with these arguments and variables; return its exit code and output.

    A command that hands its terminal and signals to pip or another tool gets a process. That is a
    fork, and so is a node that a command starts: see `warm_start.py`.
    """
    if argv[0] in {"run", *pip_commands.LOCAL, *pip_commands.REMOTE} - {
        "config",
        "index",
        "completion",
        "help",
    }:
        return _run([*warm_start.DPIP, *argv], environ)
    assert "PYTHONPATH" not in environ, "only a new process reads it: use `dpip_process`"
    assert threading.current_thread() is threading.main_thread(), "use `dpip_process` in threads"
    with (
        tempfile.TemporaryFile("w+", encoding="utf-8") as stdout,
        tempfile.TemporaryFile("w+", encoding="utf-8", errors="backslashreplace") as stderr,
    ):
        with (
            patch.dict(os.environ, environ),
            contextlib.redirect_stdout(stdout),
            contextlib.redirect_stderr(stderr),
            _warnings_on_stderr(),
        ):
            try:
                code = main(argv)
            except SystemExit as exited:
                code = int(exited.code or 0)
            # A command counts as a user of its node until its process ends, or such a block.
            with users.unregistering(_home_of(argv)):
                pass
        stdout.seek(0)
        stderr.seek(0)
        return Done(["dpip", *argv], code, stdout.read(), stderr.read())


def _home_of(argv: Sequence[str]) -> Path:
    return settings.find_home(argv[argv.index("--home") + 1] if "--home" in argv else None)


@contextlib.contextmanager
def _warnings_on_stderr() -> Iterator[None]:
    """Print logged warnings as Python does in a process without pytest's handlers."""
    handler = logging.StreamHandler()
    handler.setLevel(logging.WARNING)
    handler.addFilter(lambda _: not surroundings.is_in_node())
    logging.getLogger().addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger().removeHandler(handler)


def dpip_process(*argv: str, **environ: str) -> Done:
    """Run `dpip` in a new Python."""
    return _run([sys.executable, "-m", "dpip", *argv], environ)


def dpip_without_root(*argv: str, **environ: str) -> Done:
    """Run `dpip` as a process that has to obey the permissions of files, even if root runs it."""
    command = [sys.executable, "-m", "dpip", *argv]
    if sys.platform != "win32" and os.geteuid() == 0:
        dropped = "-dac_override,-dac_read_search"
        options = [f"--bounding-set={dropped}", f"--inh-caps={dropped}"]
        command = [str(programs.require("setpriv")), *options, *command]
    return _run(command, environ)


def _run(command: Sequence[str], environ: dict[str, str]) -> Done:
    return subprocess.run(
        command,
        capture_output=True,
        text=True,
        check=False,
        timeout=90,
        env={**os.environ, **environ},
    )
