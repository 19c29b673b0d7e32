"""The bytecode of wheels that `dpip install` has compiled: one file for each wheel and Python.

Bytecode is code, and no hash on an index vouches for it. So it is kept apart from the archives: the
node has no route to it, and it is in no backup and no bucket. Only this machine writes it.

All of it can be compiled again. So an entry that cannot be read counts as missing, one that cannot
be written is dropped, and the entries give way to the archives, which an outage may make precious.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from hashlib import sha256
from typing import TYPE_CHECKING

import msgspec
import zstandard

from dpip.base.cache_directory import replace
from dpip.home import Home

if TYPE_CHECKING:
    from pathlib import Path

SHARE = 0.25
"""The part of the store's size limit that bytecode may take."""


class BytecodeStore:
    """The bytecode in a home. Any thread and any process may use it."""

    def __init__(self, home: Path) -> None:
        self._folder = Home(home).bytecode

    def get(self, wheel: str, python: str) -> dict[str, bytes]:
        """Return what `put` has stored; nothing if that is missing or damaged.

        `wheel` is the SHA-256 of a wheel or of its sources, and `python` any text that tells one
        compiler from all others.
        """
        path = self._path(wheel, python)
        try:
            # This checks the checksum. As a stream, it allocates no more than what is really there.
            stream = zstandard.ZstdDecompressor().decompressobj()
            data = stream.decompress(path.read_bytes())
            name, files = msgspec.msgpack.decode(data, type=tuple[str, dict[str, bytes]])
        except (OSError, zstandard.ZstdError, msgspec.DecodeError, UnicodeDecodeError):
            return {}
        with suppress(OSError):
            path.touch()  # for `trim`
        return files if stream.eof and name == path.name else {}

    def put(self, wheel: str, python: str, files: dict[str, bytes]) -> None:
        """Store the bytecode of a wheel, by the names of its sources."""
        path = self._path(wheel, python)
        compressor = zstandard.ZstdCompressor(level=1, write_checksum=True)
        with suppress(OSError):
            self._folder.mkdir(0o700, exist_ok=True)
            data = compressor.compress(msgspec.msgpack.encode((path.name, files)))
            replace(str(path), data, 0o600)

    def trim(self, store_limit: int, *, dry_run: bool = False) -> int:
        """Delete the least recently used entries beyond `SHARE`; return the size of the others.

        Sizes are in bytes. A limit of 0 is no limit.
        """
        entries = []
        for path in self._folder.glob("*"):
            with suppress(OSError):
                status = path.stat()
                entries.append((status.st_mtime, status.st_size, path))
        kept = 0
        for _, size, path in sorted(entries, reverse=True):
            if not store_limit or kept + size <= store_limit * SHARE:
                kept += size
            elif not dry_run:
                with suppress(OSError):
                    path.unlink()
        return kept

    def size(self) -> int:
        """Return the bytes of all entries."""
        return self.trim(0)

    def clear(self) -> None:
        """Delete all entries."""
        shutil.rmtree(self._folder, ignore_errors=True)

    def _path(self, wheel: str, python: str) -> Path:
        return self._folder / f"{wheel}-{sha256(python.encode()).hexdigest()[:16]}"
