"""Isolated builds (PEP 517, 518, 660): builds metadata or a wheel from a source tree.

A build sees only the standard library and the `[build-system]` requirements, which dpip resolves
and unpacks into a temporary directory. The hooks run in a child process without site-packages
(`-I -S`), so installed packages cannot affect the build, and a backend may crash or exit.

Builds of one run that need the same wheels share a directory: unpacking and compiling setuptools
takes longer than most hooks.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import weakref
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, NoReturn

from dpip.base.timeouts import Timeouts
from dpip.resolver.bootstrap import wheel_install
from dpip.resolver.errors import BadMetadata, BuildFailed
from dpip.resolver.metadata.local_archives import wheel_metadata

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from dpip.resolver.config import BuildOptions


FALLBACK_REQUIRES = ("setuptools>=40.8.0",)
FALLBACK_BACKEND = "setuptools.build_meta:__legacy__"
MAX_OUTPUT = 1 << 16
"""Maximum number of bytes read from the end of a backend's output."""
MAX_MESSAGE = 300
"""Maximum length of its last line in an error message."""
_BUILD_SLOTS = threading.BoundedSemaphore(os.cpu_count() or 2)
"""A backend uses a whole processor, so more concurrent builds would not be faster."""

_HOOKS = """
import sys
sys.path[:] = filter(None, sys.path)  # not the current directory
import importlib, json, os, site, threading, time
task = json.load(sys.stdin)
def watch():
    while os.getppid() == task["parent"]:
        time.sleep(1)
    os._exit(1)
if os.name != "nt":  # there, the parent may be a launcher, and its ID outlives it
    threading.Thread(target=watch, daemon=True).start()
site.addsitedir(task["site"])
sys.path[:0] = [os.path.join(task["source"], p) for p in task["backend_path"]]
module, _, path = task["backend"].partition(":")
backend = importlib.import_module(module)
for part in filter(None, path.split(".")):
    backend = getattr(backend, part)
os.chdir(task["source"])
hook = getattr(backend, task["hook"], None)
result = {"missing": True} if hook is None else {"value": hook(*task["arguments"])}
with open(task["result"], "w") as out:
    json.dump(result, out)
"""


@dataclass(frozen=True, slots=True)
class BuildSystem:
    """The `[build-system]` table, with the defaults of PEP 517."""

    requires: tuple[str, ...] = FALLBACK_REQUIRES
    backend: str = FALLBACK_BACKEND
    backend_path: tuple[str, ...] = ()

    @classmethod
    def of(cls, pyproject: dict[str, Any], where: str) -> BuildSystem:
        """Read the table from a parsed pyproject.toml. Raises BadMetadata."""
        table = pyproject.get("build-system")
        if table is None:
            return cls()
        requires = table.get("requires") if isinstance(table, dict) else None
        if not isinstance(requires, list) or not all(isinstance(r, str) for r in requires):
            raise BadMetadata(f"{where}: [build-system] needs a list `requires`")
        backend = table.get("build-backend", FALLBACK_BACKEND)
        return cls(tuple(requires), str(backend), tuple(table.get("backend-path", ())))


@dataclass(frozen=True, slots=True)
class IsolatedBuild:
    """Builds one source tree, which `where` names in errors. Its methods raise BuildFailed."""

    source: Path
    where: str
    system: BuildSystem
    options: BuildOptions
    processes: BuildProcesses
    provide: Callable[[Sequence[str]], Sequence[Path]]
    """Returns the paths of the wheels to install for some requirements."""

    def metadata(self) -> bytes:
        """Return the METADATA of the wheel that the tree builds to."""
        settings = self.options.settings or None
        with self.processes.temporary_directory("dpip-build-") as out:
            tree = self._environment()
            prepared = self._call(tree, "prepare_metadata_for_build_wheel", str(out), settings)
            if "missing" not in prepared:
                return _text(out / str(prepared["value"]) / "METADATA", self.where)
            wheel = str(self._call(tree, "build_wheel", str(out), settings, None).get("value"))
            try:
                return wheel_metadata(out / wheel, wheel)
            except BadMetadata as error:
                raise BuildFailed(f"{self.where}: {error.message}") from None

    def wheel(self, target: Path) -> Path:
        """Build a wheel into `target` and return its path."""
        target.mkdir(parents=True, exist_ok=True)
        settings = self.options.settings or None
        built = self._call(self._environment(), "build_wheel", str(target), settings, None)
        return target / str(built.get("value"))

    def _environment(self) -> Path:
        """Return a directory with the build requirements. Without isolation it is empty."""
        if self.options.python:
            return self.processes.environment((), self.where)
        wheels = self.provide(self.system.requires) if self.system.requires else ()
        tree = self.processes.environment(wheels, self.where)
        answer = self._call(tree, "get_requires_for_build_wheel", self.options.settings or None)
        if more := [str(each) for each in answer.get("value") or []]:
            return self.processes.environment([*wheels, *self.provide(more)], self.where)
        return tree

    def _call(self, tree: Path, hook: str, *arguments: Any) -> dict[str, Any]:
        """Run a hook. Return {"value": …}, or {"missing": True} if the backend does not have it."""
        site, python = str(tree / wheel_install.SITE), self.options.python
        command = [python] if python else [sys.executable, "-I", "-S"]
        task = {
            "source": str(self.source),
            "site": site,
            "backend": self.system.backend,
            "backend_path": self.system.backend_path,
            "hook": hook,
            "arguments": arguments,
            "parent": os.getpid(),
        }
        path = [str(tree / "bin"), os.environ.get("PATH", "")]
        scratch = self.processes.temporary_directory("dpip-build-")
        # The output goes to a file, because it may be large.
        with _BUILD_SLOTS, scratch as folder, tempfile.TemporaryFile() as output:
            result = folder / "result.json"
            code = self.processes.run(
                [*command, "-c", _HOOKS],
                json.dumps({**task, "result": str(result)}).encode(),
                stdout=output,
                stderr=subprocess.STDOUT,
                # PYTHONPATH is for programs that the backend starts; the backend itself ignores it.
                env={
                    "SOURCE_DATE_EPOCH": "315532800",  # the same source builds to the same bytes
                    **os.environ,
                    "PYTHONPATH": site,
                    "PATH": os.pathsep.join(path),
                },
            )
            if not result.exists():
                _failed(self.where, code, output)
            return dict(json.loads(result.read_text("utf-8")))


def _failed(where: str, code: int, output: IO[bytes]) -> NoReturn:
    """Raise BuildFailed with the end of a backend's output."""
    size = output.seek(0, os.SEEK_END)
    output.seek(max(0, size - MAX_OUTPUT))
    lines = output.read().decode("utf-8", "replace").strip().splitlines()
    reason = error_in(lines)[:MAX_MESSAGE] or f"exit code {code}"
    raise BuildFailed(f"{where}: build failed: {reason}", output="\n".join(lines[-40:]))


_ERROR = re.compile(
    r"(?:[\w.]*(?:Error|Exception|Invalid\w+)|error)\b|\S.*\b(?:[Ee]rror|ERROR)(?:: | at )"
)
"""The start of an exception, or of an error message of setuptools, CMake, Meson or a compiler."""
_MARKS = re.compile(r"[\s^~|]*")


def error_in(lines: Sequence[str]) -> str:
    """Return the part of a program's output that says what went wrong, or "".

    It is the last error, with the source line that it quotes, if any. The last line may be only
    the mark below that.
    """
    said = [line.rstrip() for line in lines if not _MARKS.fullmatch(line)]
    errors = [number for number, line in enumerate(said) if _ERROR.match(line)]
    if not errors:
        return said[-1].strip() if said else ""
    message, *quoted = said[errors[-1] :][:2]
    return f"{message} {quoted[0].strip()}" if quoted and quoted[0][0].isspace() else message


def _text(path: Path, where: str) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise BuildFailed(f"{where}: the backend wrote no METADATA: {error}") from None


class BuildProcesses:
    """Runs build programs in temporary directories, and can stop them all. Thread-safe."""

    def __init__(self) -> None:
        self._running: set[subprocess.Popen[bytes]] = set()
        self._directories = 0
        self._stopped = False
        self._changed = threading.Condition()
        self._installing = threading.Lock()
        self._environments: dict[tuple[Path, ...], Path] = {}
        self._removals: list[Callable[[], object]] = []

    def environment(self, wheels: Sequence[Path], where: str) -> Path:
        """Return a directory in which these wheels are installed. Raises BuildFailed."""
        key = tuple(dict.fromkeys(wheels))
        with self._installing:
            if self._stopped:
                raise BuildFailed("the run has ended")
            if key not in self._environments:
                tree = Path(tempfile.mkdtemp(prefix="dpip-build-"))
                self._removals.append(weakref.finalize(self, shutil.rmtree, tree, True))
                (tree / wheel_install.SITE).mkdir(parents=True)
                scripts = wheel_install.ScriptWriter(sys.executable)
                try:
                    for wheel in key:
                        wheel_install.install(str(wheel), str(tree), scripts)
                except wheel_install.BadWheel as error:
                    raise BuildFailed(f"{where}: {error}") from None
                self._environments[key] = tree
            return self._environments[key]

    @contextmanager
    def temporary_directory(self, prefix: str, parent: Path | None = None) -> Iterator[Path]:
        """Yield a new directory and remove it afterwards."""
        with self._changed:
            self._directories += 1
        try:
            with tempfile.TemporaryDirectory(
                prefix=prefix, dir=parent, ignore_cleanup_errors=True
            ) as temporary:
                yield Path(temporary)
        finally:
            with self._changed:
                self._directories -= 1
                self._changed.notify_all()

    def run(self, command: Sequence[str], data: bytes, **options: Any) -> int:
        """Run a program with `data` as input and return its exit code. Raises BuildFailed."""
        with self._changed:
            if self._stopped:
                raise BuildFailed("the run has ended")
            child = subprocess.Popen(command, stdin=subprocess.PIPE, **options)
            self._running.add(child)
        try:
            child.communicate(data)
        finally:
            with self._changed:
                self._running.discard(child)
        return child.returncode

    def stop(self) -> None:
        """Kill running programs, and wait briefly until their directories are removed."""
        with self._changed:
            self._stopped = True
            for child in self._running:
                child.kill()
            seconds = Timeouts.from_environment().build_cleanup
            self._changed.wait_for(lambda: not self._directories, seconds)
        # Without the lock: unpacking a large wheel must not delay Ctrl-C.
        for remove in self._removals:
            remove()
