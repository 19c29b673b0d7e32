"""Finds the packages for which a project names a source, in the tables of uv, poetry and pdm.

The default index may have a stranger's package of the same name, so it must not be asked.
"""

from __future__ import annotations

import tomllib
from typing import TYPE_CHECKING, Any

from dpip.errors import UsageError
from dpip.resolve.names import normalize

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class UnsupportedSource(UsageError):
    """A project names a source for a package, and dpip cannot follow it."""

    slug = "unsupported-source"
    default_hint = "lock the project with its own tool"


def refuse(document: dict[str, Any], where: object) -> None:
    """Raise UnsupportedSource if a pyproject.toml or a script names the source of a package."""
    if names := sorted(set(map(normalize, _names(_table(document, "tool"))))):
        raise UnsupportedSource(f"{where} names a source for {', '.join(names)}")


def refuse_in(folder: Path) -> None:
    """Raise UnsupportedSource if the project in a folder, or its workspace, names a source."""
    folder = folder.resolve()
    for each in (folder, *folder.parents):
        path = each / "pyproject.toml"
        try:
            document = tomllib.loads(path.read_text("utf-8-sig"))
        except (OSError, ValueError):
            continue
        if each == folder or "workspace" in _table(document, "tool", "uv"):
            refuse(document, path)


def _names(tool: dict[str, Any]) -> Iterator[str]:
    yield from _table(tool, "uv", "sources")
    poetry = _table(tool, "poetry")
    for group in (poetry, *_table(poetry, "group").values()):
        for name, written in _table(group, "dependencies").items():
            for each in written if isinstance(written, list) else [written]:
                if isinstance(each, dict) and each.keys() & {"source", "git", "path", "url"}:
                    yield name
    for source in _table(tool, "pdm").get("source", ()):
        yield from map(str, _table(source).get("include_packages", ()))


def _table(found: Any, *keys: str) -> dict[str, Any]:
    for key in keys:
        found = found.get(key) if isinstance(found, dict) else None
    return found if isinstance(found, dict) else {}
