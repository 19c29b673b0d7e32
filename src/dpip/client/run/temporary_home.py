"""A temporary home, with which `dpip install --no-cache-dir` leaves no packages behind.

A node stores what it downloads in its home. Dockerfiles pass `--no-cache-dir` to keep the image
small. On a machine that has no home yet, such a command gets a temporary home. Emptying the real
home afterwards would be worse: that could delete what another command has stored meanwhile, and the
next line of the Dockerfile would find a home.

Root also gets a temporary home in place of another user's home: see `cli/as_root.py`.

Whatever a node stores in such a home is deleted a moment later. So an install starts one only if
`is_worth_a_node` finds another reason for it. docs/reference/installer.md lists what a node without
settings does for an install, and who does that in its place.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import NotRunning
from dpip.base.pip.config import is_set_up
from dpip.base.system.children import Children
from dpip.base.system.files import is_mount_point
from dpip.client.command.named_files import named_files
from dpip.client.node import control, on_demand

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.client.command.command_files import ToolCommand
    from dpip.ipc.process import RunningNode

_FOR_A_CACHE_ONLY = frozenset({
    "home", "port", "name", "log_level", "link_mode", "page_max_age", "cache_extra_indexes",
    "store_size", "deduplicate", "stop_timeout",
})  # fmt: skip
"""The settings that cannot change what an install gets from a node whose cache is empty."""
_in_use: set[Path] = set()
"""The temporary homes of this process."""


def is_temporary(environ: Mapping[str, str] = os.environ) -> bool:
    """Return whether the home is deleted after this command, so that nothing is worth caching."""
    return settings.named_home(environ=environ) in _in_use


def is_worth_a_node(command: ToolCommand, effective: settings.Settings) -> bool:
    """Return whether the node of an empty home would be more than a cache for an install."""
    # A setting that a distribution of dpip has built in, such as an index to follow, differs too.
    defaults = settings.Settings(effective.home)
    for name in settings.names():
        if name not in _FOR_A_CACHE_ONLY and getattr(effective, name) != getattr(defaults, name):
            return True
    if is_set_up(command.environ):
        return True
    # An install reads no page for a file that it knows by its URL, as from pylock.toml. The node
    # does, and warns if the project is in quarantine.
    return bool(named_files(command).origins)


@contextlib.contextmanager
def without_new_home() -> Iterator[None]:
    """Give this process a temporary home for a block, unless it has a home or a mount for one."""
    if _exists_or_is_in_mount(settings.find_home().absolute()):
        yield
        return
    with temporary_home():
        yield


@contextlib.contextmanager
def temporary_home() -> Iterator[None]:
    """Give this process an empty home for a block. Its node, if any, is stopped at the end."""
    with tempfile.TemporaryDirectory(prefix="dpip-home-", ignore_cleanup_errors=True) as folder:
        variables = {"DPIP_HOME": folder, "DPIP_CACHE_DIR": f"{folder}/cache", "DPIP_PORT": "0"}
        variables["DPIP_STOP_TIMEOUT"] = "0"  # No download is worth waiting for at the end.
        old_values = {name: os.environ[name] for name in variables if name in os.environ}
        os.environ.update(variables)
        _in_use.add(Path(folder))
        try:
            yield
        finally:
            _in_use.remove(Path(folder))
            for name in variables:
                del os.environ[name]
            os.environ.update(old_values)
            with contextlib.suppress(NotRunning):
                control.stop(Path(folder))


def start_node(effective: settings.Settings) -> RunningNode:
    """Start the node. If a signal such as Ctrl-C arrives meanwhile, exit only after the start.

    A node that is still starting cannot be stopped, so it would outlive its temporary home. Raises
    the errors of `ensure_running`.
    """
    with Children() as children:  # It collects the signals.
        node = on_demand.ensure_running(effective)
    if children.signals:
        raise SystemExit(128 + children.signals[0])
    return node


def _exists_or_is_in_mount(home: Path) -> bool:
    """Return whether a home exists, or would be created right in a mount, such as a cache mount."""
    nearest_existing = next(filter(os.path.lexists, (home, *home.parents)), home)
    if nearest_existing == home:
        return True
    # The root and /tmp are often mounts, but that is no sign that the user wants to keep a cache.
    usual_mounts = {Path(home.anchor), Path(tempfile.gettempdir())}
    return nearest_existing not in usual_mounts and is_mount_point(nearest_existing)
