"""Cache directory: its default path, and atomic writes into it.

It imports very little, because repeated commands must start fast.
"""

import os
import sys

from dpip.base.system import files

SCHEMA = 2
FILE_NAME = f"resolve-{SCHEMA}.sqlite"
MAX_LIFETIME = 3600.0
"""Maximum seconds for which pages and results are used without asking the index."""


def default_directory() -> str:
    """Return the cache directory: `DPIP_CACHE_DIR`, else the platform's default."""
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
        found = os.stat(path)
    except (OSError, ValueError):
        return ""
    return f"{found.st_mtime_ns} {found.st_size} {found.st_ino}"


def replace(path: str, body: bytes, mode: int = 0o666) -> None:
    """Replace the content of a file atomically. `mode`: its permissions, before the umask."""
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
