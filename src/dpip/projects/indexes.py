"""The indexes that the files of package tools declare.

This is imported before each install, so it must be quick to import.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote, urlsplit

from dpip.base.http.urls import Origin, index_root, origin_of
from dpip.tools import TOOLS, Tool
from dpip.tools.files import read_toml, table
from dpip.tools.poetry import poetry_folder
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.resolver.formats.toml_document import Keys, TomlDocument


class DeclaredIndex(NamedTuple):
    """A row in an array of indexes."""

    tool: Tool
    name: str
    url: str
    """As written; empty for poetry's default index."""
    is_explicit: bool
    """Whether it is only for the packages that name it."""
    is_default: bool
    """Whether it replaces the default index."""
    is_flat: bool
    """Whether it is a list of files, as for --find-links."""
    keys: Keys
    row: Mapping[str, Any]


def declared_indexes(
    document: TomlDocument, kind: str = "pyproject.toml", tools: Iterable[Tool] = TOOLS
) -> Iterator[DeclaredIndex]:
    """Yield the indexes in a file, in order. Raises BadProject.

    Args:
        document: The parsed file.
        kind: Its name in `Tool.index_tables`, such as "Pipfile". A script is a "pyproject.toml".
        tools: Those whose indexes are wanted.
    """
    tables = ((tool, keys) for tool in tools for name, keys in tool.index_tables if name == kind)
    for tool, table_keys in tables:
        for position, (keys, row) in enumerate(document.items(dict, *table_keys)):
            is_explicit, is_default = tool.index_role(row, position)
            yield DeclaredIndex(
                tool=tool,
                name=document.get(str, *keys, "name"),
                url=document.get(str, *keys, "url"),
                is_explicit=is_explicit,
                is_default=is_default,
                is_flat=row.get("format") == "flat" or row.get("type") == "find_links",
                keys=keys,
                row=row,
            )


def credentials_of(
    tool: Tool, name: str, url: str, environ: Mapping[str, str]
) -> tuple[str, str] | None:
    """Return the user name and password that a tool takes from its variables for an index.

    If the user's own settings have an index of that name, they are only for the host of that one.
    Otherwise any cloned project could get them by using the same name. uv does not check this.

    Args:
        tool: The tool in whose settings the index is declared. No other tool's variables count.
        name: The name that the project gives the index, such as "acme".
        url: The URL that the project gives it.
        environ: The environment variables, such as `UV_INDEX_ACME_PASSWORD`.
    """
    prefix = tool.credentials_prefix(name_in_variables(name))
    if not (name and prefix):
        return None
    credentials = environ.get(f"{prefix}_USERNAME", ""), environ.get(f"{prefix}_PASSWORD", "")
    if not any(credentials) or _is_users_name_for_other_host(name, url, environ):
        return None
    return credentials


def _is_users_name_for_other_host(name: str, url: str, environ: Mapping[str, str]) -> bool:
    # At the root of the file system, uv finds no project, and reads only the user's files.
    settings = settings_of_uv((), Path(Path.cwd().anchor), environ)
    pairs = [(index.name, index.url) for index in settings.written_indexes]
    of_poetry = table(read_toml(poetry_folder(environ) / "config.toml"), "repositories")
    pairs += [(other, str(table(of_poetry, other).get("url"))) for other in of_poetry]
    if in_variable := environ.get(f"POETRY_REPOSITORIES_{name_in_variables(name)}_URL"):
        pairs.append((name, in_variable))
    # `Acme` and `acme` have the same variables, so they count as one name.
    hosts = {
        _host(each) for other, each in pairs if name_in_variables(other) == name_in_variables(name)
    }
    return bool(hosts) and _host(url) not in hosts


def _host(url: str) -> Origin | None:
    root = index_root(url)
    return origin_of(root) if root else None


def name_in_variables(name: str) -> str:
    """Return the name of an index as variables spell it, such as "MY_INDEX".

    Args:
        name: The name that a project or the user gives the index, such as "my-index".
    """
    return re.sub("[^A-Z0-9]", "_", name.upper())


def with_credentials(url: str, credentials: tuple[str, str]) -> str:
    """Return a URL with a user name and a password."""
    parts = urlsplit(url)
    secret = ":".join(quote(each, safe="") for each in credentials)
    return parts._replace(netloc=f"{secret}@{parts.netloc.rpartition('@')[2]}").geturl()
