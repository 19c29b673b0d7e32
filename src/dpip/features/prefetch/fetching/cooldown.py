"""Lets a prefetch download the locked files that are in cooldown, because an install takes them.

`features/guard/copies/tool_runs.py` makes the same exception for `dpip install` and `dpip run`.
"""

from __future__ import annotations

import os
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.features.guard.copies.tool_runs import SET_LOCKED_HASHES
from dpip.features.prefetch.planning.requirements import pinned_hashes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dpip.client.proxy.own_commands import HomeNode
    from dpip.features.prefetch.reading.needs import InstallTask


@contextmanager
def exempting_locked_files(node: HomeNode, tasks: Sequence[InstallTask]) -> Iterator[None]:
    """Exempt the files whose hashes the tasks have locked from the cooldown, during the block."""
    settings = node.settings
    # A team's server or database may set a cooldown that the local settings do not show.
    may_have_cooldown = settings.cooldown or settings.team or settings.database_url
    hashes = _locked_hashes(tasks) if may_have_cooldown else None
    if not hashes:
        yield
        return
    node.link.admin.post(SET_LOCKED_HASHES, pid=os.getpid(), hashes=list(hashes))
    try:
        yield
    finally:
        # An empty list ends the exemption.
        with suppress(DpipError):
            node.link.admin.post(SET_LOCKED_HASHES, pid=os.getpid(), hashes=[])


def _locked_hashes(tasks: Sequence[InstallTask]) -> set[str]:
    """Return each SHA-256 in the lock files and the requirements of some tasks."""
    hashes: set[str] = set()
    for task in tasks:
        for package in task.needs.lock.packages:
            hashes.update(file.sha256 for file in package.files if file.sha256)
        if task.needs.requirements:
            hashes.update(*pinned_hashes(task.needs.requirements.everything).values())
    return hashes
