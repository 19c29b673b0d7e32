"""Compiles the bytecode of installed packages on all cores, and caches it for later installs.

`trees.py` uses it when dpip installs a wheel itself, and `with_pip.py` and `after_uv.py` after
these tools. The compiling is done by *workers*, processes of the user's Python (`workers.py`).

Compiling is most of the time of `pip install`. A .pyc file depends only on its source and on the
Python, except for two parts, which are filled in for each environment:

- The header has the time and size of the source. If SOURCE_DATE_EPOCH is set, it has the hash of
  the source instead (PEP 552). The workers always write the hash, and the time replaces it later.
- The code has the path of its source. The workers compile with a placeholder instead of the path.

A package takes two steps. `Compiler.bytecode` yields the bytecode of all its sources with the
placeholder, from the cache or from the workers. `Compiler.for_source` then fills in both parts for
one file, and the caller writes it. `Compiler.compile` does all that for what pip has installed,
and `Compiler.update` for uv.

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
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base import debug_log
from dpip.client.run.temporary_home import is_temporary
from dpip.installer.wheel_install import write_file
from dpip.settings import find_home

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from dpip.features.install.bytecode.workers import Workers
    from dpip.features.install.pip_command.environment import PythonFacts

RECORD, LEGACY_RECORD = "*.dist-info/RECORD", "*.egg-info/installed-files.txt"
"""Patterns for the file that lists a distribution's files, relative to site-packages."""
BYTES_PER_TASK = 2**17
"""The bytes of source in one batch: enough that compiling takes longer than starting a worker."""


class RecordState(NamedTuple):
    """What is noted about a RECORD file. If it is written anew, its inode or its time changes."""

    root: Path
    """The installation root that the files of the distribution are below, such as `sys.prefix`."""
    inode: int
    mtime_ns: int


def record_states(python: PythonFacts) -> dict[Path, RecordState]:
    """Return the state of each RECORD, or legacy `installed-files.txt`, in a Python's sites."""
    records = {}
    # One folder may have several names, as `lib` and `lib64`. The sites are taken in reverse,
    # so that the first name is the one that remains in the dictionary.
    sites_by_real_path = {Path(site).resolve(): site for site in reversed(python.sites)}
    for site in sites_by_real_path.values():
        for path in (*Path(site).glob(RECORD), *Path(site).glob(LEGACY_RECORD)):
            with contextlib.suppress(OSError):
                status = path.stat()
                root = Path(python.sites[site])
                records[path] = RecordState(root, status.st_ino, status.st_mtime_ns)
    return records


class InstalledFiles:
    """The RECORD, or legacy `installed-files.txt`, of a distribution that a tool has installed.

    `root` is the installation root, such as `sys.prefix`. Files outside it are not compiled.
    Raises OSError, ValueError and csv.Error.
    """

    def __init__(self, record: Path, root: Path) -> None:
        self._record = record
        self._is_legacy = not record.match(RECORD)
        self._root = os.path.join(root, "")
        self.base = str(record.parent if self._is_legacy else record.parent.parent)
        """The folder that the names in the list are relative to."""
        self._folders: dict[str, str] = {}
        """The `__pycache__` folders that have been created: their paths by their relative names."""
        with record.open(encoding="utf-8", newline="") as file:
            if self._is_legacy:
                self._rows = [[line] for line in file.read().splitlines()]
            else:
                self._rows = [row for row in csv.reader(file) if row]
        # A package that pip has put back after a failed upgrade lists its bytecode already.
        self._listed_without_hash = {row[0] for row in self._rows if not any(row[1:])}

    def path(self, name: str) -> str:
        """Return the full path for a relative name in the list."""
        return os.path.normpath(f"{self.base}/{name}")

    def names(self) -> list[str]:
        """Return the relative names in the list."""
        return [row[0] for row in self._rows]

    def sources(self) -> dict[str, os.stat_result]:
        """Return the `stat` of each Python file by name, except scripts made from entry points."""
        entry_points = self._record.with_name("entry_points.txt")
        text = entry_points.read_text("utf-8", "replace") if entry_points.is_file() else ""
        scripts = set(re.findall(r"(?m)^(\S+\.py) *=", text))
        sources = {}
        for name in (name for name in self.names() if name.endswith(".py")):
            # Scripts are outside site-packages, with names such as "../../../bin/tool.py".
            is_generated = name.startswith("../../") and name.rpartition("/")[2] in scripts
            path = self.path(name)
            # pip keeps any row of a wheel's RECORD, also one that leads out of the environment.
            if not is_generated and path.startswith(self._root):
                with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                    sources[name] = os.stat(path)
        return sources

    def add_bytecode(self, source: str, suffix: str) -> str:
        """Add a source's .pyc file to the list, create its folder, and return its path."""
        name = bytecode_path(source, suffix)
        folder, _, filename = name.rpartition("/")
        if folder not in self._folders:
            self._folders[folder] = self.path(folder)
            os.makedirs(self._folders[folder], exist_ok=True)
        if name not in self._listed_without_hash:
            self._rows.append([name, "", ""])
        return f"{self._folders[folder]}/{filename}"

    def save(self) -> None:
        """Write the list back to its file, atomically."""
        # Another command may be compiling the same package.
        temporary = self._record.with_name(f"{self._record.name}.{os.urandom(8).hex()}")
        try:
            with temporary.open("x", encoding="utf-8", newline="") as file:
                if self._is_legacy:
                    file.writelines(f"{row[0]}\n" for row in sorted(self._rows))
                else:
                    csv.writer(file).writerows(sorted(self._rows))
            shutil.copymode(self._record, temporary)
            temporary.replace(self._record)
        finally:
            temporary.unlink(missing_ok=True)


class Compiler:
    """Gets bytecode for one Python from the cache, or else from the `workers`. Thread-safe."""

    def __init__(self, workers: Workers, python: PythonFacts, environ: Mapping[str, str]) -> None:
        from dpip.store.archives.install_cache import InstallCache  # noqa: PLC0415 - pip need not wait for it

        assert python.compiler is not None
        self._workers = workers
        self._facts = python.compiler
        self.uses_timestamps = not environ.get("SOURCE_DATE_EPOCH")
        """Whether headers have the time of the source, and not its hash."""
        self._cache = InstallCache(find_home(environ=environ))
        self._stores_bytecode = not is_temporary(environ)

    def compile(self, files: InstalledFiles) -> None:
        """Write the bytecode of a distribution, and add it to its list of files. Raises OSError."""
        sources = files.sources()
        if not sources:
            return
        paths = {name: files.path(name) for name in sources}
        # A script's first line has the path of its environment, so its bytecode is not cached.
        scripts = {name for name in sources if name.startswith("../")}
        key = digest_of(paths, scripts)
        try:
            for name, code in self.bytecode(key, paths, scripts):
                # The path is not normalized, because pip's bytecode keeps a `..` in it too.
                content = self.for_source(code, key, os.path.join(files.base, name), sources[name])
                _write_or_remove(files.add_bytecode(name, self._facts.suffix), content)
        finally:
            files.save()

    def update(self, base: str, sources: Mapping[str, os.stat_result]) -> None:
        """Write the bytecode that a distribution lacks, as `compileall` does. Raises OSError.

        `sources` has the `stat` of each source, by its name relative to the folder `base`.
        """
        targets = {name: f"{base}/{bytecode_path(name, self._facts.suffix)}" for name in sources}
        outdated = {name for name in sources if not self._is_current(targets[name], sources[name])}
        if not outdated:
            return
        paths = {name: os.path.normpath(f"{base}/{name}") for name in sources}
        key, folders = digest_of(paths, ()), set()
        for name, code in self.bytecode(key, paths, ()):
            if name in outdated:
                if (folder := targets[name].rpartition("/")[0]) not in folders:
                    os.makedirs(folder, exist_ok=True)
                    folders.add(folder)
                _write_or_remove(
                    targets[name], self.for_source(code, key, paths[name], sources[name])
                )

    def _is_current(self, path: str, source: os.stat_result) -> bool:
        """Return whether a .pyc file has the time and the size of its source."""
        try:
            with open(path, "rb", 0) as file:
                return self.uses_timestamps and file.read(16)[4:] == _timestamp_fields(source)
        except OSError:
            return False

    def bytecode(
        self,
        key: str,
        paths: Mapping[str, str],
        uncached_sources: Collection[str],
        before_storing: Callable[[], object] = lambda: None,
    ) -> Iterator[tuple[str, bytes]]:
        """Yield the name and the bytecode of each source, from the cache or newly compiled.

        The workers go on while the caller writes the first files. Sources with a syntax error are
        left out. Pass each result to `for_source` before writing it. Raises OSError.

        Args:
            key: The cache key, a SHA-256 that covers all sources except `uncached_sources`. It also
                serves as the placeholder for each source's path. That is safe because no module can
                contain a hash of itself, so the text occurs nowhere else in the bytecode.
            paths: The path of each source, by name.
            uncached_sources: The names of the sources that are always compiled, and never cached.
            before_storing: Called before new bytecode is cached. It can raise to prevent that.
        """
        stored = self._cache.bytecode(key, self._facts.identity)
        if paths:
            debug_log.cache_lookup("bytecode", f"{min(paths)} and its package", is_hit=bool(stored))
        missing = [name for name in paths if name in uncached_sources or name not in stored]
        batches = list(_in_batches({name: os.stat(paths[name]).st_size for name in missing}))
        tasks = [self._workers.compile([paths[name] for name in names], key) for names in batches]
        # The bytecode of a source with a syntax error is empty.
        cached = (name for name in paths if name not in uncached_sources)
        yield from ((name, stored[name]) for name in cached if stored.get(name))
        new = {}
        for names, task in zip(batches, tasks, strict=True):
            for name, code in zip(names, task.result(), strict=True):
                if name not in uncached_sources:
                    new[name] = code
                if code:
                    yield name, code
        if new and self._stores_bytecode:
            before_storing()
            self._cache.put_bytecode(key, self._facts.identity, stored | new)

    def for_source(self, code: bytes, placeholder: str, path: str, source: os.stat_result) -> bytes:
        """Return a complete .pyc file: fill in the path of its source, and its time and size."""
        code = _with_path(code, placeholder, path)
        if not self.uses_timestamps:
            return code
        return code[:4] + _timestamp_fields(source) + code[16:]


def _timestamp_fields(source: os.stat_result) -> bytes:
    """Return the header after its magic number: flags (0 is "checked by time"), time and size."""
    return struct.pack("<III", 0, int(source.st_mtime) & 0xFFFFFFFF, source.st_size & 0xFFFFFFFF)


def bytecode_path(source: str, suffix: str) -> str:
    """Return a path like "a/__pycache__/b.cpython-312.pyc" for "a/b.py"."""
    parent, slash, filename = source.rpartition("/")
    return f"{parent}{slash}__pycache__/{filename.removesuffix('.py')}{suffix}"


def digest_of(paths: Mapping[str, str], left_out: Collection[str]) -> str:
    """Return a SHA-256 of sources and their names: the cache key if the wheel's hash is unknown.

    The hashes in RECORD would not do. pip copies them unchecked, so a hostile wheel could list the
    hashes of another wheel, and have its own bytecode cached for that wheel.
    """
    digest = hashlib.sha256()
    for name in sorted(paths.keys() - left_out):
        with open(paths[name], "rb", 0) as file:
            digest.update(ascii((name, hashlib.sha256(file.read()).hexdigest())).encode())
    return digest.hexdigest()


def _in_batches(sizes: Mapping[str, int]) -> Iterator[list[str]]:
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

    `marshal` writes the path once, as a type byte, a length and the text. Later uses refer to it by
    an index, not by an offset, so its length may change. The high bit of the type (FLAG_REF) says
    that it has such an index. Short ASCII strings have the type "z" and a length of one byte, and
    other strings "u" and four bytes. For interned strings, the types are "Z" and "t".
    """
    before, separator, after = code.partition(placeholder.encode())
    if not separator:
        # A wrong path in the file does no harm: Python corrects it when it imports the module.
        return code
    # The placeholder is a short ASCII string, so the two bytes before it are its type and length.
    start, old_type = before[:-2], before[-2]
    text = path.encode("utf-8", "surrogatepass")
    if path.isascii() and len(text) < 256:
        return start + bytes([old_type, len(text)]) + text + after
    ref_flag = old_type & 0x80
    is_interned = old_type & 0x7F == ord("Z")
    new_type = ref_flag | ord("t" if is_interned else "u")
    return start + struct.pack("<BI", new_type, len(text)) + text + after


def _write_or_remove(path: str, data: bytes) -> None:
    """Write a file, or leave none: Python cannot import a module whose bytecode is cut off."""
    try:
        write_file(path, [data])
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(path)
        raise
