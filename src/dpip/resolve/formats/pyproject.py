"""Reads the requirements of projects (PEP 621), dependency groups (PEP 735) and scripts (PEP 723).

The first two are tables of `pyproject.toml`, script metadata is a comment block of a Python file.
"""

from __future__ import annotations

import re
import tomllib
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace
from packaging.dependency_groups import DependencyGroupResolver

from dpip.errors import UsageError
from dpip.resolve.formats import requirement as requirement_line
from dpip.resolve.names import normalize
from dpip.resolve.search.request import UserRequirement

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

PROJECT_FILE = "pyproject.toml"
_BLOCK = re.compile(r"(?m)^# /// (?P<type>[a-zA-Z0-9-]+)$\s(?P<content>(?:^#(?:| .*)$\s)+)^# ///$")


class BadGroup(UsageError):
    """A dependency group is missing or invalid."""

    slug = "bad-dependency-group"


class BadScript(UsageError):
    """A script's inline metadata is missing or invalid."""

    slug = "bad-script-metadata"


class BadProject(UsageError):
    """The dependencies of a pyproject.toml are invalid, or lack an extra."""

    slug = "bad-project"


class DynamicProject(BadProject):
    """The dependencies of a project are known only after a build."""

    slug = "dynamic-project"
    default_hint = "lock the project with its own tool"


class Script(msgspec.Struct, frozen=True):
    """The requirements in a script's inline metadata."""

    requirements: tuple[UserRequirement, ...]
    requires_python: str = ""
    tool: Any = None
    """The table `[tool]`."""


class ProjectRequirements(msgspec.Struct, frozen=True):
    """The requirements of a project: under "" its dependencies, then extras and groups."""

    parts: dict[str, tuple[UserRequirement, ...]]
    requires_python: str = ""


def split_group(words: str) -> tuple[str, str]:
    """Split `[PATH:]GROUP`, the value of pip's --group, into path and group. Raises BadGroup."""
    path, colon, group = words.rpartition(":")
    if colon and re.split(r"[\\/]", path)[-1] != PROJECT_FILE:
        raise BadGroup(f"--group {words}: {path!r} is not a {PROJECT_FILE}")
    return path or PROJECT_FILE, group


def group(text: str, name: str, path: str) -> list[UserRequirement]:
    """Return the requirements of a group, including those of included groups.

    Raises BadGroup, which lists all errors.
    """
    groups = _toml(text, path, BadGroup).get("dependency-groups")
    if not isinstance(groups, dict):
        raise BadGroup(f"{path} has no table [dependency-groups]")
    try:
        lines = [str(each) for each in DependencyGroupResolver(groups).resolve(name)]
    except ExceptionGroup as errors:
        messages = "; ".join(map(str, errors.exceptions))
        raise BadGroup(f"{path}, group {name}: {messages}") from None
    return [_given(line, f"{path}, group {name}", BadGroup) for line in lines]


def script(text: str, path: str) -> Script:
    """Return the requirements in the metadata block of a script. Raises BadScript."""
    blocks = [match for match in _BLOCK.finditer(text) if match["type"] == "script"]
    if len(blocks) != 1:
        raise BadScript(f"{path} has {'several blocks' if blocks else 'no block'} '# /// script'")
    lines = blocks[0]["content"].splitlines(keepends=True)
    content = "".join(line[2:] if line.startswith("# ") else line[1:] for line in lines)
    found = _toml(content, path, BadScript)
    listed, python = found.get("dependencies", []), found.get("requires-python", "")
    if not isinstance(python, str) or not isinstance(listed, list):
        raise BadScript(f"{path}: dependencies must be a list, requires-python a string")
    given = tuple(_given(line, f"{path}, its metadata", BadScript) for line in listed)
    return Script(given, python, found.get("tool"))


class _ProjectTable(msgspec.Struct, rename="kebab"):
    name: str = ""
    dependencies: list[str] = []
    optional_dependencies: dict[str, list[str]] = {}
    requires_python: str = ""
    dynamic: list[str] = []


class _ProjectFile(msgspec.Struct, rename="kebab"):
    project: _ProjectTable | None = None
    dependency_groups: dict[str, Any] = {}
    tool: dict[str, Any] = {}


def project(text: str, path: str) -> ProjectRequirements:
    """Return all requirements of a project. Raises BadProject, DynamicProject and BadGroup."""
    try:
        file = msgspec.convert(_toml(text, path, BadProject), _ProjectFile)
    except msgspec.ValidationError as error:
        raise BadProject(f"{path}: {error}") from None
    table = file.project or _ProjectTable()
    is_dynamic = not {"dependencies", "optional-dependencies"}.isdisjoint(table.dynamic)
    if is_dynamic or (file.project is None and "poetry" in file.tool):
        raise DynamicProject(f"{path} does not list the dependencies in [project]")
    lines = {"": table.dependencies}
    lines |= {normalize(name): listed for name, listed in table.optional_dependencies.items()}
    given = {
        name: [_given(line, f"{path}, {name or 'dependencies'}", BadProject) for line in listed]
        for name, listed in lines.items()
    }
    own = normalize(table.name)
    parts = {name: tuple(_with_named_extras(name, given, own)) for name in given}
    for name in file.dependency_groups:
        parts[f"group {name}"] = tuple(group(text, name, path))
    return ProjectRequirements(parts, table.requires_python)


def _with_named_extras(
    part: str, given: Mapping[str, Sequence[UserRequirement]], own: str
) -> Iterator[UserRequirement]:
    """Yield the requirements of a part, with those of extras that it names: `["app[web]"]`."""
    waiting = [(part, frozenset[str]())]
    for name, markers in waiting:  # grows meanwhile
        for each in given.get(name, ()):
            both = markers | {each.requirement.marker} - {""}
            if each.requirement.name == own:
                nested = [(extra, both) for extra in each.requirement.extras]
                waiting += [one for one in nested if one not in waiting]
                continue
            marker = (
                " and ".join(f"({one})" for one in sorted(both)) if len(both) > 1 else "".join(both)
            )
            yield replace(each, requirement=replace(each.requirement, marker=marker))


def _toml(text: str, path: str, wrong: type[UsageError]) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise wrong(f"{path} is not valid TOML: {error}") from None


def _given(line: object, origin: str, wrong: type[UsageError]) -> UserRequirement:
    if not isinstance(line, str):
        raise wrong(f"{origin}: invalid requirement: {line!r}")
    try:
        return UserRequirement(requirement_line.parse(line), origin)
    except requirement_line.InvalidRequirement as error:
        raise wrong(f"{origin}: {error.message}") from None
