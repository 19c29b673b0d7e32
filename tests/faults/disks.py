"""Disks that a test can fill or turn read-only, mounted for a child process alone."""

from __future__ import annotations

import contextlib
import os
import struct
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lib.programs import ROOT
from tests.lib.waiting import until

if sys.platform != "win32":
    import fcntl

FLAG = "OWN_MOUNTS"
EXT4_IOC_SHUTDOWN = 0x8004587D
WITHOUT_FLUSHING = 2

MAKE_EXT4 = ("mkfs.ext4", "-q", "-b", "4096")
"""With the block size of real disks. A small image would get blocks of 1 KiB, of which SQLite
reserves too few for its shared memory: opening a database on a nearly full one ends in SIGBUS."""


def in_own_mounts(request: pytest.FixtureRequest) -> bool:
    """Run this test again in a mount namespace of its own; return whether this is that run.

    It is skipped where mounting is not allowed.
    """
    if os.environ.get(FLAG):
        return True
    unshare = ["unshare", "--mount", "--propagation", "private"]
    if subprocess.run([*unshare, "true"], capture_output=True, check=False).returncode:
        pytest.skip("mounting is not allowed here")
    # In a folder of its own: else it would clean up after other runs, which may be under way.
    name, folder = request.node.nodeid, request.getfixturevalue("tmp_path") / "own"
    done = subprocess.run(
        [*unshare, sys.executable, "-m", "pytest", "-q", "-m", "", f"--basetemp={folder}", name],
        cwd=ROOT,
        env={**os.environ, FLAG: "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout[-5000:]}{done.stderr[-3000:]}"
    return False


def small_disk(path: Path, size: int) -> Path:
    """Mount an empty disk of some bytes at `path`."""
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", path], check=True)
    return path


def turn_read_only(path: Path) -> None:
    """Make a directory read-only, as Linux does after an error of the file system."""
    subprocess.run(["mount", "--bind", path, path], check=True)
    subprocess.run(["mount", "-o", "remount,ro,bind", path], check=True)


@dataclass
class LoopDisk:
    """An ext4 file system in a file, that can be filled and lose its power.

    Use it in a mount namespace of its own, as root.
    """

    mount: Path
    device: str

    @classmethod
    @contextlib.contextmanager
    def mounted(cls, folder: Path, size: int) -> Iterator[LoopDisk]:
        """Make the file system, and mount it at `folder`/disk."""
        image, mount = folder / "disk.img", folder / "disk"
        mount.mkdir()
        with image.open("wb") as file:
            file.truncate(size)
        subprocess.run([*MAKE_EXT4, "-m", "0", image], check=True)
        device = _output("losetup", "--find", "--show", str(image))
        try:
            subprocess.run(["mount", device, mount], check=True)
            try:
                yield cls(mount, device)
            finally:
                subprocess.run(["umount", mount], check=True)
        finally:
            subprocess.run(["losetup", "--detach", device], check=True)
            image.unlink()

    def fill(self) -> Path:
        """Take all the room; return the file that has it."""
        filler = self.mount / "filler"
        with filler.open("wb", buffering=0) as file, contextlib.suppress(OSError):
            free = os.statvfs(self.mount)
            with contextlib.suppress(OSError):
                os.posix_fallocate(file.fileno(), 0, free.f_bavail * free.f_frsize)
            file.seek(0, os.SEEK_END)
            while file.write(bytes(4096)):
                pass
        return filler

    def cut_power(self) -> None:
        """Drop everything that was not flushed to the disk; nothing can be written any more."""
        # This ends any ext4 it is sent to: be sure that it is the one made above.
        assert os.path.ismount(self.mount)
        assert self.mount.stat().st_dev == Path(self.device).stat().st_rdev
        assert Path(self.device).name.startswith("loop")
        descriptor = os.open(self.mount, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING))
        finally:
            os.close(descriptor)

    def restore_power(self) -> None:
        """Mount the disk as a machine does that starts again.

        What still has it open has to end by itself, as a node's maintenance does that outlives
        the node for a moment.
        """
        unmount = ["umount", str(self.mount)]
        until(lambda: subprocess.run(unmount, check=False, capture_output=True).returncode == 0)
        subprocess.run(["mount", self.device, self.mount], check=True)


def _output(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def lose_cache(home: Path) -> None:
    assert (home / "cache.db").exists()
    for path in home.glob("cache.db*"):
        path.unlink()
