"""A temporary home, with which `dpip install --no-cache-dir` leaves no packages behind.

The *home* is dpip's data directory, where its node (the caching server) stores what it downloads.
Dockerfiles pass `--no-cache-dir` to keep the image small. On a machine that has no home yet, such a
command gets a temporary home. Emptying the real home afterwards would be worse: that could delete
what another command has stored meanwhile, and the next line of the Dockerfile would find a home.

Root also gets a temporary home in place of another user's home: see `cli/as_root.py`.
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
from dpip.client.node import control, on_demand
from dpip.settings import find_home, load

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def without_new_home() -> Iterator[None]:
    """Give this process a temporary home for a block, unless it has a home or a mount for one."""
    if _exists_or_is_in_mount(find_home().absolute()):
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
        old_values = {name: os.environ[name] for name in variables if name in os.environ}
        os.environ.update(variables)
        try:
            yield
        finally:
            for name in variables:
                del os.environ[name]
            os.environ.update(old_values)
            with contextlib.suppress(NotRunning):
                control.stop(Path(folder))


def start_node() -> None:
    """Start the node. If a signal such as Ctrl-C arrives meanwhile, exit only after the start.

    A node that is still starting cannot be stopped, so it would outlive its temporary home.
    """
    # `Children` collects the signals. An error is ignored here, because the command tries to start
    # the node again, and decides then what a failure means.
    with Children() as children, contextlib.suppress(DpipError):
        on_demand.ensure_running(load(for_node=True))
    if children.signals:
        raise SystemExit(128 + children.signals[0])


def _exists_or_is_in_mount(home: Path) -> bool:
    """Return whether a home exists, or would be created right in a mount, such as a cache mount."""
    nearest_existing = next(filter(os.path.lexists, (home, *home.parents)), home)
    if nearest_existing == home:
        return True
    # The root and /tmp are often mounts, but that is no sign that the user wants to keep a cache.
    usual_mounts = {Path(home.anchor), Path(tempfile.gettempdir())}
    return nearest_existing not in usual_mounts and is_mount_point(nearest_existing)
