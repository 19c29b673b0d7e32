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
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root
from dpip.base.pip.config import settings_on
from dpip.ipc.relay_protocol import INDEX_FOR_LOCKS
from dpip.resolver.project_files import (
    TomlDocument,
    credentials_of,
    declared_indexes,
    name_in_variables,
)
from dpip.tools import TOOLS, NamedIndex
from dpip.tools.calls import possible_installer_options
from dpip.tools.files import PROJECT_FILE, read_toml, table
from dpip.tools.pip import PIP
from dpip.tools.uv import UV
from dpip.tools.uv_settings import UvSettings, possible_settings, settings_of_uv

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
    strings = [environ.get(name, "") for name in ("PIP_FIND_LINKS", "UV_FIND_LINKS")]
    strings += [x.value for x in possible_installer_options(command.argv) if x.name == "find-links"]
    strings += command.files.find_links
    sections: list[Mapping[str, Any]] = [*settings_on(["find-links"], environ).values.values()]
    uv_settings = possible_settings(command.argv, command.folder, environ)
    for document in uv_settings.files.values():
        sections += [document, table(document, "pip")]
    # uv calls a page with links a flat index.
    strings += [str(row.get("url")) for row in uv_settings.indexes if row.get("format") == "flat"]
    # A value may be a string, a list or missing. `_URL` finds the URLs in the `str` of any of them.
    strings += [str(section.get("find-links")) for section in sections]
    return [url for url in _URL.findall(" ".join(strings)) if index_root(url)]


def user_indexes(folder: Path, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the indexes in the user's variables and configuration. URLs keep their passwords."""
    yield from uv_indexes(settings_of_uv((), folder, environ), environ)
    yield from _non_uv_indexes(environ)


def uv_indexes(settings: UvSettings, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the indexes in uv's variables and settings, including those in the `pip` table."""
    for row in settings.indexes:
        url, name = str(row.get("url")), str(row.get("name", ""))
        yield NamedIndex(url, for_all_names=not row.get("explicit"), name=name, read_by=UV.name)
    strings = [(UV.name, environ.get(name, "")) for name in UV.index_variables]
    for document in settings.files.values():
        for reader, section in ((UV.name, document), ("uv pip", table(document, "pip"))):
            strings += [(reader, str(section.get(key))) for key in _PIP_OPTIONS]
    yield from _indexes_in_strings(strings)


def _non_uv_indexes(environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    tools = (tool for tool in TOOLS if not tool.reads_uv_settings)
    strings = [
        (tool.name, environ.get(name, "")) for tool in tools for name in tool.index_variables
    ]
    for section in settings_on(_PIP_OPTIONS, environ).values.values():
        strings += [(PIP.name, str(section.get(key))) for key in _PIP_OPTIONS]
    return _indexes_in_strings(strings)


def _indexes_in_strings(strings: Iterable[tuple[str, str]]) -> Iterator[NamedIndex]:
    """Yield the indexes in pairs of a tool's name and the value of one of its settings."""
    for tool, text in strings:
        for url in _URL.findall(text):
            # `dpip setup` has written that URL for `pip lock`. It is the node, and no other index.
            if not url.endswith(INDEX_FOR_LOCKS):
                yield NamedIndex(url, for_all_names=True, read_by=tool)


def credentials_in_variables(
    folder: Path, environ: Mapping[str, str]
) -> dict[str, tuple[str, str]]:
    """Map each index URL to the user name and password that uv or poetry would use for it."""
    # These variables may name their indexes, as in UV_INDEX="acme=https://index.example/simple".
    uv_variables = f"{environ.get('UV_INDEX', '')} {environ.get('UV_DEFAULT_INDEX', '')}"
    # Passwords are set by an index's name. If the project and the user give the same name to an
    # index, only the user's may get the password. So the user's come later, and win in `urls`.
    indexes = (*project_indexes(folder), *user_indexes(folder, environ))
    pairs = [(index.name, index.url) for index in indexes]
    pairs += re.findall(r"(\S+?)=(\S+)", uv_variables)
    # `Acme` and `acme` have the same variables, so they count as one name.
    urls = {name_in_variables(name): url for name, url in pairs}
    by_index = {}
    for name, url in urls.items():
        if (credentials := credentials_of(name, url, environ)) and (root := index_root(url)):
            by_index[root] = credentials
    return by_index


def _all_indexes(command: ToolCommand) -> Iterator[NamedIndex]:
    """Yield every index that is configured for a command, with duplicates."""
    uv_settings = possible_settings(command.argv, command.folder, command.environ)
    yield from uv_indexes(uv_settings, command.environ)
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
    for script in command.script_metadata().values():
        yield from _indexes_in_script(script)
    for lock in command.summaries([*command.files.locks, command.uv_lock()]):
        yield from (NamedIndex(url, file_origin=origin) for url, origin in lock.indexes)


def _indexes_in_script(document: TomlDocument) -> Iterator[NamedIndex]:
    with suppress(UsageError):
        yield from _indexes_in_document(document, PROJECT_FILE)
        settings = " ".join(str(document.find("tool", "uv", key)) for key in _PIP_OPTIONS)
        yield from (NamedIndex(url, UV.name, for_all_names=True) for url in _URL.findall(settings))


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
    has_found_project = False
    for parent in (folder, *folder.parents):
        indexes: list[NamedIndex] = []
        is_workspace_root = "workspace" in table(read_toml(parent / PROJECT_FILE), "tool", "uv")
        for name in _FILES_WITH_INDEXES:
            if data := read_toml(parent / name):
                # The tools report invalid files themselves.
                with suppress(UsageError):
                    indexes += _indexes_in_document(TomlDocument.of(data), name)
        if is_workspace_root:
            yield from indexes
            return
        # Above the nearest project, only the root of a uv workspace still counts.
        if not has_found_project:
            yield from indexes
            has_found_project = bool(indexes) or os.path.isfile(parent / PROJECT_FILE)  # noqa: PTH113
