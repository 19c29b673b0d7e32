"""The node's process: the lock of its home, and `node.json`, by which commands find it.

`node.json` has the process ID, the start time of the process (IDs are reused) and the address. Only
the lock decides whether a node runs.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import stat
import subprocess
import time
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import __version__
from dpip.errors import AlreadyRunning, DiskFull, HomeNotWritable
from dpip.home import Home, prepare

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

STARTED_WITH = "DPIP_STARTED_WITH"
"""Variable that hands `RunningNode.variables` to a new node, as JSON."""


@dataclass(frozen=True, slots=True)
class RunningNode:
    """A node's process. `started` tells it from other processes that had the same ID.

    `variables` is None unless a command has started the node for itself, see `control.py`.
    """

    pid: int
    started: str
    url: str
    version: str = __version__
    variables: dict[str, str] | None = None


@contextlib.contextmanager
def home_lock(home: Path) -> Iterator[None]:
    """Lock a home for one node. Raises AlreadyRunning and HomeNotWritable."""
    try:
        prepare(home)
        try:
            release = try_lock(Home(home).node_lock)
        except TimeoutError:
            time.sleep(0.05)  # `is_locked` holds the lock for a moment
            release = try_lock(Home(home).node_lock)
    except TimeoutError:
        found = read_record(home)
        where = f" at {found.url} (process {found.pid})" if found else ""
        raise AlreadyRunning(f"a node already runs on {home}{where}") from None
    except OSError as error:
        raise HomeNotWritable(f"cannot write {home}: {error.strerror or error}") from None
    try:
        yield
    finally:
        release()


def is_locked(home: Path) -> bool:
    """Return whether a node has locked a home, even one that this process cannot see."""
    path = Home(home).node_lock
    try:
        if path.exists():
            try_lock(path)()
    except OSError as error:
        return isinstance(error, TimeoutError)
    return False


def try_lock(path: Path) -> Callable[[], None]:
    """Lock a file and return the function that releases it. Raises TimeoutError if it is held."""
    if os.name == "posix":
        # Importing filelock would cost each node 20 ms and 0.7 MB.
        import fcntl

        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            # filelock tells a held lock from a file system without locks.
            os.close(file)
        else:
            return lambda: os.close(file)
    from filelock import FileLock

    lock = FileLock(path, timeout=0)
    lock.acquire()
    return lock.release


@contextlib.contextmanager
def node_record(home: Path, url: str) -> Iterator[None]:
    """Write `node.json`, and delete it at the end."""
    path = Home(home).node_record
    variables = json.loads(os.environ.get(STARTED_WITH, "null"))
    record = RunningNode(*this_process(), url, variables=variables)
    temporary = path.with_suffix(".tmp")
    try:
        temporary.write_text(json.dumps(asdict(record)) + "\n")
        temporary.replace(path)
    except OSError as error:
        kind = DiskFull if error.errno == 28 else HomeNotWritable
        raise kind(f"cannot write {path}: {error.strerror}") from None
    try:
        yield
    finally:
        # On a disk that has become read-only, the file stays, but names no running process.
        with contextlib.suppress(OSError):
            path.unlink()


def read_record(home: Path) -> RunningNode | None:
    """Return the node of a home if it is running."""
    places = [home]
    if is_read_only(home) and is_own_directory(temporary_home(home)):
        places.append(temporary_home(home))
    for place in places:
        try:
            found = json.loads(Home(place).node_record.read_text())
            # Another version may have more fields.
            record = RunningNode(*(found.get(field.name) for field in fields(RunningNode)))
        except (AttributeError, OSError, ValueError):
            continue
        if record.pid and record.started and start_time(record.pid) == record.started:
            return record
    return None


def is_read_only(home: Path) -> bool:
    """Return whether a home is on a read-only file system."""
    try:
        return bool(os.statvfs(home).f_flag & os.ST_RDONLY)
    except (AttributeError, OSError):
        return False


def temporary_home(home: Path) -> Path:
    """Return the directory for the copy of a read-only home, see `stores.py`."""
    import hashlib
    import tempfile

    try:
        folder = tempfile.gettempdir()
    except FileNotFoundError:
        # /tmp is read-only as well; these are in memory.
        folder = os.environ.get("XDG_RUNTIME_DIR") or "/dev/shm"
    name = hashlib.sha256(os.fsencode(home.resolve())).hexdigest()[:16]
    return Path(folder) / f"dpip-{os.getuid()}-{name}"


def is_own_directory(folder: Path) -> bool:
    """Return whether a directory exists that only this user can access."""
    try:
        found = folder.lstat()
    except OSError:
        return False
    return stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid() and not found.st_mode & 0o077


@functools.cache
def this_process() -> tuple[int, str]:
    """Return the ID and the start time of this process."""
    return os.getpid(), start_time(os.getpid()) or ""


def start_time(pid: int) -> str | None:
    """Return the start time of a process as text that never changes; None if it does not exist."""
    with contextlib.suppress(OSError, IndexError):
        # Field 22 of /proc/PID/stat, counted after the command name, which may hold spaces.
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return None if fields[0] == "Z" else fields[19]
    if Path("/proc/self/stat").exists() or os.name != "posix":
        return None
    done = subprocess.run(
        ["ps", "-o", "lstart=", "-p", str(pid)],
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout.strip() or None
