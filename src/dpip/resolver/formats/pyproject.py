"""Reads the requirements of projects (PEP 621), dependency groups (PEP 735) and scripts (PEP 723).

Each requirement has its file and line as its origin.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.packages.requires_python import RequiresPython
from dpip.base.secrets.url_secrets import expand_variables
from dpip.resolver.formats import requirement as requirement_line
from dpip.resolver.formats.toml_document import BadProject
from dpip.resolver.locations import file_url, relative_path
from dpip.resolver.names import normalize
from dpip.resolver.places import RequirementPlace
from dpip.resolver.search.request import UserRequirement

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.resolver.formats.toml_document import Keys, TomlDocument
    from dpip.resolver.search.facts import PackageSource

PROJECT_FILE = "pyproject.toml"
MAX_VARIANTS = 1000
"""How often extras may be included again under other markers. Their combinations multiply."""
_GROUPS = "dependency-groups"
_OLD_GROUP = ("tool", "uv", "dev-dependencies")
"""uv's older way to write the group `dev`."""
_PROJECT_ROOT = re.compile(r"(?:\{root:uri\}|(?:file:/*)?\$\{PROJECT_ROOT\})/*(.*)")
"""How hatch, and pdm and uv, write a path in the project as a URL."""
_URL_OR_VARIABLE = re.compile(r"[\w+.-]+:/|\$")


class BadGroup(UsageError):
    """A dependency group is missing or invalid."""

    slug = "bad-dependency-group"


def split_group(value: str) -> tuple[str, str]:
    """Split `[PATH:]GROUP`, the value of pip's --group, into path and group. Raises BadGroup."""
    path, colon, group = value.rpartition(":")
    if colon and re.split(r"[\\/]", path)[-1] != PROJECT_FILE:
        raise BadGroup(f"--group {value}: {path!r} is not a {PROJECT_FILE}")
    return path or PROJECT_FILE, group


def listed(document: TomlDocument, *keys: str) -> list[UserRequirement]:
    """Return the requirements in the list that `keys` lead to. Raises BadProject."""
    return [requirement_at(document, item_keys) for item_keys, _ in document.items(str, *keys)]


def requirement_at(document: TomlDocument, keys: Keys) -> UserRequirement:
    """Return the requirement that `keys` lead to. Raises BadProject."""
    line = document.get(str, *keys)
    is_editable = line.startswith("-e ")  # as pdm writes it
    try:
        requirement = requirement_line.parse(requirement_line.unfolded(line.removeprefix("-e ")))
    except requirement_line.InvalidRequirement as error:
        raise document.error(keys, error.message) from None
    return UserRequirement(requirement, document.place(keys), editable=is_editable)


def is_static(document: TomlDocument) -> bool:
    """Return whether the table `[project]` has all dependencies of a project."""
    is_listed = document.find("project", "dependencies") is not None
    if not is_listed and document.find("tool", "poetry", "dependencies"):
        return False  # poetry takes its own table then, also if `dynamic` does not say so.
    dynamic = {name for _, name in document.items(str, "project", "dynamic")}
    has_all = dynamic.isdisjoint({"dependencies", "optional-dependencies"})
    return has_all and bool(document.get(dict, "project"))


def dependencies(document: TomlDocument) -> dict[str, list[UserRequirement]]:
    """Return the requirements in `[project]`: under "" the dependencies, then each extra."""
    by_extra = {"": listed(document, "project", "dependencies")}
    for extra in document.get(dict, "project", "optional-dependencies"):
        by_extra[normalize(extra)] = listed(document, "project", "optional-dependencies", extra)
    return by_extra


def with_extras(
    parts: Mapping[str, Sequence[UserRequirement]], extras: Iterable[str], own: str
) -> tuple[list[UserRequirement], set[str]]:
    """Return the dependencies with some extras, and the extras that this includes.

    `parts` is the result of `dependencies`. An extra may include others by the project's `own`
    name: `all = ["app[web]"]`. Raises BadProject.
    """
    requirements = []
    # Each extra, or "" for the dependencies, with the markers under which it is included.
    included = [(name, frozenset[str]()) for name in dict.fromkeys(("", *extras))]
    for name, outer_markers in included:  # The list grows meanwhile.
        if len(included) > len(parts) + MAX_VARIANTS:
            raise BadProject(
                f"the extras of {own} include each other in too many ways: the limit is"
                f" {MAX_VARIANTS:,}"
            )
        for given in parts.get(name, ()):
            wanted = given.requirement
            markers = outer_markers
            if wanted.marker:
                markers = outer_markers | {wanted.marker}
            if wanted.name != own:
                requirements.append(under_markers(given, markers))
                continue
            for extra in wanted.extras:
                # Skip an extra that is included already under some of these markers, or under none:
                # that entry applies wherever this one would.
                conditions = (condition for other, condition in included if other == extra)
                if not any(condition <= markers for condition in conditions):
                    included.append((extra, markers))
    return requirements, {name for name, _ in included if name}


def under_markers(given: UserRequirement, markers: Iterable[str]) -> UserRequirement:
    """Return a requirement that applies only where its own marker and all others are true."""
    marker = all_of([given.requirement.marker, *markers])
    return replace(given, requirement=replace(given.requirement, marker=marker))


def all_of(markers: Iterable[str]) -> str:
    """Return a marker that is true where all are. An empty one is true everywhere."""
    distinct = sorted(set(markers) - {""})
    if len(distinct) == 1:
        return distinct[0]
    return " and ".join(f"({marker})" for marker in distinct)


def python_marker(requires_python: str) -> str:
    """Return the marker for some versions of Python. Raises InvalidRequirement."""
    pythons = RequiresPython.parse(requires_python)
    if not pythons.is_valid:
        raise requirement_line.InvalidRequirement(f"invalid requires-python: {requires_python!r}")
    return pythons.marker


def group_names(document: TomlDocument) -> list[str]:
    """Return the normalized names of the dependency groups."""
    names = [normalize(name) for name in document.get(dict, _GROUPS)]
    if document.find(*_OLD_GROUP) is not None:
        names.append("dev")
    return list(dict.fromkeys(names))


def group(document: TomlDocument, name: str) -> tuple[list[UserRequirement], set[str]]:
    """Return the requirements of a group, and the names of it and the groups that it includes.

    `name` may have any spelling. Raises BadGroup and BadProject.
    """
    names = group_names(document)
    if normalize(name) not in names:
        hint = f"its groups: {', '.join(names) or 'none'}"
        raise BadGroup(f"{document.name} has no group {name!r}", hint=hint)
    seen: set[str] = set()
    requirements = []
    for given in _group_requirements(document, (normalize(name),), seen):
        assert isinstance(given.origin, RequirementPlace)
        requirements.append(replace(given, origin=given.origin._replace(group=name)))
    return requirements, seen


def _group_requirements(
    document: TomlDocument, chain: tuple[str, ...], seen: set[str]
) -> list[UserRequirement]:
    """Return the requirements of the last group in a chain of includes.

    The names of all groups that are read are added to `seen`, and none is read twice.
    """
    name = chain[-1]
    seen.add(name)
    requirements = listed(document, *_OLD_GROUP) if name == "dev" else []
    for group_keys in _keys_for_name(document, (_GROUPS,), name):
        for keys, item in document.items(object, *group_keys):
            if not isinstance(item, dict):
                requirements.append(requirement_at(document, keys))
                continue
            included = normalize(document.get(str, *keys, "include-group"))
            if included in chain:
                raise document.error(keys, f"group {included} includes itself", BadGroup)
            if included not in group_names(document):
                raise document.error(keys, f"there is no group {included!r} to include", BadGroup)
            if included not in seen:
                requirements += _group_requirements(document, (*chain, included), seen)
    # uv lets a group be for some Pythons only.
    markers = [
        python_marker(document.get(str, *keys, "requires-python"))
        for keys in _keys_for_name(document, ("tool", "uv", _GROUPS), name)
    ]
    return [under_markers(given, markers) for given in requirements]


def _keys_for_name(document: TomlDocument, table: Keys, name: str) -> list[Keys]:
    """Return the keys that lead to each entry of a table whose normalized key is `name`."""
    return [(*table, key) for key in document.get(dict, *table) if normalize(key) == name]


def local_source(source: PackageSource, folder: Path, path: str) -> PackageSource:
    """Return a source with the URL of a path, which is relative to a folder."""
    if path.startswith("file:"):
        return replace(source, url=path, written=path)
    absolute = folder / path
    written = path if Path(path).is_absolute() else relative_path(absolute, Path.cwd())
    return replace(source, url=file_url(absolute), written=written)


def located(source: PackageSource, folder: Path, environ: Mapping[str, str]) -> PackageSource:
    """Return a source with its real URL. In a project, it may be relative or have variables."""
    location, mark, fragment = source.url.partition("#")
    if match := _PROJECT_ROOT.fullmatch(location):
        location = match[1]
    elif _URL_OR_VARIABLE.match(location):
        return replace(source, url=expand_variables(source.url, environ), written=source.url)
    local = local_source(source, folder, unquote(location.removeprefix("file:")))
    if not fragment:
        return local
    # Only a URL can have a fragment, so the path is written as a `file:` URL.
    written = local.url if Path(local.written).is_absolute() else f"file:{quote(local.written)}"
    return replace(local, url=local.url + mark + fragment, written=written + mark + fragment)
