"""The bytecode of installed packages: compiled on all cores, and only once for each wheel.

Compiling is most of the time of `pip install`. What comes out depends on the source and the Python
alone, but for two things, which are filled in for each environment:

- The header has the time and size of the source. If SOURCE_DATE_EPOCH is set, it has the hash of
  the source instead (PEP 552). The workers write that form.
- The code names the path of its source. The workers compile with a placeholder.

So the files are those that pip writes, with one exception: pip 26.3 cannot load codecs while it
installs, and skips sources in rare encodings such as Big5.
"""

from __future__ import annotations

import contextlib
import csv
import hashlib
import os
import re
import shutil
import struct
from typing import TYPE_CHECKING

from dpip.base import debug_log
from dpip.installer.wheel_install import write_file
from dpip.settings import find_home

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping
    from pathlib import Path

    from dpip.features.install.environment import PythonFacts
    from dpip.features.install.workers import Workers

RECORD, LEGACY_RECORD = "*.dist-info/RECORD", "*.egg-info/installed-files.txt"
BYTES_PER_TASK = 2**17
"""Source code that takes longer to compile than a worker to start."""


class InstalledFiles:
    """The list of the files of a distribution that pip has installed below the folder `root`.

    Raises OSError, ValueError and csv.Error.
    """

    def __init__(self, record: Path, root: Path) -> None:
        self._record = record
        self._is_legacy = not record.match(RECORD)
        self._root = os.path.join(root, "")
        self.base = str(record.parent if self._is_legacy else record.parent.parent)
        """The folder that the names in the list are relative to."""
        self._folders: dict[str, str] = {}
        """The paths of the folders for bytecode that exist, by their names in the list."""
        with record.open(encoding="utf-8", newline="") as file:
            lines = [[line] for line in file.read().splitlines()] if self._is_legacy else None
            self._rows = lines or [row for row in csv.reader(file) if row]

    def path(self, name: str) -> str:
        """Return where the file with a name in the list is."""
        return os.path.normpath(f"{self.base}/{name}")

    def sources(self) -> dict[str, os.stat_result]:
        """Return the Python files by their names, but not the scripts that were generated."""
        entry_points = self._record.with_name("entry_points.txt")
        text = entry_points.read_text("utf-8", "replace") if entry_points.is_file() else ""
        scripts = set(re.findall(r"(?m)^(\S+\.py) *=", text))
        sources = {}
        for name in (row[0] for row in self._rows if row[0].endswith(".py")):
            is_generated = name.startswith("../../") and name.rpartition("/")[2] in scripts
            # pip keeps any row of a wheel's RECORD, also one that leads out of the environment.
            if not is_generated and (path := self.path(name)).startswith(self._root):
                with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                    sources[name] = os.stat(path)
        return sources

    def add_bytecode(self, source: str, suffix: str) -> str:
        """List the bytecode of a source, and create its folder. Returns where to write it."""
        name = bytecode_path(source, suffix)
        folder, _, filename = name.rpartition("/")
        if folder not in self._folders:
            self._folders[folder] = self.path(folder)
            os.makedirs(self._folders[folder], exist_ok=True)
        self._rows.append([name, "", ""])
        return f"{self._folders[folder]}/{filename}"

    def save(self) -> None:
        """Write the list."""
        partial = self._record.with_name(f"{self._record.name}.tmp")
        try:
            # A wheel may have a file of this name, which would be a hard link.
            partial.unlink(missing_ok=True)
            with partial.open("w", encoding="utf-8", newline="") as file:
                if self._is_legacy:
                    file.writelines(f"{row[0]}\n" for row in sorted(self._rows))
                else:
                    csv.writer(file).writerows(sorted(self._rows))
            shutil.copymode(self._record, partial)
            partial.replace(self._record)
        finally:
            partial.unlink(missing_ok=True)


class Compiler:
    """Compiles for one Python, whose processes the `workers` are. Any thread may use it."""

    def __init__(self, workers: Workers, python: PythonFacts, environ: Mapping[str, str]) -> None:
        from dpip.store.archives.install_cache import InstallCache  # noqa: PLC0415 - pip need not wait for it

        assert python.compiler is not None
        self._workers = workers
        self._facts = python.compiler
        self.has_times = not environ.get("SOURCE_DATE_EPOCH")
        """Whether headers have the time of the source, and not its hash."""
        self._cache = InstallCache(find_home(environ=environ))

    def compile(self, files: InstalledFiles) -> None:
        """Write the bytecode of a distribution, and add it to its list of files. Raises OSError."""
        sources = files.sources()
        if not sources:
            return
        paths = {name: files.path(name) for name in sources}
        # A script names its environment.
        scripts = {name for name in sources if name.startswith("../")}
        key = digest_of(paths, scripts)
        try:
            for name, code in self.bytecode(key, paths, scripts).items():
                # As in pip's bytecode, a `..` in the name stays.
                finished = self.finished(code, key, os.path.join(files.base, name), sources[name])
                _write_whole(files.add_bytecode(name, self._facts.suffix), finished)
        finally:
            files.save()

    def bytecode(
        self,
        key: str,
        paths: Mapping[str, str],
        not_stored: Collection[str],
        before_storing: Callable[[], object] = lambda: None,
    ) -> dict[str, bytes]:
        """Return the bytecode of the sources that have no error, by name. Raises OSError.

        `paths` has the sources by name. `key` is a SHA-256 that covers all but those `not_stored`.
        No module can contain such a hash, so it is also the placeholder for their paths.
        """
        stored = self._cache.bytecode(key, self._facts.identity)
        if paths:
            debug_log.cache_lookup("bytecode", f"{min(paths)} and its package", is_hit=bool(stored))
        missing = [name for name in paths if name in not_stored or name not in stored]
        portions = list(_in_portions({name: os.stat(paths[name]).st_size for name in missing}))
        tasks = [self._workers.compile([paths[x] for x in names], key) for names in portions]
        compiled: dict[str, bytes] = {}
        for names, task in zip(portions, tasks, strict=True):
            compiled.update(zip(names, task.result(), strict=True))
        if new := {name: compiled[name] for name in missing if name not in not_stored}:
            before_storing()
            self._cache.put_bytecode(key, self._facts.identity, stored | new)
        stored |= compiled
        return {name: stored[name] for name in paths if stored[name]}

    def finished(self, code: bytes, placeholder: str, path: str, source: os.stat_result) -> bytes:
        """Return bytecode for a source with a path and a status."""
        code = _with_path(code, placeholder, path)
        if not self.has_times:
            return code
        stamp = int(source.st_mtime) & 0xFFFFFFFF, source.st_size & 0xFFFFFFFF
        return code[:4] + struct.pack("<III", 0, *stamp) + code[16:]


def bytecode_path(source: str, suffix: str) -> str:
    """Return the path of the bytecode for that of a source. Both have slashes."""
    parent, slash, filename = source.rpartition("/")
    return f"{parent}{slash}__pycache__/{filename.removesuffix('.py')}{suffix}"


def digest_of(paths: Mapping[str, str], left_out: Collection[str]) -> str:
    """Return a SHA-256 of some sources and their names, which stands in for that of their wheel.

    The hashes in RECORD would not do: pip copies them unchecked, so a wheel could claim those of
    another, and have its own code stored in that one's place.
    """
    digest = hashlib.sha256()
    for name in sorted(paths.keys() - left_out):
        with open(paths[name], "rb", 0) as file:
            digest.update(ascii((name, hashlib.sha256(file.read()).hexdigest())).encode())
    return digest.hexdigest()


def _in_portions(sizes: Mapping[str, int]) -> Iterator[list[str]]:
    names, total = [], 0
    for name, size in sizes.items():
        names.append(name)
        total += size
        if total >= BYTES_PER_TASK:
            yield names
            names, total = [], 0
    if names:
        yield names


def _with_path(code: bytes, placeholder: str, path: str) -> bytes:
    """Return bytecode that names `path` as its source.

    `marshal` writes the name once: a type, a length, and the text. All else refers to it by number,
    so its length may change. The high bit of the type says that it has a number.
    """
    before, separator, after = code.partition(placeholder.encode())
    if not separator:
        # Then the name is wrong in the file only: Python corrects it when it imports the module.
        return code
    text = path.encode("utf-8", "surrogatepass")
    has_number, is_interned = before[-2] & 0x80, before[-2] & 0x7F == ord("Z")
    if path.isascii() and len(text) < 256:
        return before[:-1] + bytes([len(text)]) + text + after
    kind = has_number | ord("t" if is_interned else "u")
    return before[:-2] + struct.pack("<BI", kind, len(text)) + text + after


def _write_whole(path: str, data: bytes) -> None:
    """Write a file, or leave none: Python cannot import a module whose bytecode is cut off."""
    try:
        write_file(path, [data])
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(path)
        raise
