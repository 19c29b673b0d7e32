"""Runs uv without its compiler, and then writes the same bytecode from dpip's cache.

uv compiles each package again in each new environment. dpip writes the files that uv would
(https://github.com/astral-sh/uv/blob/main/crates/uv-installer/src/compile.rs):

- `uv pip install` compiles the sources in the RECORD of each package that it has installed.
- `uv sync` and `uv pip sync` compile all of site-packages, without following symbolic links.
- Bytecode with the time of its source is kept, and no RECORD changes.
"""

from __future__ import annotations

import contextlib
import csv
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base import debug_log
from dpip.base.system.children import Children, run
from dpip.base.system.places import environment_program
from dpip.base.system.programs import as_in_shell
from dpip.features.install.bytecode.bytecode import RECORD, Compiler, InstalledFiles, record_states
from dpip.features.install.bytecode.workers import Workers
from dpip.features.install.pip_command.environment import examine_python
from dpip.tools.uv_bytecode import VARIABLE

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.features.install.pip_command.environment import PythonFacts
    from dpip.tools.uv_bytecode import CompileRequest

_FIRST_TO_COMPILE_ONLY_NEW = (0, 11, 28)
"""An older `uv pip install` compiles all of site-packages."""


def run_uv(argv: Sequence[str], request: CompileRequest, environ: Mapping[str, str]) -> int:
    """Run the call `argv` of uv, compile what it would, and return its exit code."""
    python = _python_before(request, environ)
    if python is None:
        return _leave_to_uv(argv, environ, "dpip is not certain of the environment")
    with Workers(python.executable, environ) as workers:
        try:
            # Before uv: a wheel can bring files that any later start of this Python would run.
            workers.start_all()
        except OSError:
            return _leave_to_uv(argv, environ, "dpip cannot start its Python")
        before = record_states(python) if _compiles_only_new(request, environ) else None
        without_variable = {name: value for name, value in environ.items() if name != VARIABLE}
        with Children() as children:
            code = children.run(request.argv, without_variable)
        if code or children.signals:
            return code
        target: PythonFacts | None = python
        if request.project_environment is not None:
            target = examine_python(environment_program(request.project_environment), environ)
        if target is None or target.compiler != python.compiler:
            # This second `uv sync` has nothing left to install.
            return _leave_to_uv(argv, environ, "the environment has another Python now")
        began = time.monotonic()
        try:
            packages = _all_sources(target) if before is None else _new_sources(target, before)
            compiler = Compiler(workers, python, environ)
            workers.for_each(packages, lambda package: compiler.update(*package))
        except (OSError, ValueError, csv.Error) as error:
            sys.stderr.write(f"dpip: warning: not all bytecode was compiled: {error}\n")
            return code
    if not request.is_quiet and (count := sum(len(sources) for _, sources in packages)):
        files = "1 file" if count == 1 else f"{count} files"
        sys.stderr.write(f"dpip: bytecode for {files} in {time.monotonic() - began:.2f}s\n")
    return code


def _leave_to_uv(argv: Sequence[str], environ: Mapping[str, str], reason: str) -> int:
    debug_log.debug("uv compiles the bytecode: %s", reason)
    return run(argv, environ)


def _python_before(request: CompileRequest, environ: Mapping[str, str]) -> PythonFacts | None:
    """Return the Python that uv will install for, if dpip can compile for it."""
    environment = request.project_environment
    if environment is not None and environment_program(environment).is_file():
        program = environment_program(environment)
    elif found := _output_of(request.find_python, environ):
        program = Path(found)
    else:
        return None
    python = examine_python(program, environ) if program.is_absolute() else None
    if python is None or python.compiler is None:
        return None
    return python if python.is_virtual or not request.needs_virtual else None


def _compiles_only_new(request: CompileRequest, environ: Mapping[str, str]) -> bool:
    if request.subcommand != "pip install":
        return False
    printed = _output_of([request.argv[0], "--version"], environ)
    return tuple(map(int, re.findall(r"\d+", printed)[:3])) >= _FIRST_TO_COMPILE_ONLY_NEW


def _output_of(argv: Sequence[str], environ: Mapping[str, str]) -> str:
    """Return the line that a call of uv prints; an empty one if it fails."""
    with contextlib.suppress(OSError, subprocess.CalledProcessError):
        output = subprocess.check_output(
            as_in_shell(argv, environ),
            env=environ,
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        return os.fsdecode(output).rstrip("\r\n")
    return ""


_Package = tuple[str, dict[str, os.stat_result]]
"""A site-packages folder, and the sources of one distribution by their names in there."""


def _new_sources(python: PythonFacts, before: Mapping[Path, object]) -> list[_Package]:
    """Return the sources of the distributions whose RECORD is new, or has changed."""
    new = (path for path, state in record_states(python).items() if before.get(path) != state)
    sites = _sites(python)
    records = (path for path in new if path.match(RECORD) and path.parent.parent.resolve() in sites)
    lists = (InstalledFiles(path, path.parent.parent) for path in records)
    return [(files.base, files.sources()) for files in lists]


def _all_sources(python: PythonFacts) -> list[_Package]:
    """Return all sources in site-packages: by distribution, and then those that belong to none."""
    packages = []
    for site in _sites(python).values():
        left = dict(_sources_below(site))
        for record in Path(site).glob(RECORD):
            names = InstalledFiles(record, Path(site)).names()
            packages.append((site, {name: left.pop(name) for name in names if name in left}))
        packages.append((site, left))
    return packages


def _sites(python: PythonFacts) -> dict[Path, str]:
    """Return the folders that uv installs into, by their real paths: `lib64` may be `lib`."""
    return {Path(site).resolve(): site for site in python.libraries[::-1] if Path(site).is_dir()}


def _sources_below(folder: str, prefix: str = "") -> Iterator[tuple[str, os.stat_result]]:
    with os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                if entry.name != "__pycache__":
                    yield from _sources_below(entry.path, f"{prefix}{entry.name}/")
            elif entry.name.endswith(".py") and entry.is_file(follow_symlinks=False):
                yield prefix + entry.name, entry.stat()
