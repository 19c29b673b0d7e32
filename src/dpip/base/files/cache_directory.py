"""Cache directory: its default path, atomic writes into it, and a small cache of records.

It imports very little, because repeated commands must start fast.
"""

import marshal
import os
import sys
from zlib import crc32

from dpip.base.system import files, users

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

SCHEMA = 5
"""Raise it also when a parser changes what it accepts: records of metadata never expire."""
FILE_NAME = f"resolve-{SCHEMA}.sqlite"
MAX_LIFETIME = 3600.0
"""Maximum seconds for which pages and results are used without asking the index."""


def default_directory() -> str:
    """Return the cache directory: `DPIP_CACHE_DIR`, else the platform's default."""
    return own_cache(_usual_directory())


def own_cache(directory: str) -> str:
    """Return a cache directory as it is, unless this is root and the directory is another user's.

    Root then gets a private one among the temporary files. The owner could not delete root's files,
    and root must not trust the owner's.
    """
    if users.other_owner(directory) is None:
        return directory
    from pathlib import Path

    from dpip.base.system.machines import make_local_folder

    try:
        return str(make_local_folder(Path(directory)))
    except OSError:
        return os.devnull  # Nothing can be stored below it, as in any cache that cannot be written.


def _usual_directory() -> str:
    named = os.environ.get("DPIP_CACHE_DIR")
    if named:
        return os.path.expanduser(named)
    if os.name == "posix" and sys.platform not in {"darwin", "ios"}:
        # The same as platformdirs, without its import time.
        base = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
        return os.path.join(os.path.expanduser(base), "dpip")
    import platformdirs

    return platformdirs.user_cache_dir("dpip", appauthor=False)


def is_fresh(until: float, now: float) -> bool:
    """Return whether something that is cached until a time may be used without asking the index.

    A time too far ahead was written while the clock was wrong; infinity means no limit.
    """
    return now < until <= now + MAX_LIFETIME or until == float("inf")


def state(path: str) -> str:
    """Return a fingerprint of a file that changes when it is rewritten; "" if it is missing."""
    try:
        status = os.stat(path)
    except (OSError, ValueError):
        return ""
    return f"{status.st_mtime_ns} {status.st_size} {status.st_ino}"


def write_without_sync(path: str, body: bytes, mode: int = 0o666) -> None:
    """Replace the content of a file atomically. `mode`: its permissions, before the umask.

    This is for files that can be made again. Unlike `files.write_atomically`, it does not wait for
    the disk, so a power cut may leave an empty file.
    """
    folder, name = os.path.split(path)
    temporary = os.path.join(folder, f".{name}.{os.urandom(8).hex()}")
    try:
        with files.create(temporary, mode) as file:
            file.write(body)
        files.replace(temporary, path)
    except OSError:
        if os.path.exists(temporary):
            os.unlink(temporary)
        raise


class RecordCache:
    """A folder of at most `max_files` records, each a tuple of built-in values.

    A key decides which file its record gets, and replaces whatever was there. So the folder needs
    no lock and no cleanup. A file has a checksum, and then the key and the record in the format of
    `marshal`, which is fast to import and to read.
    """

    def __init__(self, folder: str, max_files: int) -> None:
        self._folder = folder
        self._max_files = max_files

    def get(self, key: str) -> "tuple[Any, ...] | None":
        """Return the record for a key; None if it is missing or damaged."""
        try:
            with open(self._path(key), "rb") as file:
                checksum = file.read(8)
                data = file.read()
            if checksum != b"%08x" % crc32(data):
                return None
            stored_key, *record = marshal.loads(data)
        except (OSError, EOFError, ValueError):
            return None
        return tuple(record) if stored_key == key else None

    def put(self, key: str, record: "tuple[Any, ...]", *, private: bool = False) -> None:
        """Store a record, with `private` for this user alone. Errors of the disk are ignored."""
        data = marshal.dumps((key, *record))
        try:
            os.makedirs(self._folder, 0o700 if private else 0o777, exist_ok=True)
            write_without_sync(
                self._path(key), b"%08x" % crc32(data) + data, 0o600 if private else 0o666
            )
        except OSError:
            return

    def clear(self) -> None:
        """Delete all records. Errors of the disk are ignored."""
        # With `--cache-dir .cache`, a clone can have this folder as a link to the user's files.
        if os.path.islink(self._folder):
            return
        names = {f"{number:03x}" for number in range(self._max_files)}
        try:
            for name in names.intersection(os.listdir(self._folder)):
                os.unlink(os.path.join(self._folder, name))
        except OSError:
            return

    def _path(self, key: str) -> str:
        number = crc32(key.encode("utf-8", "surrogateescape")) % self._max_files
        return os.path.join(self._folder, f"{number:03x}")
