"""Finds what an install needs in a poetry.lock from before poetry 2.

Such a file gives its packages no groups and no markers. So the dependencies are followed from
`project`, which is the parsed pyproject.toml beside it.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from dpip.resolver.formats.lock_parts import marker_applies
from dpip.resolver.names import normalize
from dpip.tools.files import array, table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.resolver.formats.lock_parser import PoetryLock, PoetryPackage
    from dpip.resolver.formats.lock_parts import Parts
    from dpip.resolver.markers.environment import Target


def is_old(lock: PoetryLock) -> bool:
    """Return whether a poetry.lock is from before poetry 2."""
    return not any(package.groups for package in lock.packages)


def needed_for_parts(
    parts: Parts, lock: PoetryLock, project: dict[str, Any]
) -> list[PoetryPackage]:
    """Return the packages for some extras and groups of a project, in any environment.

    Without `[tool.poetry.dependencies]` there is nothing to follow, and all packages are returned.
    """
    settings = table(project, "tool", "poetry")
    if not table(settings, "dependencies"):
        return lock.packages
    # The names that each package requires. A package is removed from here once it is reached.
    unreached: dict[str, list[str]] = {}
    for package in lock.packages:
        unreached.setdefault(normalize(package.name), []).extend(package.dependencies)
    waiting = list(_direct_dependencies(parts, settings))
    while waiting:
        name = normalize(waiting.pop())
        waiting += unreached.pop(name, [])
    reached = (package for package in lock.packages if normalize(package.name) not in unreached)
    return [package for package in reached if parts.extras or not package.optional]


def _direct_dependencies(parts: Parts, settings: dict[str, Any]) -> Iterator[str]:
    """Yield the names that the table `[tool.poetry]` requires with some extras and groups."""
    main = table(settings, "dependencies")
    yield from (name for name in main if not table(main, name).get("optional"))
    extras = table(settings, "extras")
    for extra in extras:
        if normalize(extra) in parts.extras:
            yield from map(str, array(extras, extra))
    for group in table(settings, "group"):
        if normalize(group) in parts.groups:
            yield from table(settings, "group", group, "dependencies")
    if "dev" in parts.groups:
        yield from table(settings, "dev-dependencies")


def needed_only_elsewhere(
    lock: PoetryLock, project: dict[str, Any], target: Target | None
) -> set[str]:
    """Return the normalized names of the packages that are required only on other targets."""
    # Both tables have only the dependencies that apply to the target.
    required_by: dict[str, set[str]] = {}
    requires: dict[str, set[str]] = {}
    for parent, dependencies in _dependency_tables(lock, project):
        for name, written in dependencies.items():
            child = normalize(name)
            required_by.setdefault(child, set())
            entries = written if isinstance(written, list) else [written]
            for entry in entries:
                if not isinstance(entry, dict) or _entry_applies(entry, target):
                    required_by[child].add(parent)
                    requires.setdefault(parent, set()).add(child)
    excluded = [name for name, parents in required_by.items() if not parents]
    for parent in excluded:  # The list grows by what only excluded packages require.
        for child in requires.pop(parent, ()):
            required_by[child].remove(parent)
            if not required_by[child]:
                excluded.append(child)
    return set(excluded)


def _dependency_tables(
    lock: PoetryLock, project: dict[str, Any]
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each table of dependencies with the name of its package; "" is the project itself."""
    settings = table(project, "tool", "poetry")
    yield "", table(settings, "dev-dependencies")
    for group in (settings, *table(settings, "group").values()):
        yield "", table(group, "dependencies")
    for package in lock.packages:
        yield normalize(package.name), package.dependencies


def _entry_applies(entry: dict[str, Any], target: Target | None) -> bool:
    """Return False if an entry such as `{platform = "win32"}` is known to be for other targets."""
    markers = [str(entry.get("markers", ""))]
    platform, python = str(entry.get("platform", "")), str(entry.get("python", ""))
    if platform.isalnum():
        markers.append(f"sys_platform == '{platform}'")
    # Other forms, such as `^3.8` and `2.7 || 3.4`, are taken for true.
    if "|" not in python:
        bounds = re.findall(r"(<|>=) ?(\d+(?:\.\d+)*)", python)
        markers += (f"python_full_version {operator} '{number}'" for operator, number in bounds)
    return all(marker_applies(marker, target) for marker in markers)
