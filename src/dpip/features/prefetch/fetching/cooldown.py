"""Lets a prefetch download locked files despite a cooldown, as an install from the lock file may.

A cooldown is the rule by which the node, dpip's local server, withholds files that are too new.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dpip.features.guard.copies.tool_runs import allowing_locked_files, may_have_cooldown
from dpip.features.prefetch.planning.requirements import pinned_hashes

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextlib import AbstractContextManager

    from dpip.client.proxy.own_commands import HomeNode
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.settings import Settings


def has_exemption(task: InstallTask, settings: Settings) -> bool:
    """Return whether a task locks files that a cooldown might withhold, and has to spare."""
    return may_have_cooldown(settings) and bool(_locked_hashes([task]))


def exempting_locked_files(
    node: HomeNode, tasks: Sequence[InstallTask]
) -> AbstractContextManager[None]:
    """Return a context in which the cooldown spares the files that the tasks lock by hash."""
    return allowing_locked_files(node.link, node.settings, partial(_locked_hashes, tasks))


def _locked_hashes(tasks: Sequence[InstallTask]) -> set[str]:
    """Return each SHA-256 in the lock files and the requirements of some tasks."""
    hashes: set[str] = set()
    for task in tasks:
        if task.is_incidental:
            # An exemption holds for the whole node while it lasts. So it is not given for a project
            # that the user has not asked for, such as an example in a clone.
            continue
        for package in task.needs.lock.packages:
            hashes.update(file.sha256 for file in package.files if file.sha256)
        if task.needs.requirements:
            hashes.update(*pinned_hashes(task.needs.requirements.everything).values())
    return hashes
