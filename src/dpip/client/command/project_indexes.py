"""Finds the indexes that a command may use: in files, variables and arguments.

Before a tool starts, dpip decides which indexes it will reach through dpip's cache
(`run/tool_environment.py`). The command may start any tool, so the settings of all are searched.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root
from dpip.base.pip.config import settings_on
from dpip.projects.indexes import project_indexes
from dpip.projects.lookup import PROJECT_TOOLS
from dpip.projects.model import NamedIndex, indexes_in
from dpip.projects.uv import SETUP_INDEX_PREFIX, written_indexes
from dpip.tools.calls import possible_installer_options
from dpip.tools.files import table
from dpip.tools.uv_merge import UvSettings
from dpip.tools.uv_settings import possible_settings

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.client.command.command_files import ToolCommand

MAX_INDEXES = 32


def extra_indexes(command: ToolCommand) -> list[NamedIndex]:
    """Return the roots of the indexes that a command may use, with what the proxy needs of each.

    Finding too many does no harm: an index is asked only when the tool asks it.
    """
    found = (
        NamedIndex(
            root,
            is_explicit=not index.for_all_names,
            file_origin=index_root(index.file_origin) if index.file_origin else None,
        )
        for index in _all_indexes(command)
        # One that `dpip setup` has added is not the user's, and never gets a private name.
        if not index.name.startswith(SETUP_INDEX_PREFIX) and (root := index_root(index.url))
    )
    return list(dict.fromkeys(found))[:MAX_INDEXES]


def find_links(command: ToolCommand) -> list[str]:
    """Return the URLs of the pages with links that a command may use besides its indexes."""
    environ = command.environ
    strings = [x.value for x in possible_installer_options(command.argv) if x.name == "find-links"]
    strings += command.files.find_links
    # A value may be a string, a list or missing. Its `str` has the URLs in any case.
    for section in settings_on(["find-links"], environ).values.values():
        strings.append(str(section.get("find-links")))
    uv_settings = possible_settings(command.argv, command.folder, environ)
    strings += [str(each.value) for each in uv_settings.written if each.key == "find-links"]
    # uv calls a page with links a flat index.
    strings += [index.url for index in written_indexes(uv_settings) if index.is_flat]
    return [each.url for each in indexes_in(" ".join(strings)) if index_root(each.url)]


def _all_indexes(command: ToolCommand) -> Iterator[NamedIndex]:
    """Yield every index that is configured for a command, with duplicates."""
    for each in PROJECT_TOOLS:
        yield from each.possible(command)
    yield from project_indexes(command.project)
    # Every word is searched: only the node keeps private names and blocked files off an index.
    for option in possible_installer_options(command.argv):
        # uv's `--index` and `--extra-index-url` add an index. The others replace the default.
        is_additional = option.name in {"index", "extra-index-url"}
        if is_additional or option.name in {"index-url", "default-index"}:
            yield from (x._replace(is_explicit=not is_additional) for x in indexes_in(option.value))
    yield from map(NamedIndex, command.files.index_urls)
    for path, script in command.script_metadata().items():
        yield from written_indexes(UvSettings({path: table(script.data, "tool", "uv")}, {}))
    for lock in command.summaries([*command.files.locks, command.uv_lock()]):
        yield from (
            NamedIndex(url, is_explicit=True, file_origin=origin) for url, origin in lock.indexes
        )
