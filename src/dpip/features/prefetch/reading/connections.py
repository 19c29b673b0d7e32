"""Groups tasks by the settings with which their tools connect.

pip's settings are the default. But if only pip trusts a host, its certificate is still verified for
the projects of other tools.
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
    """Return the tasks that connect alike, each under its position."""
    of_pip = connection_settings()
    groups: dict[ConnectionSettings, dict[int, InstallTask]] = {}
    for position, task in enumerate(tasks):
        connection = of_pip
        if of_pip.trusted_hosts and not (tool := tool_of(task.project.path)).reads_pip_settings:
            # The tool's settings may have come with a cloned project, so they add no host.
            command = command_line([tool.name], task.project.folder.absolute(), os.environ)
            trusted_by_both = set(tool.trusted_hosts(command)).intersection(of_pip.trusted_hosts)
            connection = of_pip._replace(trusted_hosts=tuple(sorted(trusted_by_both)))
        groups.setdefault(connection, {})[position] = task
    return groups or {of_pip: {}}
