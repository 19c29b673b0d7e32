"""Finds the indexes that package tools are configured with: in files, variables and arguments.

Before a tool starts, dpip decides which indexes it will reach through dpip's cache
(`run/tool_environment.py`). The command may start any tool, so the settings of all are searched.

Each result is a `NamedIndex`. Its `for_all_names` says that the tool asks the index for every
project, as with `--extra-index-url`, and not only for certain packages or for one command.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files.upwards import upwards
from dpip.base.http.urls import index_root
from dpip.base.pip.config import settings_on
from dpip.projects.indexes import credentials_of, declared_indexes, name_in_variables
from dpip.resolver.formats.toml_document import TomlDocument
from dpip.tools import TOOLS, NamedIndex
from dpip.tools.calls import possible_installer_options
from dpip.tools.files import PROJECT_FILE, read_toml, table
from dpip.tools.pip import PIP
from dpip.tools.uv import UV
from dpip.tools.uv_merge import UvSettings
from dpip.tools.uv_settings import possible_settings, settings_of_uv
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from dpip.client.command.command_files import ToolCommand

MAX_INDEXES = 32
SETUP_INDEX_PREFIX = "dpip-public"
"""The prefix of the index names that `dpip setup` writes into uv's settings."""
_FILES_WITH_INDEXES = tuple(dict.fromkeys(name for tool in TOOLS for name, _ in tool.index_tables))
_PIP_OPTIONS = ("index-url", "extra-index-url")
_URL = re.compile(r"https?://[^\s\"']+", re.IGNORECASE)


def extra_indexes(command: ToolCommand) -> list[NamedIndex]:
    """Return the indexes that a command may use.

    Finding too many does no harm: an index is asked only when the tool asks it.
    """
    # Remove duplicates. The key is the index with `name` and `read_by` blanked, so entries that
    # differ only in those two fields count as one.
    indexes: dict[NamedIndex, NamedIndex] = {}
    for index in _all_indexes(command):
        if index.name.startswith(SETUP_INDEX_PREFIX):
            # `dpip setup` has added this index, not the user. Leave it out, so that dpip never
            # sends it the name of a private project.
            continue
        if root := index_root(index.url):
            normalized = index._replace(url=root, file_origin=index_root(index.file_origin) or "")
            indexes.setdefault(normalized._replace(name="", read_by=""), normalized)
    return list(indexes.values())[:MAX_INDEXES]


def find_links(command: ToolCommand) -> list[str]:
    """Return the URLs of the pages with links that a command may use besides its indexes."""
    environ = command.environ
    strings = [x.value for x in possible_installer_options(command.argv) if x.name == "find-links"]
    strings += command.files.find_links
    # A value may be a string, a list or missing. `_URL` finds the URLs in the `str` of any of them.
    for section in settings_on(["find-links"], environ).values.values():
        strings.append(str(section.get("find-links")))
    uv_settings = possible_settings(command.argv, command.folder, environ)
    strings += [str(each.value) for each in uv_settings.written if each.key == "find-links"]
    # uv calls a page with links a flat index.
    strings += [index.url for index in uv_settings.written_indexes if index.is_flat]
    return [url for url in _URL.findall(" ".join(strings)) if index_root(url)]


def user_indexes(folder: Path, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the indexes in the user's variables and configuration. URLs keep their passwords."""
    yield from _uv_indexes(settings_of_uv((), folder, environ))
    yield from _non_uv_indexes(environ)


def _uv_indexes(settings: UvSettings) -> Iterator[NamedIndex]:
    """Yield every index in uv's variables and settings, whichever subcommand would use it."""
    for index in settings.written_indexes:
        is_for_all = not index.is_explicit
        yield NamedIndex(index.url, for_all_names=is_for_all, name=index.name, read_by=UV.name)


def _non_uv_indexes(environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    strings = [
        (tool.name, environ.get(name, "")) for tool in TOOLS for name in tool.index_variables
    ]
    for section in settings_on(_PIP_OPTIONS, environ).values.values():
        strings += [(PIP.name, str(section.get(key))) for key in _PIP_OPTIONS]
    return _indexes_in_strings(strings)


def _indexes_in_strings(strings: Iterable[tuple[str, str]]) -> Iterator[NamedIndex]:
    """Yield the indexes in pairs of a tool's name and the value of one of its settings."""
    for tool, text in strings:
        yield from (NamedIndex(url, for_all_names=True, read_by=tool) for url in _URL.findall(text))


def credentials_in_variables(
    folder: Path, environ: Mapping[str, str]
) -> dict[str, tuple[str, str]]:
    """Map each index URL to the user name and password that uv or poetry would use for it."""
    # Passwords are set by an index's name. If the project and the user give the same name to an
    # index, only the user's may get the password. So the user's come later, and win in `urls`.
    declared = settings_of_uv((), folder, environ).written_indexes
    of_uv = sorted(declared, key=lambda each: each.setting.file is None)
    # `Acme` and `acme` have the same variables, so they count as one name.
    urls = {(each.tool, name_in_variables(each.name)): each.url for each in project_indexes(folder)}
    urls |= {(UV.name, name_in_variables(each.name)): each.url for each in of_uv}
    tools, by_index = {tool.name: tool for tool in TOOLS}, {}
    for (tool, name), url in urls.items():
        credentials = credentials_of(tools[tool], name, url, environ)
        if credentials and (root := index_root(url)):
            by_index[root] = credentials
    return by_index


def _all_indexes(command: ToolCommand) -> Iterator[NamedIndex]:
    """Yield every index that is configured for a command, with duplicates."""
    yield from _uv_indexes(possible_settings(command.argv, command.folder, command.environ))
    yield from _non_uv_indexes(command.environ)
    yield from project_indexes(command.project)
    for tool in TOOLS:
        yield from tool.indexes(command)
    # Every word is searched: only the node keeps private names and blocked files off an index.
    for option in possible_installer_options(command.argv):
        # uv's `--index` and `--extra-index-url` add an index. The others replace the default.
        is_additional = option.name in {"index", "extra-index-url"}
        if is_additional or option.name in {"index-url", "default-index"}:
            urls = _URL.findall(option.value)
            yield from (NamedIndex(url, for_all_names=is_additional) for url in urls)
    yield from (NamedIndex(url, for_all_names=True) for url in command.files.index_urls)
    for path, script in command.script_metadata().items():
        of_script = UvSettings({path: table(script.data, "tool", "uv")}, {})
        yield from (index._replace(tool=UV.name) for index in _uv_indexes(of_script))
    for lock in command.summaries([*command.files.locks, command.uv_lock()]):
        yield from (NamedIndex(url, file_origin=origin) for url, origin in lock.indexes)


def _indexes_in_document(document: TomlDocument, filename: str) -> Iterator[NamedIndex]:
    for index in declared_indexes(document, filename):
        # An explicit index is only for the packages that name it, and pdm's `include_packages`
        # lists the packages of an index.
        is_restricted = index.is_explicit or index.row.get("include_packages")
        if index.url:
            yield NamedIndex(
                index.url, index.tool.name, for_all_names=not is_restricted, name=index.name
            )


def project_indexes(folder: Path) -> Iterator[NamedIndex]:
    """Yield the indexes for a folder, from the nearest project above it and from its workspace."""
    for parent in (path.parent for path in upwards(folder, *_FILES_WITH_INDEXES)):
        indexes = _indexes_in_folder(parent)
        if indexes or os.path.isfile(parent / PROJECT_FILE):  # noqa: PTH113
            yield from indexes
            root = workspace_root(parent.absolute())
            if root is not None and root != parent.absolute():
                yield from _indexes_in_folder(root)
            return


def _indexes_in_folder(folder: Path) -> list[NamedIndex]:
    indexes: list[NamedIndex] = []
    for name in _FILES_WITH_INDEXES:
        if data := read_toml(folder / name):
            # The tools report invalid files themselves.
            with suppress(UsageError):
                indexes += _indexes_in_document(TomlDocument.of(data), name)
    return indexes
