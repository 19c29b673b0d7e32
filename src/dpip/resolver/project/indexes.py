"""The indexes that the files of uv, poetry, pdm and pipenv declare.

This is imported before each install, so it uses only the standard library.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote, urlsplit

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.resolver.formats.toml_document import Keys, TomlDocument

TABLES: Mapping[str, tuple[tuple[str, tuple[str, ...]], ...]] = {
    "uv.toml": (("uv", ("index",)),),
    "pyproject.toml": (
        ("uv", ("tool", "uv", "index")),
        ("poetry", ("tool", "poetry", "source")),
        ("pdm", ("tool", "pdm", "source")),
    ),
    "Pipfile": (("pipenv", ("source",)),),
}
"""Tools and their arrays of indexes, by file. A script has those of pyproject.toml."""


class DeclaredIndex(NamedTuple):
    """A row in an array of indexes."""

    tool: str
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
    document: TomlDocument, kind: str = "pyproject.toml"
) -> Iterator[DeclaredIndex]:
    """Yield the indexes in a file of one of the `TABLES`, in order. Raises BadProject.

    Args:
        document: The parsed file.
        kind: A key of `TABLES`, such as "pyproject.toml" or "Pipfile".
    """
    for tool, table in TABLES[kind]:
        for keys, row in document.items(dict, *table):
            name, priority = document.get(str, *keys, "name"), row.get("priority")
            is_explicit = row.get("explicit") or priority == "explicit"
            is_default = row.get("default") or priority == "default"
            yield DeclaredIndex(
                tool=tool,
                name=name,
                url=document.get(str, *keys, "url"),
                is_explicit=bool(is_explicit or (tool == "pipenv" and keys[-1])),
                is_default=bool(is_default or (tool == "pdm" and name == "pypi")),
                is_flat=row.get("format") == "flat" or row.get("type") == "find_links",
                keys=keys,
                row=row,
            )


def credentials_of(name: str, environ: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the user name and password for an index, from the variables of uv or poetry.

    Args:
        name: The name that the project gives the index, such as "acme".
        environ: The environment variables, such as `UV_INDEX_ACME_PASSWORD`.
    """
    for tool in ("UV_INDEX", "POETRY_HTTP_BASIC"):
        prefix = f"{tool}_{re.sub('[^A-Z0-9]', '_', name.upper())}"
        credentials = environ.get(f"{prefix}_USERNAME", ""), environ.get(f"{prefix}_PASSWORD", "")
        if any(credentials):
            return credentials
    return None


def with_credentials(url: str, credentials: tuple[str, str]) -> str:
    """Return a URL with a user name and a password."""
    parts = urlsplit(url)
    secret = ":".join(quote(each, safe="") for each in credentials)
    return parts._replace(netloc=f"{secret}@{parts.netloc.rpartition('@')[2]}").geturl()
