"""The hidden files in which outputs grow, and the removal of those that a kill has left.

The name of such a file says which process writes it, so a later one can tell that it was abandoned.
Locks would not do: machines that share a folder often do not see each other's.
"""

import os
import stat
import sys
import time
import zlib

from dpip.base.system import files

ABANDONED_AFTER = 12 * 3600
"""Seconds without a change, for a file whose process cannot be looked up from here."""
_PREFIX = ".dpip-"
_RANDOM_BYTES = 8


def new_path(folder: str) -> str:
    """Return an unused path in a folder."""
    name = f"{_PREFIX}{_machine()}-{os.getpid()}-{os.urandom(_RANDOM_BYTES).hex()}"
    return os.path.join(folder, name)


def remove_abandoned(folder: str) -> None:
    """Delete this user's unfinished files in a folder, unless they are still being written."""
    try:
        names = [name for name in os.listdir(folder) if name.startswith(_PREFIX)]
    except OSError:
        return
    for name in names:
        path = os.path.join(folder, name)
        try:
            if _is_abandoned(name, os.lstat(path)):
                os.unlink(path)
        except OSError:
            pass


def _is_abandoned(name: str, status: os.stat_result) -> bool:
    *writer, random = name.removeprefix(_PREFIX).split("-")
    has_our_name = len(random) == 2 * _RANDOM_BYTES and not name[len(_PREFIX) :].strip(
        "0123456789abcdef-"
    )
    if not (has_our_name and stat.S_ISREG(status.st_mode) and status.st_uid == files.user_id()):
        return False
    match writer:
        case [machine, pid] if machine == _machine() and pid.isdigit() and sys.platform != "win32":
            return not _is_running(int(pid))
        case _:
            return time.time() - status.st_mtime > ABANDONED_AFTER


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except (ProcessLookupError, OverflowError):
        return False
    return True


def _machine() -> str:
    """Return a digest of where a process ID has its meaning: the machine, or its container."""
    place = ""
    if sys.platform != "win32":
        place = os.uname().nodename
    try:
        place += os.readlink("/proc/self/ns/pid")
        # Outside containers, that is the same on all machines, and so may their names be.
        with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
            place += file.read()
    except OSError:
        pass
    return f"{zlib.crc32(os.fsencode(place)):08x}"
