"""pip's way: pip does the job, and dpip compiles the bytecode on all cores.

pip runs with `--no-compile`. Afterwards, each distribution with a new list of files is compiled,
unless the store has bytecode for the very same sources. The bytecode is added to that list, so the
environment is as pip would have left it, also for uninstalling.

pip compiles by itself if it installs to another place than the environment, and if its arguments
are not understood.
"""

from __future__ import annotations

import contextlib
import csv
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import dpip
from dpip.base.safe_path import with_safe_path
from dpip.base.system.children import run
from dpip.client.environments.target_environment import pip_process
from dpip.features.install.bytecode import LEGACY_RECORD, RECORD, Compiler, InstalledFiles
from dpip.features.install.option_names import ELSEWHERE, Option
from dpip.features.install.workers import Workers
from dpip.tools.pip import REFRESH_ALL

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.install.environment import ExaminedCommand, PipCommand, PythonFacts
    from dpip.features.install.options import PipOptions


class KeptBuilds:
    """The wheels that pip builds during one command, so that it builds none of them twice."""

    def __init__(self) -> None:
        self._folder: tempfile.TemporaryDirectory[str] | None = None

    def close(self) -> None:
        """Delete them."""
        if self._folder:
            self._folder.cleanup()

    def raise_if_refused(self) -> None:
        """Raise UnsafeWheel if a pip from `pip_argv` has stopped at a hostile wheel."""
        if self._folder is None or not self._refusal().exists():
            return
        from dpip.features.install.wheels import UnsafeWheel  # noqa: PLC0415 - slow

        raise UnsafeWheel(self._refusal().read_text("utf-8"))

    def _refusal(self) -> Path:
        return self._subfolder("work") / "refusal.txt"

    def new_folder(self) -> Path:
        """Return an empty folder that only the user can read, until `close`. Raises OSError."""
        return Path(tempfile.mkdtemp(dir=self._subfolder("work")))

    def _subfolder(self, name: str) -> Path:
        if self._folder is None:
            self._folder = tempfile.TemporaryDirectory(prefix="dpip-", ignore_cleanup_errors=True)
        folder = Path(self._folder.name, name)
        folder.mkdir(exist_ok=True)
        return folder

    def pip_argv(
        self, command: PipCommand, arguments: Sequence[str], output: Path | None = None
    ) -> list[str]:
        """Return the command line of a pip that reuses these wheels. Raises OSError.

        With `output`, that pip keeps what it builds, and copies wheels there instead of installing.
        """
        code = Path(__file__).with_name("pip_hooks.py").read_text("utf-8") + "\nmain()"
        folders = [command.pip_folder, self._subfolder("kept"), output or ""]
        for_checks = [Path(dpip.__file__).parent, self._refusal()]
        return with_safe_path(command.python, "-c", code, *folders, *for_checks, *arguments)


def run_pip(
    command: PipCommand,
    examined: ExaminedCommand | None,
    builds: KeptBuilds,
    *,
    after_fast_path: bool = False,
) -> int:
    """Run pip, compile what it has installed, and return its exit code.

    `after_fast_path` says that dpip has begun the job and given up. A package can bring that about,
    so this then raises UnsafeWheel for the same wheels as the fast path.
    """
    environ = command.session.environ_for_tools()
    if after_fast_path:
        # It may have failed because its pages lack a release that is a minute old. So pip has the
        # index confirm each page, as it always did before 26.3.
        environ = {**environ, **REFRESH_ALL}

    def run_with(*options: str) -> int:
        arguments = [*command.arguments, *options]
        if not after_fast_path:
            return run(*pip_process([*command.start, *arguments], environ))
        code = run(builds.pip_argv(command, arguments), environ)
        builds.raise_if_refused()
        return code

    if examined is None or examined.python.compiler is None or not _compiles_here(examined.options):
        return run_with()
    python = examined.python
    before = _records(python)
    code = run_with("--no-compile")
    if code != 0:
        return code
    new = [
        (path, state[0]) for path, state in _records(python).items() if before.get(path) != state
    ]
    if not new:
        return 0
    try:
        with Workers(python.executable, environ) as workers:
            compiler = Compiler(workers, python, environ)
            workers.for_each(new, lambda each: compiler.compile(InstalledFiles(*each)))
    except (OSError, ValueError, csv.Error) as error:
        sys.stderr.write(f"dpip: warning: not all bytecode was compiled: {error}\n")
    return 0


def _compiles_here(options: PipOptions) -> bool:
    """Return whether pip would write bytecode into the environment that the probe has examined."""
    is_elsewhere = any(map(options.get, ELSEWHERE))
    is_unclear = any(each.name == Option.COMPILE and each.is_invalid_flag for each in options.given)
    is_wanted = options.command == "install" and bool(options.get(Option.COMPILE, "1"))
    return is_wanted and not is_elsewhere and not is_unclear


def _records(python: PythonFacts) -> dict[Path, tuple[Path, int, int]]:
    """Return the lists of installed files, each with its root and what changes if it is new."""
    records = {}
    # One folder may have several names, as `lib` and `lib64`.
    for site in {Path(each).resolve(): each for each in reversed(python.sites)}.values():
        for path in (*Path(site).glob(RECORD), *Path(site).glob(LEGACY_RECORD)):
            with contextlib.suppress(OSError):
                status = path.stat()
                records[path] = Path(python.sites[site]), status.st_ino, status.st_mtime_ns
    return records
