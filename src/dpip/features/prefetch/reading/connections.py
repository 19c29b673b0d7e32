"""Groups tasks (`needs.InstallTask`) by the settings with which dpip connects for them.

These are pip's settings, except for the trusted hosts, whose certificates are not verified. For the
project of another tool, a host is trusted only if both pip and that tool trust it.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from dpip.base.pip.config import connection_settings
from dpip.projects.lookup import tool_of
from dpip.tools import command_line

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.features.prefetch.reading.needs import InstallTask


def by_connection(tasks: Sequence[InstallTask]) -> dict[ConnectionSettings, dict[int, InstallTask]]:
    """Group tasks by their connection settings. Without tasks, there is one empty group.

    A group maps each task's position in `tasks` to the task, so that callers can restore the order.
    """
    of_pip = connection_settings()
    groups: dict[ConnectionSettings, dict[int, InstallTask]] = {}
    for position, task in enumerate(tasks):
        group = groups.setdefault(_connection_for(task, of_pip), {})
        group[position] = task
    return groups or {of_pip: {}}


def _connection_for(task: InstallTask, of_pip: ConnectionSettings) -> ConnectionSettings:
    """Return pip's settings, without the trusted hosts that the task's tool does not trust."""
    if not of_pip.trusted_hosts:
        return of_pip
    tool = tool_of(task.project.path)
    if tool.reads_pip_settings:
        return of_pip
    # The tool's word alone is not enough: its settings may have come with a stranger's project.
    command = command_line([tool.name], task.project.folder.absolute(), os.environ)
    trusted_by_both = set(tool.trusted_hosts(command)).intersection(of_pip.trusted_hosts)
    return of_pip._replace(trusted_hosts=tuple(sorted(trusted_by_both)))
