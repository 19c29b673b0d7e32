"""Network namespaces, from which tests build a LAN. They need Linux and root."""

from __future__ import annotations

import contextlib
import ctypes
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

SWITCH = "10.47.0.254"
"""The address of the bridge that connects them, where the test serves its index."""


def is_supported() -> bool:
    if not all(map(shutil.which, ("ip", "tc", "unshare", "nsenter"))):
        return False
    return subprocess.run(["unshare", "-nm", "true"], check=False).returncode == 0


@contextlib.contextmanager
def inside(pid: int) -> Iterator[None]:
    """Move this thread into the network of a process."""
    setns = ctypes.CDLL(None).setns
    with (
        Path("/proc/thread-self/ns/net").open("rb") as own,
        Path(f"/proc/{pid}/ns/net").open("rb") as other,
    ):
        assert setns(other.fileno(), 0) == 0
        try:
            yield
        finally:
            assert setns(own.fileno(), 0) == 0


def ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
