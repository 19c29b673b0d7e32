"""`dpip install --no-cache-dir` leaves no packages behind on a machine that has no home yet.

Dockerfiles have this option to keep the image small. Such a command gets a temporary home, rather
than emptying the real one afterwards: so it cannot delete what another command has stored
meanwhile, and the next line of the Dockerfile finds no home either.

Root gets such a home in place of another user's, see `cli/as_root.py`.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, NotRunning
from dpip.base.system.children import Children
from dpip.base.system.files import is_mount_point
from dpip.client import control
from dpip.settings import find_home, load

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def without_new_home() -> Iterator[None]:
    """Give this process a temporary home for a block, unless it has a home or a mount for one."""
    if _is_wanted(find_home().absolute()):
        yield
        return
    with temporary_home():
        start_node()
        yield


@contextlib.contextmanager
def temporary_home() -> Iterator[None]:
    """Give this process an empty home for a block. Its node, if any, is stopped at the end."""
    with tempfile.TemporaryDirectory(prefix="dpip-home-", ignore_cleanup_errors=True) as folder:
        variables = {"DPIP_HOME": folder, "DPIP_PORT": "0"}
        before = {name: os.environ[name] for name in variables if name in os.environ}
        os.environ.update(variables)
        try:
            yield
        finally:
            for name in variables:
                del os.environ[name]
            os.environ.update(before)
            with contextlib.suppress(NotRunning):
                control.stop(Path(folder))


def start_node() -> None:
    """Start the node, and obey a signal only afterwards: one that is starting cannot be stopped."""
    # The command tries again, and decides what a failure means.
    with Children() as waiting, contextlib.suppress(DpipError):
        control.ensure_running(load(for_node=True))
    if waiting.signals:
        raise SystemExit(128 + waiting.signals[0])


def _is_wanted(home: Path) -> bool:
    """Return whether a home exists, or would be created right in a mount, such as a cache mount."""
    existing = next(filter(os.path.lexists, (home, *home.parents)), home)
    usual_mounts = {Path(home.anchor), Path(tempfile.gettempdir())}
    return existing == home or (existing not in usual_mounts and is_mount_point(existing))
