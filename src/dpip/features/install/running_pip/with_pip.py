"""Runs the real pip when dpip cannot do a command itself, and then compiles the bytecode.

`commands.py` calls `run_pip`. pip compiles on one core, so it is run with `--no-compile`. dpip then
compiles each distribution with a new RECORD on all cores, or takes its bytecode from the cache. The
.pyc files are added to RECORD, so the environment is as pip would have left it, also for
uninstalling.

pip compiles by itself if an option such as `--target` makes it install outside the environment, or
if dpip does not understand its arguments.
"""

from __future__ import annotations

import csv
import json
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import dpip
from dpip.base.system.children import Children
from dpip.base.system.safe_path import with_safe_path
from dpip.client.environments.target_environment import pip_process
from dpip.features.install.bytecode.bytecode import Compiler, InstalledFiles, record_states
from dpip.features.install.bytecode.workers import Workers
from dpip.features.install.pip_command.option_names import ELSEWHERE, Option
from dpip.tools.pip import REFRESH_ALL

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.bytecode.bytecode import RecordState
    from dpip.features.install.pip_command.environment import (
        ExaminedCommand,
        PipCommand,
        PythonFacts,
    )
    from dpip.features.install.pip_command.options import PipOptions

_JUDGE = "dpip.features.guard.copies.local_archives"


class KeptBuilds:
    """A temporary folder with the wheels that pip builds during one command.

    The fast path (`fast_path.py`) may have pip build wheels, and then give up. The pip that takes
    over reuses these wheels through the hooks of `pip_hooks.py`, so nothing is built twice.

    The same hooks make that pip refuse a *hostile* wheel, which would write outside the environment
    or replace its Python. With rules, it also refuses a blocked archive on the user's disk. They
    leave the reason in a file of this folder, for `raise_if_refused`.
    """

    def __init__(self) -> None:
        self._folder: tempfile.TemporaryDirectory[str] | None = None

    def close(self) -> None:
        """Delete the folder with the wheels."""
        if self._folder:
            self._folder.cleanup()

    def raise_if_refused(self) -> None:
        """Raise UnsafeWheel or PackageBlocked if a pip from `pip_argv` has stopped at a file."""
        if self._folder is None:
            return
        if (hostile := self._refusal_file("hostile")).exists():
            from dpip.features.install.choosing.wheels import UnsafeWheel  # noqa: PLC0415 - slow

            raise UnsafeWheel(hostile.read_text("utf-8"))
        if (blocked := self._refusal_file("blocked")).exists():
            from dpip.features.guard.copies.local_archives import refusal  # noqa: PLC0415 - slow

            raise refusal(blocked.read_text("utf-8"))

    def _refusal_file(self, kind: str) -> Path:
        return self._subfolder("work") / f"{kind}.txt"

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
        self,
        command: PipCommand,
        arguments: Sequence[str],
        output: Path | None = None,
        *,
        checks_wheels: bool = True,
    ) -> list[str]:
        """Return the command line of a pip that reuses these wheels. Raises OSError.

        With `output`, that pip saves the wheels that it builds for reuse, and copies its wheels to
        `output` instead of installing them. Without `checks_wheels`, hostile ones are left to pip.
        """
        judge = []
        if home := command.home_with_rules:
            program = with_safe_path(sys.executable, "-m", _JUDGE)
            judge = [*program, str(home), str(self._refusal_file("blocked"))]
        code = Path(__file__).with_name("pip_hooks.py").read_text("utf-8") + "\nmain()"
        # The docstring of `pip_hooks.py` explains these six arguments.
        hook_arguments = [
            command.pip_folder,
            self._subfolder("kept"),
            output or "",
            Path(dpip.__file__).parent,
            self._refusal_file("hostile") if checks_wheels else "",
            json.dumps(judge),
        ]
        return with_safe_path(command.python, "-c", code, *hook_arguments, *arguments)


def run_pip(
    command: PipCommand,
    examined: ExaminedCommand | None,
    builds: KeptBuilds,
    *,
    after_fast_path: bool = False,
) -> int:
    """Run pip, compile what it has installed, and return its exit code.

    `examined` has the command's options and the facts about the user's Python. It is None if dpip
    has not found them out, and pip then compiles by itself.

    `after_fast_path` says that dpip has begun the job and given up. A hostile package could cause
    that on purpose, so pip's wheels are then checked like dpip's, which may raise UnsafeWheel.
    """
    environ = command.session.environ_for_tools()
    if after_fast_path:
        # The fast path may have failed because a cached index page lacks a release that is a minute
        # old. So pip is told to revalidate each page, as it always did before 26.3.
        environ = {**environ, **REFRESH_ALL}
    children = Children()

    def run_with(*options: str) -> int:
        arguments = [*command.arguments, *options]
        with children:
            if not (after_fast_path or command.home_with_rules):
                return children.run(*pip_process([*command.start, *arguments], environ))
            argv = builds.pip_argv(command, arguments, checks_wheels=after_fast_path)
            code = children.run(argv, environ)
        builds.raise_if_refused()
        return code

    if examined is None or examined.python.compiler is None:
        return run_with()
    if not _compiles_into_environment(examined.options):
        return run_with()
    python = examined.python
    with Workers(python.executable, environ) as workers:
        try:
            # Before pip: a wheel can bring files that any later start of this Python would run.
            workers.start_all()
        except OSError:
            return run_with()
        before = record_states(python)
        code = run_with("--no-compile")
        # After a signal, the user wants this command to stop. pip's code does not show that: it is
        # 1 after Ctrl-C. Any other pip that has failed would have compiled what it has installed.
        if code == 0 or not children.signals:
            _compile_new(workers, python, environ, before)
    return code


def _compile_new(
    workers: Workers,
    python: PythonFacts,
    environ: Mapping[str, str],
    before: Mapping[Path, RecordState],
) -> None:
    """Compile the distributions whose RECORD is new, or has changed."""
    after = record_states(python)
    new_records = [path for path, state in after.items() if before.get(path) != state]
    if not new_records:
        return
    try:
        compiler = Compiler(workers, python, environ)
        workers.for_each(
            new_records, lambda path: compiler.compile(InstalledFiles(path, after[path].root))
        )
    except (OSError, ValueError, csv.Error) as error:
        sys.stderr.write(f"dpip: warning: not all bytecode was compiled: {error}\n")


def _compiles_into_environment(options: PipOptions) -> bool:
    """Return whether pip would write bytecode into the usual site-packages of its Python."""
    is_elsewhere = any(map(options.get, ELSEWHERE))
    has_invalid_setting = any(
        option.name == Option.COMPILE and option.is_invalid_flag for option in options.given
    )
    wants_bytecode = options.command == "install" and options.wants_bytecode
    return wants_bytecode and not is_elsewhere and not has_invalid_setting
