"""Isolated builds (PEP 517, 518, 660): builds metadata or a wheel from a source tree.

A build sees only the standard library and the `[build-system]` requirements, which dpip resolves
and unpacks into a temporary directory. pyproject-hooks, which pip uses too, calls the hooks in a
child process. That has no site-packages (`-I -S`), so installed packages cannot affect the build.

Builds of one run that need the same wheels share a directory: unpacking and compiling setuptools
takes longer than most hooks.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import warnings
import weakref
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from dpip.base.system.names import inside
from dpip.base.system.search_barrier import builds_folder, end_searches_at
from dpip.base.timeouts import Timeouts
from dpip.installer import wheel_install
from dpip.resolver.errors import BadMetadata, BuildFailed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from pyproject_hooks import BuildBackendHookCaller

    from dpip.resolver.config import BuildOptions


FALLBACK_REQUIRES = ("setuptools>=40.8.0",)
FALLBACK_BACKEND = "setuptools.build_meta:__legacy__"
MAX_OUTPUT = 1 << 16
"""Maximum number of bytes read from the end of a backend's output."""
MAX_MESSAGE = 300
"""Maximum length of its last line in an error message."""
_BUILD_SLOTS = threading.BoundedSemaphore(os.cpu_count() or 2)
"""A backend uses a whole processor, so more concurrent builds would not be faster."""
_RUN_HOOK = Path(__file__).with_name("run_hook.py")


@dataclass(frozen=True, slots=True)
class BuildSystem:
    """The `[build-system]` table, with the defaults of PEP 517."""

    requires: tuple[str, ...] = FALLBACK_REQUIRES
    """The dependency specifiers (PEP 508) to install before a build."""
    backend: str = FALLBACK_BACKEND
    """The object with the hooks, as `module` or `module:object`."""
    backend_path: tuple[str, ...] = ()
    """Folders of the project from which the backend is imported."""

    @classmethod
    def of(cls, pyproject: dict[str, Any], where: str) -> BuildSystem:
        """Read the table from a parsed pyproject.toml. Raises BadMetadata that names `where`."""
        table = pyproject.get("build-system")
        if table is None:
            return cls()
        table = table if isinstance(table, dict) else {}
        paths = table.get("backend-path", [])
        for key, value in (("requires", table.get("requires")), ("backend-path", paths)):
            if not isinstance(value, list) or not all(isinstance(each, str) for each in value):
                raise BadMetadata(f"{where}: [build-system] needs a list `{key}`")
        backend = table.get("build-backend", FALLBACK_BACKEND)
        return cls(tuple(table["requires"]), str(backend), tuple(paths))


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
        with (
            self.processes.temporary_directory("dpip-build-") as out,
            self._backend(self._environment()) as backend,
        ):
            # If the backend lacks this hook, the library builds a wheel and reads that.
            name = backend.prepare_metadata_for_build_wheel(str(out), self.options.settings or None)
            return _text(inside(out, Path(name).name, "METADATA"), self.where)

    def wheel(self, target: Path) -> Path:
        """Build a wheel into `target` and return its path."""
        target.mkdir(parents=True, exist_ok=True)
        with self._backend(self._environment()) as backend:
            name = backend.build_wheel(str(target), self.options.settings or None)
        # Some backends return the whole path.
        return inside(target, Path(name).name)

    def _environment(self) -> Path:
        """Return a directory with the build requirements. Without isolation it is empty."""
        if self.options.python:
            return self.processes.environment((), self.where)
        declared = self.system.requires
        tree = self.processes.environment(self.provide(declared) if declared else (), self.where)
        with self._backend(tree) as backend:
            more = backend.get_requires_for_build_wheel(self.options.settings or None)
        if not more:
            return tree
        # Both lists together: a backend that asks for `numpy` must get the one that is pinned.
        return self.processes.environment(self.provide([*declared, *map(str, more)]), self.where)

    @contextmanager
    def _backend(self, tree: Path) -> Iterator[BuildBackendHookCaller]:
        """Yield the backend with the requirements in `tree`, and convert the library's errors."""
        import pyproject_hooks as hooks  # noqa: PLC0415 - most runs build nothing

        # They are for the author of the package, like the rest of a successful build's output.
        warnings.simplefilter("ignore", hooks.BuildBackendWarning)
        system = self.system
        try:
            yield hooks.BuildBackendHookCaller(
                str(self.source), system.backend, system.backend_path, partial(self._run, tree)
            )
        except (hooks.BackendUnavailable, hooks.UnsupportedOperation) as error:
            _failed(self.where, error.traceback, otherwise=str(error))
        except (FileNotFoundError, ValueError) as error:
            # It has exited without an answer, or its `backend-path` leads out of the tree.
            raise BuildFailed(f"{self.where}: cannot call its build backend: {error}") from None

    def _run(
        self,
        tree: Path,
        cmd: Sequence[str],
        cwd: str | None = None,
        extra_environ: Mapping[str, str] | None = None,
    ) -> None:
        """Run a hook; a subprocess runner for pyproject-hooks, whose `cmd` starts with a Python."""
        site = str(tree / wheel_install.SITE)
        python = [self.options.python] if self.options.python else [sys.executable, "-I", "-S"]
        environ = {
            "SOURCE_DATE_EPOCH": "315532800",  # the same source builds to the same bytes
            **os.environ,
            **(extra_environ or {}),
            "PATH": os.pathsep.join([str(tree / "bin"), os.environ.get("PATH", "")]),
        }
        if self.processes.folder:
            # The cache may be in the user's repository, whose tags are no versions of this package.
            ceilings = (str(self.processes.folder), environ.get("GIT_CEILING_DIRECTORIES", ""))
            environ["GIT_CEILING_DIRECTORIES"] = os.pathsep.join(ceilings)
        if not self.options.python:
            # For programs that the backend starts; the backend itself ignores it.
            environ["PYTHONPATH"] = site
        command = [*python, str(_RUN_HOOK), str(os.getpid()), site, *cmd[1:]]
        # The output goes to a file, because it may be large.
        with _BUILD_SLOTS, tempfile.TemporaryFile() as output:
            code = self.processes.run(
                command, stdout=output, stderr=subprocess.STDOUT, cwd=cwd, env=environ
            )
            if code:
                output.seek(max(0, output.seek(0, os.SEEK_END) - MAX_OUTPUT))
                text = output.read().decode("utf-8", "replace")
                _failed(self.where, text, otherwise=f"exit code {code}")


def _failed(where: str, output: str, *, otherwise: str) -> NoReturn:
    """Raise BuildFailed with the error in a backend's output, or `otherwise` if it is empty."""
    lines = output.strip().splitlines()
    reason = (error_in(lines) or otherwise)[:MAX_MESSAGE]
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

    def __init__(self, cache: Path | None = None) -> None:
        self.folder = cache and builds_folder(cache)
        """Where the directories are; None stands for the system's temporary files."""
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
                tree = Path(tempfile.mkdtemp(prefix="dpip-build-", dir=self.folder))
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
        """Yield a new directory and remove it afterwards. `parent` stands in for `folder`."""
        with self._changed:
            self._directories += 1
        try:
            with tempfile.TemporaryDirectory(
                prefix=prefix, dir=self.folder or parent, ignore_cleanup_errors=True
            ) as temporary:
                end_searches_at(Path(temporary))
                (work := Path(temporary, "work")).mkdir()
                yield work
        finally:
            with self._changed:
                self._directories -= 1
                self._changed.notify_all()

    def run(self, command: Sequence[str], **options: Any) -> int:
        """Run a program without input and return its exit code. Raises BuildFailed."""
        with self._changed:
            if self._stopped:
                raise BuildFailed("the run has ended")
            child = subprocess.Popen(command, stdin=subprocess.DEVNULL, **options)
            self._running.add(child)
        try:
            child.wait()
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
