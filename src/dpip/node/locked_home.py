"""Locks a home for one node. On a read-only home, the node runs on a copy of its databases.

Linux mounts a file system read-only after an error. SQLite then opens no database whose write-ahead
log is left, so databases and other small files are copied to a temporary directory, and the node
uses that as its home. Archives and packs are linked, because they never change. New data is lost
when the node stops.
"""

from __future__ import annotations

import os
import shutil
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import AlreadyRunning, HomeNotWritable
from dpip.base.system.files import is_read_only
from dpip.base.system.machines import is_own_directory
from dpip.client.ipc.process import home_lock, read_record, temporary_home
from dpip.home import Home, belongs_to_process, check_format, disk_errors

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.settings import Settings


LINKED = (Home.whole_archives, Home.packs)
LEFT_OUT = (Home.reserve, Home.partial_downloads, Home.tools)


@contextmanager
def locked_home(settings: Settings) -> Iterator[Settings]:
    """Lock a home for one node, and yield the settings to run it with.

    Raises AlreadyRunning, HomeTooOld, HomeNotWritable and DiskFull.
    """
    home = settings.home
    if Home(home).is_guest and settings.host in {"0.0.0.0", "::"}:
        # Such as a second container on one volume. It would answer with another key than the first.
        shared = Home(home).shared
        raise AlreadyRunning(
            f"{shared.keeper()} is using {shared.root}, so only its node may serve the network",
            hint=f"stop that node first. If that machine is gone for good, delete {shared.claim}",
        )
    if not is_read_only(home):
        with home_lock(home):
            yield settings
        return
    if (found := read_record(home)) is not None:
        raise AlreadyRunning(f"a node already runs on {home} at {found.url} (process {found.pid})")
    check_format(home)  # here, so that the error names the home and not its copy
    copy = temporary_home(home)
    with disk_errors(copy):
        copy.mkdir(mode=0o700, exist_ok=True)
    if not is_own_directory(copy):
        raise HomeNotWritable(f"{home} is read-only, and {copy} belongs to another user")
    with home_lock(copy):
        try:
            _fill(home.resolve(), copy)
            yield settings._replace(home=copy)
        finally:
            shutil.rmtree(copy, ignore_errors=True)


def _fill(home: Path, copy: Path) -> None:
    """Copy the files of a home, except archives and packs, which are linked.

    Raises HomeNotWritable and DiskFull.
    """
    with disk_errors(copy):
        for path in copy.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif not belongs_to_process(Path(path.name)):
                path.unlink()
        for folder, _, names in os.walk(home, followlinks=True):
            for name in names:
                path = Path(folder, name)
                place = path.relative_to(home)
                if any(map(place.is_relative_to, LEFT_OUT)) or belongs_to_process(place):
                    continue
                if ".damaged" in name or name.endswith("-shm"):
                    continue
                (copy / place).parent.mkdir(parents=True, exist_ok=True)
                if any(map(place.is_relative_to, LINKED)):
                    (copy / place).symlink_to(path)
                else:
                    shutil.copy2(path, copy / place)
