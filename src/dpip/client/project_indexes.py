"""The indexes that package tools are configured with: in files, variables and arguments."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.errors import UsageError
from dpip.base.http.pip_config import settings_on
from dpip.base.http.urls import index_root
from dpip.base.system.places import pdm_configuration, uv_configuration
from dpip.client.command_files import ToolCommand, read_text
from dpip.client.processes import may_start
from dpip.ipc.relay_protocol import INDEX_FOR_LOCKS
from dpip.resolver.project_files import TABLES, TomlDocument, credentials_of, declared_indexes

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

MAX_INDEXES = 32
PROXIED_INDEX = "dpip-public"
"""How the names of the indexes begin that `dpip setup` writes into uv's settings."""
_VARIABLES = (
    *("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PDM_PYPI_URL", "PIPENV_PYPI_MIRROR"),
    *("UV_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_DEFAULT_INDEX"),
)
_PIP_OPTIONS = ("index-url", "extra-index-url")
_URL = re.compile(r"https?://[^\s\"']+", re.IGNORECASE)
_OPTION = re.compile(r"(?<!\S)(--(?:extra-i|default-index|index)[\w-]*|-[UIqv]*i)[=\s]*(\S+)")


class NamedIndex(NamedTuple):
    """An index that is configured for a tool."""

    url: str
    tool: str = ""
    """Empty if it is not known."""
    for_all_names: bool = False
    """False if the user has chosen it for certain packages, or for one command."""
    file_origin: str = ""
    """Where a lock file says that its files are, such as "https://files.example"."""
    name: str = ""
    read_by: str = ""
    """The tool in whose variables or configuration it was found."""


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
    for document in uv_documents(command.folder, environ).values():
        sections += [document, table(document, "pip")]
        flat = (row for row in rows(document, "index") if row.get("format") == "flat")
        strings += [str(row.get("url")) for row in flat]
    strings += [str(section.get("find-links")) for section in sections]
    return [url for url in _URL.findall(" ".join(strings)) if index_root(url)]


def pdm_sources(folder: Path, environ: Mapping[str, str]) -> Iterator[dict[str, Any]]:
    """Yield the tables of indexes in pdm's own configuration."""
    for path in (pdm_configuration(environ), folder / "pdm.toml"):
        default = table(read_toml(path), "pypi")
        yield from (each for each in (default, *default.values()) if isinstance(each, dict))


def user_indexes(folder: Path, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the indexes in variables and in the configuration of pip and uv, with credentials."""
    strings = [(name.partition("_")[0].lower(), environ.get(name, "")) for name in _VARIABLES]
    sections: list[tuple[str, Mapping[str, Any]]] = [
        ("pip", section) for section in settings_on(_PIP_OPTIONS, environ).values.values()
    ]
    for document in uv_documents(folder, environ).values():
        for row in rows(document, "index"):
            url, name = str(row.get("url")), str(row.get("name", ""))
            yield NamedIndex(url, for_all_names=not row.get("explicit"), name=name, read_by="uv")
        sections += [("uv", document), ("uv pip", table(document, "pip"))]
    strings += [(tool, str(section.get(key))) for tool, section in sections for key in _PIP_OPTIONS]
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
    urls = {index.name: index.url for index in indexes} | dict(re.findall(r"(\S+?)=(\S+)", named))
    by_index = {}
    for name, url in urls.items():
        if (credentials := credentials_of(name, environ)) and (root := index_root(url)):
            by_index[root] = credentials
    return by_index


def _configured(command: ToolCommand) -> Iterator[NamedIndex]:
    yield from user_indexes(command.folder, command.environ)
    yield from project_indexes(command.project)
    if may_start("pdm", command.argv):
        for source in pdm_sources(command.project, command.environ):
            yield NamedIndex(
                url=str(source.get("url")),
                tool="pdm",
                for_all_names=not source.get("include_packages"),
            )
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
        yield from _declared(document, "pyproject.toml")
        settings = " ".join(str(document.find("tool", "uv", key)) for key in _PIP_OPTIONS)
        yield from (NamedIndex(url, "uv", for_all_names=True) for url in _URL.findall(settings))


def _declared(document: TomlDocument, kind: str) -> Iterator[NamedIndex]:
    for index in declared_indexes(document, kind):
        is_for_some = index.is_explicit or index.row.get("include_packages")
        if index.url:
            yield NamedIndex(index.url, index.tool, for_all_names=not is_for_some, name=index.name)


def project_indexes(folder: Path) -> Iterator[NamedIndex]:
    """Yield the indexes for a folder, from the nearest project above it and from its workspace."""
    is_member = False
    for parent in (folder, *folder.parents):
        indexes: list[NamedIndex] = []
        is_root = "workspace" in uv_table(parent)
        for name in TABLES:
            if document := _parsed(read_text(parent / name)):
                # The tools report invalid files themselves.
                with suppress(UsageError):
                    indexes += _declared(document, name)
        if is_root or not is_member:
            yield from indexes
        if is_root:
            return
        is_member = is_member or bool(indexes) or os.path.isfile(parent / "pyproject.toml")  # noqa: PTH113


def uv_documents(folder: Path, environ: Mapping[str, str]) -> dict[Path, dict[str, Any]]:
    """Return the configuration files of uv for a folder, those first that have priority."""
    if named := environ.get("UV_CONFIG_FILE"):
        return {Path(named): read_toml(Path(named))}
    documents: dict[Path, dict[str, Any]] = {}
    for parent in (folder, *folder.parents):
        documents |= {parent / "uv.toml": read_toml(parent / "uv.toml")}
        documents |= {parent / "pyproject.toml": uv_table(parent)}
        if any(documents.values()):
            break
    for scope in ("user", "global"):
        path = uv_configuration(scope, environ)
        documents[path] = read_toml(path)
    return documents


def uv_table(folder: Path) -> dict[str, Any]:
    """Return `tool.uv` of the pyproject.toml in a folder, as `read_toml` does."""
    return table(read_toml(folder / "pyproject.toml"), "tool", "uv")


def read_toml(path: Path) -> dict[str, Any]:
    """Return the contents of a TOML file, not to be changed; empty if it cannot be read."""
    return document.data if (document := _parsed(read_text(path))) else {}


@lru_cache(16)
def _parsed(text: str) -> TomlDocument | None:
    # A command looks into a pyproject.toml a dozen times before it starts its tool.
    with suppress(UsageError):
        return TomlDocument(text, "") if text else None
    return None


def table(value: Any, *keys: str) -> dict[str, Any]:
    """Return a table inside a TOML document; empty if it is missing or something else."""
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def rows(document: Mapping[str, Any], *keys: str) -> list[dict[str, Any]]:
    """Return an array of tables inside a TOML document; empty if it is missing."""
    value = table(document, *keys[:-1]).get(keys[-1])
    return [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
