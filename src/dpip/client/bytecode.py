"""Compile the bytecode of `pip install` on all cores. pip uses one, for most of an install's time.

pip runs with `--no-compile`. Afterwards, each distribution with a new list of files is compiled by
the same Python and the same function as pip would use. The bytecode is added to that list, so the
environment is as pip would have left it, also for uninstalling. There is one difference: pip 26.3
cannot load codecs while it installs, so it skips sources in rare encodings such as Big5.

pip compiles by itself if the user has said anything about compiling, if it installs to another
place than the environment, and if its arguments are not understood.
"""

from __future__ import annotations

import contextlib
import csv
import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import TYPE_CHECKING

from dpip.base.safe_path import with_safe_path
from dpip.client.environment import Children, run
from dpip.client.pip_arguments import read_arguments
from dpip.client.target_environment import pip_process

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

MAX_WORKERS = 32
BYTES_PER_WORKER = 2**17
"""Source code that takes longer to compile than a process to start."""
_RECORD, _LEGACY_RECORD = "*.dist-info/RECORD", "*.egg-info/installed-files.txt"
_FOLDERS = """
import site, sys, sysconfig
own = [sysconfig.get_path("purelib"), sysconfig.get_path("platlib"), site.getusersitepackages()]
own += site.getsitepackages()
sys.stdout.buffer.write(b"".join(b"\\0" + x.encode("utf-8", "surrogateescape") for x in own))
"""
_WORKER = """
import compileall, importlib.util, json, signal, sys, warnings
warnings.simplefilter("ignore")
interrupts = []
for number in (signal.SIGINT, signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)):
    if signal.getsignal(number) != signal.SIG_IGN:
        signal.signal(number, lambda *_: interrupts.append(1))
json.dump({
    path: importlib.util.cache_from_source(path)
    for path in json.load(sys.stdin)
    if not interrupts and compileall.compile_file(path, force=True, quiet=2)
}, sys.stdout)
"""
"""Stops between two files, so that no temporary file is left."""


def run_pip(command: Sequence[str], environ: Mapping[str, str]) -> int:
    """Run `PYTHON -m pip …`, compile what it has installed, and return its exit code."""
    python = _python_to_compile_with(command, environ)
    folders = _site_folders(python, environ) if python else []
    if python is None or not folders:
        return run(*pip_process(command, environ))
    before = _records(folders)
    code = run(*pip_process([*command, "--no-compile"], environ))
    if code != 0:
        return code
    new = [path for path, state in _records(folders).items() if before.get(path) != state]
    with Children() as workers:
        try:
            _compile_distributions(python, new, environ, workers)
        except (OSError, ValueError, csv.Error, subprocess.CalledProcessError) as error:
            cause = "Python has failed" if isinstance(error, subprocess.SubprocessError) else error
            if not workers.signals:
                sys.stderr.write(f"dpip: warning: not all bytecode was compiled: {cause}\n")
    return 128 + workers.signals[0] if workers.signals else 0


def _python_to_compile_with(command: Sequence[str], environ: Mapping[str, str]) -> Path | None:
    arguments = read_arguments(command, environ)
    if arguments is None:
        return None
    options = arguments.options
    is_elsewhere = options.target or options.prefix or options.root or options.dry_run
    return None if is_elsewhere or options.has_compile_option else arguments.python


def _site_folders(python: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return where pip may install for a Python; nothing if that is not known."""
    with contextlib.suppress(OSError, subprocess.CalledProcessError):
        command = with_safe_path(python, "-c", _FOLDERS)
        probe = subprocess.run(command, stdin=DEVNULL, capture_output=True, env=environ, check=True)
        # A .pth file may have printed something before.
        names = probe.stdout.decode("utf-8", "surrogateescape").split("\0")[1:]
        return list({Path(name).resolve(): Path(name) for name in reversed(names)}.values())
    return []


def _records(folders: Iterable[Path]) -> dict[Path, tuple[int, int]]:
    """Return the lists of installed files, each with what changes when it is written again."""
    found = {}
    for folder in folders:
        for path in (*folder.glob(_RECORD), *folder.glob(_LEGACY_RECORD)):
            with contextlib.suppress(OSError):
                status = path.stat()
                found[path] = status.st_ino, status.st_mtime_ns
    return found


def _compile_distributions(
    python: Path, records: Sequence[Path], environ: Mapping[str, str], workers: Children
) -> None:
    """Compile the sources in these lists of installed files, and add the bytecode to the lists."""
    sources = {record: _sources(record) for record in records}
    sizes = {path: Path(path).stat().st_size for paths in sources.values() for path in paths}
    if not sizes:
        return
    count = min(_cores(), MAX_WORKERS, 1 + sum(sizes.values()) // BYTES_PER_WORKER)
    largest_first = sorted(sizes, key=sizes.__getitem__, reverse=True)
    compiled: dict[str, str] = {}
    try:
        with ThreadPoolExecutor(count) as pool:
            shares = (largest_first[first::count] for first in range(count))
            list(pool.map(partial(_compile, python, environ, workers, compiled), shares))
    finally:
        for record, paths in sources.items():
            if bytecode := [compiled[path] for path in paths if path in compiled]:
                _add_to_record(record, bytecode)


def _cores() -> int:
    affinity = getattr(os, "sched_getaffinity", None)
    return len(affinity(0)) if affinity else os.cpu_count() or 1


def _compile(
    python: Path,
    environ: Mapping[str, str],
    workers: Children,
    compiled: dict[str, str],
    paths: Sequence[str],
) -> None:
    # Without -S, Python would run the .pth files that were just installed.
    command = [str(python), "-S", *with_safe_path(python, "-c", _WORKER)[1:]]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=DEVNULL, env=environ) as worker:
        workers.add(worker)
        output, _ = worker.communicate(json.dumps(paths).encode())
    # A signal can still end a worker that has reported its files.
    compiled.update(json.loads(output or "{}"))
    if worker.returncode:
        raise subprocess.CalledProcessError(worker.returncode, command)


def _base(record: Path) -> Path:
    """Return the folder that the paths in a list of files are relative to."""
    return record.parent.parent if record.match(_RECORD) else record.parent


def _rows(record: Path) -> list[list[str]]:
    with record.open(encoding="utf-8", newline="") as file:
        if record.match(_RECORD):
            return [row for row in csv.reader(file) if row]
        return [[line] for line in file.read().splitlines()]


def _sources(record: Path) -> list[str]:
    """Return the Python files of a distribution, but not the scripts that pip has generated."""
    entry_points = record.with_name("entry_points.txt")
    text = entry_points.read_text("utf-8", "replace") if entry_points.is_file() else ""
    scripts = set(re.findall(r"(?m)^(\S+\.py) *=", text))
    names = (name for name, *_ in _rows(record) if name.endswith(".py"))
    paths = (
        os.path.normpath(_base(record) / name)
        for name in names
        if not (name.startswith("../../") and name.rpartition("/")[2] in scripts)
    )
    return list(filter(os.path.isfile, paths))


def _add_to_record(record: Path, paths: Iterable[str]) -> None:
    rows, base = _rows(record), _base(record)
    names = {os.path.relpath(path, base).replace(os.sep, "/") for path in paths}
    rows += ([name, "", ""] for name in names - {row[0] for row in rows})
    partial_file = record.with_name(f"{record.name}.tmp")
    try:
        with partial_file.open("w", encoding="utf-8", newline="") as file:
            if record.match(_RECORD):
                csv.writer(file).writerows(sorted(rows))
            else:
                file.writelines(f"{row[0]}\n" for row in sorted(rows))
        shutil.copymode(record, partial_file)
        partial_file.replace(record)
    finally:
        partial_file.unlink(missing_ok=True)
