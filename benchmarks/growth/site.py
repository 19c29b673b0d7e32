"""A copy of a made home with its index and its node, and what a step costs there."""

from __future__ import annotations

import json
import os
import resource
import shlex
import subprocess
import sys
import tempfile
import threading
import time
import venv
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import psutil
from benchmarks.growth.homes import MadeIndex, copy_of_home, made_index
from tests.lib import programs
from tests.lib.asking import ask

from dpip.ipc.process import read_record

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

PORT = 18_472
URL = f"http://127.0.0.1:{PORT}"
QUIET, LONGEST_WAIT = 0.05, 120
"""The share of a processor below which a node counts as idle, and the seconds it may take."""


class Cost(NamedTuple):
    """Processor seconds of commands and nodes, and the peak MiB of the largest of each."""

    seconds: float
    command_memory: float
    node_memory: float


@dataclass
class Site:
    """`values` are for the braces in command lines and paths."""

    folder: Path
    index: MadeIndex
    values: dict[str, str] = field(default_factory=dict)
    tasks: list[str] = field(default_factory=list)
    """The periodic tasks of the held node."""
    variables: dict[str, str] = field(default_factory=dict)
    """Further ones for all commands."""
    _held: subprocess.Popen[str] | None = None

    @property
    def home(self) -> Path:
        return self.folder / "home"

    @property
    def environ(self) -> dict[str, str]:
        environment = self.folder / ".venv"
        folders = (environment / "bin", programs.require("uv").parent, os.environ["PATH"])
        return {
            **os.environ,
            "DPIP_HOME": str(self.home),
            "PATH": os.pathsep.join(map(str, folders)),
            "VIRTUAL_ENV": str(environment),
            "PIP_INDEX_URL": self.index.url,
            "UV_DEFAULT_INDEX": self.index.url,
            "UV_CACHE_DIR": str(self.folder / "uv-cache"),
            **self.variables,
        }

    def dpip(self, line: str) -> str:
        """Run a command line, which has to succeed; return its output."""
        return self.python("-m", "dpip", *shlex.split(line.format_map(self.values)))

    def python(self, *argv: str) -> str:
        done = subprocess.run(
            [sys.executable, *argv], cwd=self.folder, env=self.environ, check=False,
            stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace",
        )  # fmt: skip
        assert done.returncode == 0, f"{argv[:6]}: {done.stdout[-1000:]}{done.stderr[-2000:]}"
        return done.stdout.strip()

    def get(self, path: str, status: int = 200) -> bytes:
        answer = ask(URL, path.format_map(self.values))
        assert answer.status == status, f"{path}: {answer.status} {answer.body[:300]!r}"
        return answer.body

    # The node

    def hold_node(self) -> None:
        """Start `held_node.py` in place of any other node, unless it runs."""
        if self._held is None:
            self.stop_node()
            environ = self.environ | {"DPIP_TIMEOUTS": "quiet_store=0,quiet_guard=0"}
            self._held = subprocess.Popen(
                [sys.executable, "-m", "benchmarks.growth.held_node"], env=environ,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            )  # fmt: skip
            assert self._held.stdout is not None
            self.tasks = json.loads(self._held.stdout.readline())
            self.wait_until_quiet(window=1)
            self.run_task("guard: rules")  # Its first round is a part of the start.
            self.wait_until_quiet(window=1)

    def run_task(self, name: str) -> None:
        """Run one round of a periodic task."""
        assert self._held is not None
        assert self._held.stdout is not None
        print(name, file=self._held.stdin, flush=True)
        assert self._held.stdout.readline(), f"the task {name} has failed"

    def stop_node(self) -> None:
        if self._held is not None:
            self._held.communicate()
            self._held = None
        for home in self._nodes().values():
            self.dpip(f"node stop --home {home}")

    def _nodes(self) -> dict[int, Path]:
        records = {home.parent: read_record(home.parent) for home in self.folder.glob("*/state.db")}
        return {record.pid: home for home, record in records.items() if record}

    # Measuring

    def measure(self, step: Callable[[Site], object]) -> Cost:
        """Return what a step costs, with all that it gives the nodes to do."""
        before = self.wait_until_quiet()
        for pid in before:
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # forgets the peak
        began = _of_children()
        with self._peaks() as peaks:
            step(self)
            seconds = _of_children() - began
            after = self.wait_until_quiet()
        seconds += sum(now - before.get(pid, 0) for pid, now in after.items())
        of_commands = [peak for pid, peak in peaks.items() if pid not in before | after]
        return Cost(seconds, max(of_commands, default=0), max(map(_peak, after), default=0))

    def wait_until_quiet(self, window: float = 0.1) -> dict[int, float]:
        """Return the processor seconds of each node, once they are idle."""
        used, until = {pid: _seconds(pid) for pid in self._nodes()}, time.monotonic() + LONGEST_WAIT
        while used and time.monotonic() < until:
            time.sleep(window)
            before, used = used, {pid: _seconds(pid) for pid in self._nodes()}
            if sum(used.values()) - sum(before.values()) < QUIET * window:
                break
        return used

    @contextmanager
    def _peaks(self) -> Iterator[dict[int, float]]:
        """Watch the memory of all descendants: `wait4` would report this process's for each."""
        peaks: dict[int, float] = {}
        done = threading.Event()

        def watch() -> None:
            while not done.wait(0.02):
                # The last reading counts: before its `exec`, a child has its parent's memory.
                peaks.update(
                    {pid: peak for pid in _descendants(os.getpid()) if (peak := _peak(pid))}
                )

        watcher = threading.Thread(target=watch)
        watcher.start()
        try:
            yield peaks
        finally:
            done.set()
            watcher.join()


def _of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def own_seconds(pid: int) -> float:
    """Return the processor time of a process, by the clock of `clock_getcpuclockid`."""
    return time.clock_gettime(~pid << 3 | 2)


def _seconds(pid: int) -> float:
    """Return the processor time of a process and of its children that have ended."""
    with suppress(OSError, psutil.Error):
        times = psutil.Process(pid).cpu_times()
        return own_seconds(pid) + times.children_user + times.children_system
    return 0


def _peak(pid: int) -> float:
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024
    return 0


def _descendants(pid: int) -> list[int]:
    children = []
    with suppress(OSError):
        for path in Path(f"/proc/{pid}/task").glob("*/children"):
            children += map(int, path.read_text().split())
    return [each for child in children for each in (child, *_descendants(child))]


@contextmanager
def new_site(size: int, kept: Path) -> Iterator[Site]:
    """Yield a site with a home of `size` projects, and delete it afterwards."""
    kept.mkdir(parents=True, exist_ok=True)
    with made_index(size) as index, tempfile.TemporaryDirectory(dir=kept) as folder:
        site = Site(Path(folder), index, {"index": index.url, "node": URL})
        copy_of_home(index, kept, site.home)
        venv.create(site.folder / ".venv", symlinks=True)
        settings = {"index_url": index.url, "port": PORT, "private_readers": "127.0.0.1"}
        for name, value in settings.items():
            site.dpip(f"config set {name} {value}")
        try:
            yield site
        finally:
            site.stop_node()
