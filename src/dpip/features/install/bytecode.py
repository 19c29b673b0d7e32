"""The bytecode of installed packages: compiled on all cores, and only once for each wheel.

Compiling is most of the time of `pip install`. What comes out depends on the source and the Python
alone, but for two things, which are filled in for each environment:

- The header has the time and size of the source. If SOURCE_DATE_EPOCH is set, it has the hash of
  the source instead (PEP 552). The workers write that form.
- The code names the path of its source. The workers compile with a placeholder.

So the files are those that pip writes, with one exception: pip 26.3 cannot load codecs while it
installs, and skips sources in rare encodings such as Big5.

With hard links, a source has the same time in all environments. So they share its bytecode too,
which is a third of their size. It then names the source without the folder of any environment.
"""

from __future__ import annotations

import contextlib
import csv
import hashlib
import io
import os
import re
import shutil
import struct
from typing import TYPE_CHECKING

from dpip.installer.unpacked_wheel import FolderWriter
from dpip.installer.wheel_install import create
from dpip.settings import find_home

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from dpip.features.install.environment import PythonFacts
    from dpip.features.install.workers import Workers
    from dpip.installer.unpacked_wheel import UnpackedWheel

    Sources = Mapping[str, os.stat_result]

RECORD, LEGACY_RECORD = "*.dist-info/RECORD", "*.egg-info/installed-files.txt"
BYTES_PER_TASK = 2**17
"""Source code that takes longer to compile than a worker to start."""


class InstalledFiles:
    """The list of the files of one distribution, which are below the folder `root`.

    If they are going to be moved, `final_root` is where to. Raises OSError, ValueError, csv.Error.
    """

    def __init__(self, record: Path, root: Path, final_root: Path | None = None) -> None:
        self._record = record
        self._is_legacy = not record.match(RECORD)
        self._root = os.path.join(root, "")
        self._final_root = os.path.join(final_root or root, "")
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

    def final_path(self, name: str) -> str:
        """Return where it is going to be. As in pip's bytecode, a `..` in the name stays."""
        base = self._final_root + self.base.removeprefix(self._root)
        return os.path.join(base, name)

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
        parent, slash, filename = source.rpartition("/")
        folder = f"{parent}{slash}__pycache__"
        if folder not in self._folders:
            self._folders[folder] = self.path(folder)
            os.makedirs(self._folders[folder], exist_ok=True)
        filename = filename.removesuffix(".py") + suffix
        self._rows.append([f"{folder}/{filename}", "", ""])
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
        self._has_times = not environ.get("SOURCE_DATE_EPOCH")
        self._cache = InstallCache(find_home(environ=environ))

    def compile(
        self, files: InstalledFiles, wheel: str = "", unpacked: UnpackedWheel | None = None
    ) -> None:
        """Write the bytecode of a distribution, and add it to its list of files. Raises OSError.

        `wheel` is the SHA-256 of the wheel that it is from, if that is known. `unpacked` is where
        its files were taken from, if not from the archive; FilesChanged may then be raised. If they
        are hard links, the bytecode is linked too.
        """
        sources = files.sources()
        if not sources:
            return
        # No module can contain a hash that covers it.
        key = wheel or _digest(files, _lasting(sources))
        try:
            done = set[str]()
            if unpacked and unpacked.link_mode == "hardlink":
                done = self._link(files, sources, key, unpacked)
            if rest := {name: sources[name] for name in sources if name not in done}:
                compiled = self._compiled(files, sources, key, unpacked)
                for name in filter(compiled.get, rest):
                    code = self._finished(compiled[name], key, files.final_path(name), rest[name])
                    _write_whole(files.add_bytecode(name, self._facts.suffix), code)
        finally:
            files.save()

    def _compiled(
        self, files: InstalledFiles, sources: Sources, key: str, unpacked: UnpackedWheel | None
    ) -> dict[str, bytes]:
        """Return the bytecode by source, with `key` as its path; empty for one with an error."""
        compiled = self._cache.bytecode(key, self._facts.identity)
        missing = {name: status.st_size for name, status in sources.items() if name not in compiled}
        tasks = []
        for names in _in_portions(missing):
            paths = [files.path(name) for name in names]
            tasks.append((names, self._workers.submit("compile_sources", paths=paths, name=key)))
        for names, task in tasks:
            compiled.update(zip(names, task.result(), strict=True))
        if _lasting(missing):
            if unpacked:
                # Bytecode outlives the entry, so even an edit that keeps size and time must not get
                # into it. Hashing takes little time beside compiling.
                unpacked.verify(with_hashes=True, suffix=".py")
            lasting = {name: compiled[name] for name in _lasting(sources)}
            self._cache.put_bytecode(key, self._facts.identity, lasting)
        return compiled

    def _finished(self, code: bytes, placeholder: str, path: str, source: os.stat_result) -> bytes:
        """Return bytecode for a source with a path and a status."""
        code = _with_path(code, placeholder, path)
        if not self._has_times:
            return code
        stamp = int(source.st_mtime) & 0xFFFFFFFF, source.st_size & 0xFFFFFFFF
        return code[:4] + struct.pack("<III", 0, *stamp) + code[16:]

    def _link(
        self, files: InstalledFiles, sources: Sources, wheel: str, unpacked: UnpackedWheel
    ) -> set[str]:
        """Link the bytecode of the sources that are links themselves; return their names."""
        linked = unpacked.summary
        # A source that had to be copied has another time, for which that bytecode is not valid.
        names = [name for name in _lasting(sources) if sources[name].st_mtime == linked.modified]
        variant = repr((self._facts.identity, self._has_times, linked.modified))
        if names and self._cache.unpacked(wheel, "hardlink", variant) is None:
            compiled = self._compiled(files, sources, wheel, unpacked)
            with self._cache.adding(wheel, variant) as folder:
                writer = FolderWriter(folder, linked.filename)
                for name in names:
                    if code := compiled[name]:
                        # Its path is relative. Python corrects that when it imports the module.
                        code = self._finished(code, wheel, name, sources[name])
                    writer.add(f"{name}c", io.BytesIO(code))
                writer.finish()
        if (stored := self._cache.unpacked(wheel, "hardlink", variant)) is None:
            return set()
        done = {name for name in names if f"{name}c" in stored.sizes}
        for name in done:
            if stored.sizes[f"{name}c"]:  # else its source has an error
                stored.extract(f"{name}c", files.add_bytecode(name, self._facts.suffix), 0)
        return done


def _lasting(sources: Iterable[str]) -> list[str]:
    """Return the sources that are the same everywhere. A script names its environment."""
    return [name for name in sources if not name.startswith("../")]


def _digest(files: InstalledFiles, names: Iterable[str]) -> str:
    """Return a SHA-256 of some sources and their names, which stands in for that of their wheel.

    The hashes in RECORD would not do: pip copies them unchecked, so a wheel could claim those of
    another, and have its own code stored in that one's place.
    """
    digest = hashlib.sha256()
    for name in sorted(names):
        with open(files.path(name), "rb", 0) as file:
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
        # Not into an existing file, which may be a hard link that other environments have too.
        with create(path) as file:
            file.write(data)
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(path)
        raise
