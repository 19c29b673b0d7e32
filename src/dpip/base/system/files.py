"""Files: durable writes, files that are open, and files that only their owner can read.

Windows refuses to rename or delete a file that is open, unless every reader has allowed that when
it opened the file (`open_shared`). Even then, the name may stay taken until the last reader has
closed it. So `replace` and `remove` first move such a file out of the way. Virus scanners open new
files without allowing anything, but only for a moment: these two functions wait for them.

Imports only modules that are tiny or loaded anyway, because repeated commands must be fast.
"""

import errno
import os
import stat
import sys
import time

from dpip.base.backoff import backoff

if sys.platform == "win32":
    from threading import Lock

    from . import windows

    _seeking = Lock()
elif sys.platform == "darwin":
    import fcntl

TYPE_CHECKING = False
if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable
    from typing import BinaryIO

    Path = str | os.PathLike[str]

FULL_SYNC = "PRAGMA fullfsync=ON"
"""Makes a connection of SQLite sync as `sync` does."""
REMOVED = ".removed"
"""The suffix of a file that was moved out of the way, and could not be deleted yet."""
PATIENCE = 2.0
"""Seconds to wait for another program to close a file, on Windows."""
NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""The error numbers of a write that fails for lack of space: on the disk, in a quota or a limit."""
_OTHERS = 0o077


def sync(descriptor: int, *, with_times: bool = True) -> None:
    """Make the content of a file survive a power cut. It must be open for writing."""
    if sys.platform == "darwin":
        try:
            # fsync leaves the data in the cache of the drive.
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError:
            os.fsync(descriptor)  # network file systems have nothing better
    elif sys.platform == "linux":
        (os.fsync if with_times else os.fdatasync)(descriptor)
    else:
        os.fsync(descriptor)


def sync_folder(folder: "Path") -> None:
    """Make new names in a directory survive a power cut. Windows has no way to ask for that."""
    if sys.platform != "win32":
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            sync(descriptor)
        finally:
            os.close(descriptor)


def shared_descriptor(path: "Path") -> int:
    """Open a file for reading; it can still be renamed, replaced or removed."""
    if sys.platform == "win32":
        return windows.open_shared(os.fspath(path))
    else:
        return os.open(path, os.O_RDONLY)


def open_shared(path: "Path") -> "BinaryIO":
    """Like `shared_descriptor`, but return a file without a buffer."""
    return open(path, "rb", buffering=0, opener=lambda name, _: shared_descriptor(name))


def read_at(descriptor: int, length: int, offset: int) -> bytes:
    """Read a range of a file, from any thread. The file's position may change."""
    if sys.platform == "win32":
        with _seeking:
            os.lseek(descriptor, offset, os.SEEK_SET)
            return os.read(descriptor, length)
    else:
        return os.pread(descriptor, length, offset)


def replace(source: "Path", target: "Path") -> None:
    """Rename a file, atomically. On Windows, a target that is open is missing for a moment."""
    if sys.platform == "win32":
        _patiently(lambda: _replace_open(source, target))
    else:
        os.replace(source, target)


def rename_new(source: "Path", target: "Path") -> None:
    """Rename a file, but raise FileExistsError if the target exists.

    Raises another OSError on a file system without hard links, except on Windows.
    """
    if sys.platform == "win32":
        # A second link could not be deleted once somebody has opened the target.
        _patiently(lambda: os.rename(source, target))
    else:
        os.link(source, target)
        os.unlink(source)


def remove(path: "Path", trash: "Path | None" = None) -> None:
    """Delete a file if it exists; its readers can continue.

    On Windows, it may stay for a while in the directory `trash`, by default its own.
    """
    try:
        if sys.platform == "win32" and os.path.isfile(path):
            aside = _unused_name(trash or os.path.dirname(path))
            _patiently(lambda: os.rename(path, aside))
            _discard(aside)
        else:
            os.unlink(path)
    except FileNotFoundError:
        pass


def _replace_open(source: "Path", target: "Path") -> None:
    try:
        os.replace(source, target)
    except PermissionError:
        if not os.path.isfile(target):
            raise
        aside = _unused_name(os.path.dirname(source))
        try:
            os.rename(target, aside)
        except FileNotFoundError:
            os.replace(source, target)  # another writer has removed the target meanwhile
            return
        try:
            os.replace(source, target)
        except OSError:
            os.replace(aside, target)
            raise
        _discard(aside)


def _unused_name(folder: "Path") -> str:
    return os.path.join(folder, os.urandom(8).hex() + REMOVED)


def _discard(path: str) -> None:
    try:
        os.unlink(path)
    except PermissionError:
        pass  # it is mapped into memory


def _patiently(action: "Callable[[], None]") -> None:
    deadline = time.monotonic() + PATIENCE
    failures = 0
    while True:
        try:
            return action()
        except PermissionError:
            if time.monotonic() > deadline:
                raise
        failures += 1
        time.sleep(backoff(failures, first=0.005, longest=0.1))


def create(path: "Path", mode: int = 0o666) -> "BinaryIO":
    """Open a new file for writing. Raises FileExistsError.

    `mode` has its permissions, before the umask. On Windows, a mode without any for others makes
    the file private; with another one it gets the permissions of its directory.
    """

    def opener(name: str, flags: int) -> int:
        if sys.platform == "win32" and not mode & _OTHERS:
            return windows.create_private(name)
        return os.open(name, flags, mode)

    return open(os.fspath(path), "xb", opener=opener)


def write_atomically(
    path: "pathlib.Path", data: bytes, mode: int = 0o644, *, only_new: bool = False
) -> None:
    """Write a file that is either complete or missing after a crash.

    With `only_new`, raises FileExistsError if the file exists. If several processes write at the
    same time, only one succeeds.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    scratch = path.with_name(f".new-{os.urandom(8).hex()}")
    try:
        with create(scratch, mode) as file:
            file.write(data)
            file.flush()
            sync(file.fileno())
        scratch.chmod(mode)
        if only_new:
            _rename_if_new(scratch, path)
        else:
            replace(scratch, path)
    except BaseException:
        scratch.unlink(missing_ok=True)
        raise


def _rename_if_new(scratch: "pathlib.Path", path: "pathlib.Path") -> None:
    """Rename a temporary file, unless the target exists. Raises FileExistsError."""
    try:
        rename_new(scratch, path)
    except FileExistsError:
        raise
    except OSError:
        # Without hard links, two processes that write at the same moment may both succeed.
        if path.exists():
            raise FileExistsError(str(path)) from None
        scratch.replace(path)


def is_private(path: "Path") -> bool:
    """Return whether only its owner, and administrators, can access a file or a directory."""
    if sys.platform == "win32":
        return windows.is_private(os.fspath(path))
    else:
        return not os.stat(path).st_mode & _OTHERS


def make_private(path: "Path") -> None:
    """Remove the permissions of other users from a file or a directory."""
    if is_private(path):
        return
    if sys.platform == "win32":
        windows.make_private(os.fspath(path))
    else:
        os.chmod(path, stat.S_IMODE(os.stat(path).st_mode) & ~_OTHERS)


def copy_permissions(source: "Path", target: "Path | int", *, with_attributes: bool) -> None:
    """Give a file the owner and group of another one, and its access control lists if asked.

    On Windows, a new file keeps the permissions of its directory.
    """
    if sys.platform != "win32":
        before, made = os.stat(source), os.stat(target)
        if (made.st_uid, made.st_gid) != (before.st_uid, before.st_gid):
            os.chown(target, before.st_uid, before.st_gid)
    if sys.platform == "linux" and with_attributes:
        try:
            names = os.listxattr(source)
        except OSError:
            names = []
        for name in names:
            os.setxattr(target, name, os.getxattr(source, name))


def user_id() -> int:
    """Return the ID of this user, as `st_uid` has it: 0 for root, and for everybody on Windows."""
    if sys.platform == "win32":
        return 0
    else:
        return os.geteuid()


def inherited_ownership(folder: "pathlib.Path") -> "tuple[int | None, bytes]":
    """Return the group and the access control list that a folder forces on new files, if any."""
    status = os.stat(folder)
    group = status.st_gid if status.st_mode & stat.S_ISGID else None
    if sys.platform == "linux":
        try:
            return group, os.getxattr(folder, "system.posix_acl_default")
        except OSError:
            pass
    return group, b""


def is_mount_point(folder: "pathlib.Path") -> bool:
    """Return whether something is mounted at a folder, even a folder of the same file system."""
    try:
        with open("/proc/self/mounts", "rb") as mounts:
            escaped = os.fsencode(os.path.realpath(folder)).replace(b" ", rb"\040")
            return any(line.split(b" ")[1] == escaped for line in mounts)
    except OSError:
        return os.path.ismount(folder)
