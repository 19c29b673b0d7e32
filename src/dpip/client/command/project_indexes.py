"""The indexes that package tools are configured with: in files, variables and arguments."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.base.http.pip_config import settings_on
from dpip.base.http.urls import index_root
from dpip.ipc.relay_protocol import INDEX_FOR_LOCKS
from dpip.resolver.project_files import (
    TomlDocument,
    credentials_of,
    declared_indexes,
    name_in_variables,
)
from dpip.tools import TOOLS, NamedIndex
from dpip.tools.files import PROJECT_FILE, read_toml, table
from dpip.tools.pip import PIP
from dpip.tools.uv import UV
from dpip.tools.uv_settings import UvSettings, possible_settings, settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from dpip.client.command.command_files import ToolCommand

MAX_INDEXES = 32
PROXIED_INDEX = "dpip-public"
"""How the names of the indexes begin that `dpip setup` writes into uv's settings."""
_WITH_INDEXES = tuple(dict.fromkeys(name for tool in TOOLS for name, _ in tool.index_tables))
_PIP_OPTIONS = ("index-url", "extra-index-url")
_URL = re.compile(r"https?://[^\s\"']+", re.IGNORECASE)
_OPTION = re.compile(r"(?<!\S)(--(?:extra-i|default-index|index)[\w-]*|-[UIqv]*i)[=\s]*(\S+)")


def extra_indexes(command: ToolCommand) -> list[NamedIndex]:
    """Return the indexes that a command may use.

    Finding too many does no harm: an index is asked only when the tool asks it.
    """
    indexes: dict[NamedIndex, NamedIndex] = {}
    for index in _configured(command):
        if index.name.startswith(PROXIED_INDEX):
            # The user has not chosen it, so it is no reason to ask it for a private name.
            continue
        if root := index_root(index.url):
            named = index._replace(url=root, file_origin=index_root(index.file_origin) or "")
            # It is the same index under another name, or in another file.
            indexes.setdefault(named._replace(name="", read_by=""), named)
    return list(indexes.values())[:MAX_INDEXES]


def find_links(command: ToolCommand) -> list[str]:
    """Return the URLs of the pages with links that a command may use besides its indexes."""
    environ = command.environ
    strings = [environ.get(name, "") for name in ("PIP_FIND_LINKS", "UV_FIND_LINKS")]
    strings += command.values("-f", "--find-links") + command.files.find_links
    sections: list[Mapping[str, Any]] = [*settings_on(["find-links"], environ).values.values()]
    of_uv = possible_settings(command.argv, command.folder, environ)
    sections += [each for file in of_uv.files.values() for each in (file, table(file, "pip"))]
    strings += [str(row.get("url")) for row in of_uv.indexes if row.get("format") == "flat"]
    strings += [str(section.get("find-links")) for section in sections]
    return [url for url in _URL.findall(" ".join(strings)) if index_root(url)]


def user_indexes(folder: Path, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the indexes in variables and in the configuration of pip and uv, with credentials."""
    yield from uv_indexes(settings_of_uv((), folder, environ), environ)
    yield from _of_other_tools(environ)


def uv_indexes(settings: UvSettings, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the indexes in the variables and the settings of uv, with those only for `uv pip`."""
    for row in settings.indexes:
        url, name = str(row.get("url")), str(row.get("name", ""))
        yield NamedIndex(url, for_all_names=not row.get("explicit"), name=name, read_by=UV.name)
    strings = [(UV.name, environ.get(name, "")) for name in UV.index_variables]
    for document in settings.files.values():
        for reader, section in ((UV.name, document), ("uv pip", table(document, "pip"))):
            strings += [(reader, str(section.get(key))) for key in _PIP_OPTIONS]
    yield from _in_strings(strings)


def _of_other_tools(environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    tools = (tool for tool in TOOLS if not tool.reads_uv_settings)
    strings = [
        (tool.name, environ.get(name, "")) for tool in tools for name in tool.index_variables
    ]
    for section in settings_on(_PIP_OPTIONS, environ).values.values():
        strings += [(PIP.name, str(section.get(key))) for key in _PIP_OPTIONS]
    return _in_strings(strings)


def _in_strings(strings: Iterable[tuple[str, str]]) -> Iterator[NamedIndex]:
    """Yield the URLs in settings, each of which comes with the tool that reads it."""
    for tool, text in strings:
        for url in _URL.findall(text):
            if not url.endswith(INDEX_FOR_LOCKS):
                yield NamedIndex(url, for_all_names=True, read_by=tool)


def credentials_in_variables(
    folder: Path, environ: Mapping[str, str]
) -> dict[str, tuple[str, str]]:
    """Return by index the user name and password that uv or poetry would use in a folder."""
    named = f"{environ.get('UV_INDEX', '')} {environ.get('UV_DEFAULT_INDEX', '')}"
    # The last one counts: a project must not get the password of an index that the user has named.
    indexes = (*project_indexes(folder), *user_indexes(folder, environ))
    pairs = [(index.name, index.url) for index in indexes] + re.findall(r"(\S+?)=(\S+)", named)
    # `Acme` and `acme` have the same variables, so they count as one name.
    urls = {name_in_variables(name): url for name, url in pairs}
    by_index = {}
    for name, url in urls.items():
        if (credentials := credentials_of(name, url, environ)) and (root := index_root(url)):
            by_index[root] = credentials
    return by_index


def _configured(command: ToolCommand) -> Iterator[NamedIndex]:
    of_uv = possible_settings(command.argv, command.folder, command.environ)
    yield from uv_indexes(of_uv, command.environ)
    yield from _of_other_tools(command.environ)
    yield from project_indexes(command.project)
    for tool in TOOLS:
        yield from tool.indexes(command)
    for option, value in _OPTION.findall(" ".join(command.argv)):
        for url in _URL.findall(value):
            yield NamedIndex(url, for_all_names=option == "--index" or "extra" in option)
    yield from (NamedIndex(url, for_all_names=True) for url in command.files.index_urls)
    for script in command.scripts().values():
        yield from _in_script(script)
    for lock in command.summaries([*command.files.locks, command.uv_lock()]):
        yield from (NamedIndex(url, file_origin=origin) for url, origin in lock.indexes)


def _in_script(document: TomlDocument) -> Iterator[NamedIndex]:
    with suppress(UsageError):
        yield from _declared(document, PROJECT_FILE)
        settings = " ".join(str(document.find("tool", "uv", key)) for key in _PIP_OPTIONS)
        yield from (NamedIndex(url, UV.name, for_all_names=True) for url in _URL.findall(settings))


def _declared(document: TomlDocument, kind: str) -> Iterator[NamedIndex]:
    for index in declared_indexes(document, kind):
        is_for_some = index.is_explicit or index.row.get("include_packages")
        if index.url:
            yield NamedIndex(index.url, index.tool.name, not is_for_some, name=index.name)


def project_indexes(folder: Path) -> Iterator[NamedIndex]:
    """Yield the indexes for a folder, from the nearest project above it and from its workspace."""
    is_member = False
    for parent in (folder, *folder.parents):
        indexes: list[NamedIndex] = []
        is_root = "workspace" in table(read_toml(parent / PROJECT_FILE), "tool", "uv")
        for name in _WITH_INDEXES:
            if data := read_toml(parent / name):
                # The tools report invalid files themselves.
                with suppress(UsageError):
                    indexes += _declared(TomlDocument.of(data), name)
        if is_root or not is_member:
            yield from indexes
        if is_root:
            return
        is_member = is_member or bool(indexes) or os.path.isfile(parent / PROJECT_FILE)  # noqa: PTH113
