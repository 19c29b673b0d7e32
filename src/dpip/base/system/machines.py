"""Which machine may open the databases in a folder that several machines share.

SQLite is safe between the processes of one machine only. So the file `machine.lock` in the folder
names one machine, its *primary*. All others are *secondaries*, and work in a local folder.

A machine is what commands and their node must have in common: one boot of one kernel, with one
view of processes and of the network. So a container is a machine, and so is a laptop after each
boot. Host names and machine IDs say too little: they change, and clones share them.

That is harmless because a folder does not belong to its primary. Each process that uses it holds a
shared lock on the file, and whoever finds no such lock takes the folder over. Thus a killed job, a
former container and a restored copy leave nothing to clean up. There are two exceptions:

- Unless locks are known to reach other machines, a free lock proves nothing. Then the folder
  stays with its primary's host name, until somebody deletes the file.
- A batch job takes nothing from another host: the user goes on working there.

The locks are those of POSIX, because more cluster file systems pass them on than `flock`. A process
loses them when it closes the file anywhere, so nothing else may open it.

All this is for Linux with /proc. Elsewhere, every folder is this machine's.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import stat
import sys
import tempfile
import threading
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from .files import create, is_private, rename_new, user_id

if TYPE_CHECKING:
    from collections.abc import Callable

CLAIM = "machine.lock"
_JOB_VARIABLES = ("SLURM_JOB_ID", "PBS_JOBID", "LSB_JOBID")
_OF_ONE_HOST = frozenset(
    {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "jfs", "tmpfs", "ramfs"}
    | {"overlay", "fuse.fuse-overlayfs", "ecryptfs", "vfat", "exfat", "ntfs3", "fuseblk"}
    # A laptop's folders, as its virtual machine for containers sees them.
    | {"virtiofs", "9p", "fakeowner", "fuse.grpcfuse"}
)
_TURN, _USE = 0, 1
"""The bytes that are locked: by one process while it decides, and by all that use the folder."""
_MAX_HELD = 16
"""Folders that a process keeps locked. A command has two; this limits a program with many homes."""
_held: dict[tuple[int, int], int] = {}
"""The open claims of this process, by device and inode; the oldest first."""
_deciding = threading.Lock()


class Claim(NamedTuple):
    """A machine that has a folder, or wants it. `has_locks`: its locks there reach all others."""

    boot: str
    namespaces: str
    host: str
    has_locks: bool = False

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Return the claim in a file. A damaged one is nobody's, so only the lock counts."""
        lines = data.decode(errors="replace").splitlines()
        if len(lines) != len(cls._fields):
            return cls(boot="", namespaces="", host="", has_locks=True)
        return cls(boot=lines[0], namespaces=lines[1], host=lines[2], has_locks=lines[3] == "locks")

    def encode(self) -> bytes:
        """Return the content of the file."""
        locks = "locks" if self.has_locks else "no locks"
        return f"{self.boot}\n{self.namespaces}\n{self.host}\n{locks}\n".encode(errors="replace")

    def is_same_machine(self, other: Self) -> bool:
        """Return whether two claims are of one machine, which may have been renamed."""
        return (self.boot, self.namespaces) == (other.boot, other.namespaces)

    def may_replace(self, other: Self, *, is_job: bool) -> bool:
        """Return whether this machine may take a folder from another, if it finds no lock."""
        if other.host == self.host and other.boot != self.boot:
            return True  # the same host after a reboot
        if is_job and other.host not in {self.host, ""}:
            return False
        return self.has_locks and other.has_locks


def this_machine() -> Claim | None:
    """Return this machine; None if the system does not say which it is."""
    if sys.platform != "linux":
        return None
    else:
        try:
            boot = Path("/proc/sys/kernel/random/boot_id").read_bytes().decode().strip()
            # Not that of host names: a service of the system has its own.
            namespaces = " ".join(os.readlink(f"/proc/self/ns/{kind}") for kind in ("pid", "net"))
        except OSError:
            return None
        return Claim(boot=boot, namespaces=namespaces, host=os.uname().nodename)


def other_primary(
    folder: Path, *, claims: bool = True, stays_secondary: Callable[[], bool] = lambda: False
) -> str | None:
    """Return the host name of a folder's primary, or None if this process may open its databases.

    After None, no other machine gets the folder until this process ends. Without `claims`, a folder
    that has never had a primary is left as it is. `stays_secondary` is asked before taking one
    over.
    """
    path = folder / CLAIM
    # Without a claim, all is as on a machine of its own: a full or read-only disk must not stop it.
    with _deciding, suppress(OSError):
        is_claimed = path.exists()
        if is_claimed and _inode(path.stat()) in _held:
            return None
        if (ours := this_machine()) is None or not (is_claimed or claims):
            return None
        if not is_claimed:
            _create(path, ours)
        # Most secondaries learn it here, so hundreds of them do not queue for a lock.
        claim = Claim.decode(path.read_bytes())
        if not claim.is_same_machine(ours):
            ours = ours._replace(has_locks=_has_locks(folder))
            is_job = any(map(os.environ.get, _JOB_VARIABLES))
            if not ours.may_replace(claim, is_job=is_job) or stays_secondary():
                return claim.host
            try:
                return _hold(path, ours, claim)
            except OSError:
                return claim.host  # A machine that has the folder read-only cannot take it over.
        return _hold(path, ours, claim)
    return None


def _create(path: Path, ours: Claim) -> None:
    """Write the first claim. Of several machines one wins, also where locks do not reach."""
    temporary = path.with_name(f"machine.{os.urandom(8).hex()}.lock")
    try:
        with create(temporary, 0o600) as file:
            file.write(ours._replace(has_locks=_has_locks(path.parent)).encode())
        with suppress(FileExistsError):
            rename_new(temporary, path)
    finally:
        temporary.unlink(missing_ok=True)


def _hold(path: Path, ours: Claim, replaceable: Claim) -> str | None:
    """Lock a claim that is ours, or make an unused one ours; else return the host that it names."""
    if sys.platform == "win32":
        return None
    else:
        import fcntl

        file = os.open(path, os.O_RDWR | os.O_NOFOLLOW)

        def lock(kind: int, byte: int) -> bool:
            try:
                fcntl.lockf(file, kind, 1, byte)
            except OSError as error:
                # Any other error means a file system without locks, where the name alone counts.
                return error.errno not in {errno.EACCES, errno.EAGAIN}
            return True

        try:
            lock(fcntl.LOCK_EX, _TURN)
            claim = Claim.decode(os.pread(file, 4096, 0))
            if not claim.is_same_machine(ours):
                if claim != replaceable or not lock(fcntl.LOCK_EX | fcntl.LOCK_NB, _USE):
                    return claim.host
                # In place: the locks belong to this very file, and a full disk has room for it.
                os.ftruncate(file, os.pwrite(file, ours.encode(), 0))
            lock(fcntl.LOCK_SH, _USE)
            lock(fcntl.LOCK_UN, _TURN)
            _held[_inode(os.fstat(file))] = file
        finally:
            if file not in _held.values():
                os.close(file)
        if len(_held) > _MAX_HELD:
            os.close(_held.pop(next(iter(_held))))
        return None


def _inode(about: os.stat_result) -> tuple[int, int]:
    return about.st_dev, about.st_ino


def _has_locks(folder: Path) -> bool:
    return locks_reach(folder.resolve(), os.fsdecode(Path("/proc/self/mounts").read_bytes()))


def locks_reach(folder: Path, mounts: str) -> bool:
    """Return whether a lock in a folder is known to hold for all machines that have the folder.

    `mounts` is the text of /proc/self/mounts.
    """
    kind, options = "", list[str]()
    deepest = Path("/")
    for line in mounts.splitlines():
        _, escaped, its_kind, its_options, *_ = line.split(" ")
        place = Path(re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), escaped))
        # Of two mounts in one place, the later one hides the other.
        if folder.is_relative_to(place) and place.is_relative_to(deepest):
            deepest, kind, options = place, its_kind, its_options.split(",")
    if kind in {"nfs", "nfs4"}:
        return "local_lock=none" in options and "nolock" not in options
    if kind == "lustre":
        return "flock" in options
    return kind in _OF_ONE_HOST or kind in {"gpfs", "ceph"}


def local_folder(shared: Path) -> Path:
    """Return where this machine works as a secondary of a folder. It may not exist."""
    # The temporary directory may be shared as well.
    ours = this_machine() or Claim(boot="", namespaces="", host="")
    key = os.fsencode(f"{shared.resolve()} {ours.boot} {ours.namespaces}")
    name = f"dpip-{user_id()}-{hashlib.sha256(key).hexdigest()[:16]}"
    return Path(tempfile.gettempdir(), name)


def make_local_folder(shared: Path) -> Path:
    """Return `local_folder`, which then exists and is private. Raises OSError."""
    folder = local_folder(shared)
    folder.mkdir(mode=0o700, exist_ok=True)
    # Other users of the machine can guess its name.
    status = folder.lstat()
    if not (stat.S_ISDIR(status.st_mode) and status.st_uid == user_id() and is_private(folder)):
        raise PermissionError(errno.EACCES, f"{folder} belongs to another user")
    return folder
