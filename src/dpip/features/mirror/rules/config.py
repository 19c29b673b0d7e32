"""Parse mirror.toml, the configuration of a mirror.

[mirror]
allow = ["flask", "django*"]      # names and shell patterns; also: deny
requirements = ["requirements.txt"]
with-dependencies = true          # all dependencies for `pythons` and `platforms`
versions = { django = ">=4.2" }
latest = 2
prereleases = false
sdists = true
platforms = ["linux", "win_amd64"]
pythons = ["3.11", "3.12"]
max-size = "100MB"
publish = "self"                  # the key under which each sync publishes its changes
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.base.errors import UsageError
from dpip.base.quantities import parse_size
from dpip.features.mirror.rules.filters import (
    FileRule,
    Filters,
    LatestRule,
    NameRule,
    RequiredRule,
    Rule,
    VersionRule,
    for_platforms,
    for_pythons,
    max_size,
    no_prereleases,
    no_sdists,
)
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from dpip.features.mirror.rules.filters import Required

KINDS: dict[str, type | tuple[type, ...]] = {
    "allow": list,
    "deny": list,
    "requirements": list,
    "with-dependencies": bool,
    "versions": dict,
    "latest": int,
    "prereleases": bool,
    "sdists": bool,
    "platforms": list,
    "pythons": list,
    "max-size": (int, str),
    "publish": str,
}


@dataclass(frozen=True, slots=True)
class MirrorConfig:
    """Configuration of a mirror.

    With `with_dependencies`, the dependencies of the requirements `roots` are mirrored too.
    """

    filters: Filters
    roots: tuple[str, ...] = ()
    with_dependencies: bool = False
    pythons: tuple[str, ...] = ()
    platforms: tuple[str, ...] = ()
    publish: str = ""


def parse_config(
    table: Mapping[str, Any], read: Callable[[list[str]], Sequence[Required]] = lambda _files: ()
) -> MirrorConfig:
    """Return the configuration of a TOML table. Raises UsageError naming the key.

    `read` returns what the files in `requirements` ask for.
    """
    _check_kinds(table)
    requirements = read(table.get("requirements", []))
    listed = [str(name) for name in table.get("allow", [])]
    names = NameRule(
        allow=frozenset([*map(_pattern, listed), *(each.name for each in requirements)]),
        deny=frozenset(_pattern(str(name)) for name in table.get("deny", [])),
    )
    chosen_by = [key for key in ("allow", "requirements") if key in table]
    if chosen_by and not names.allow:
        # Without any names, the rule would keep everything.
        raise UsageError(f"mirror: no project is named by {' or '.join(chosen_by)}")
    rules = list(_rules(table, _ranges(table.get("versions", {}))))
    by_name: dict[str, list[Required]] = {}
    for each in requirements:
        by_name.setdefault(each.name, []).append(each)
    rules += [RequiredRule(by_name)] if by_name else []
    roots = [name for name in listed if not set(name) & set("*?[")]
    latest = LatestRule(table["latest"]) if "latest" in table else None
    return MirrorConfig(
        filters=Filters(names, tuple(rules), latest),
        roots=(*roots, *(each.root for each in requirements if each.root)),
        with_dependencies=table.get("with-dependencies", False),
        pythons=tuple(table.get("pythons", ())),
        platforms=tuple(table.get("platforms", ())),
        publish=table.get("publish", ""),
    )


def _rules(table: Mapping[str, Any], ranges: Mapping[str, SpecifierSet]) -> Iterable[Rule]:
    if ranges:
        yield VersionRule(ranges)
    if not table.get("prereleases", True):
        yield FileRule(no_prereleases)
    if not table.get("sdists", True):
        yield FileRule(no_sdists)
    if "max-size" in table:
        yield FileRule(max_size(parse_size(str(table["max-size"]))))
    if "platforms" in table:
        yield FileRule(for_platforms(map(_platform, table["platforms"])))
    if "pythons" in table:
        yield FileRule(for_pythons(_python(str(version)) for version in table["pythons"]))


def _platform(name: str) -> str:
    """Return a platform name. Raises UsageError for a word that can match no platform tag."""
    if name.isalpha() and name not in {"linux", "macos", "windows", "any"}:
        raise UsageError(
            f"mirror: unknown name in platforms: {name!r}",
            hint="use linux, macos, windows, or a tag pattern such as manylinux*_x86_64",
        )
    return name


def _check_kinds(table: Mapping[str, Any]) -> None:
    for key, value in table.items():
        kind = KINDS.get(key)
        if kind is None:
            raise UsageError(f"mirror: unknown key {key!r}", hint=f"known: {', '.join(KINDS)}")
        right = isinstance(value, kind) and (kind is bool or not isinstance(value, bool))
        if not right:
            raise UsageError(f"mirror: {key} = {value!r} has the wrong type")
        if isinstance(value, list):
            for item in value:
                _check_item(key, item)
    size = table.get("max-size", 1)
    try:
        size = parse_size(size) if isinstance(size, str) else size
    except UsageError as error:
        raise UsageError(f"mirror: max-size: {error.message}", hint=error.hint) from None
    for key, number in (("latest", table.get("latest", 1)), ("max-size", size)):
        if number < 1:
            raise UsageError(f"mirror: {key} must be at least 1")


def _check_item(key: str, item: object) -> None:
    # An unquoted 3.10 would be 3.1.
    if not isinstance(item, str) or not item.strip():
        raise UsageError(f"mirror: {key}: {item!r} must be a non-empty string", hint="quote it")


def _pattern(name: str) -> str:
    """Normalize a project name or shell pattern."""
    return normalize(name)


def _python(version: str) -> str:
    if not re.fullmatch(r"\d+\.\d+(\.\d+)?", version):
        raise UsageError(f'mirror: pythons: {version!r} is not a version such as "3.12"')
    return version


def _ranges(table: Mapping[str, Any]) -> dict[str, SpecifierSet]:
    """Return version ranges by project."""
    ranges: dict[str, SpecifierSet] = {}
    for name, text in table.items():
        try:
            ranges[normalize(name)] = SpecifierSet(str(text))
        except InvalidSpecifier as error:
            raise UsageError(f"mirror: versions.{name}: {error}") from None
    return ranges
