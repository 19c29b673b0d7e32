"""Parse mirror.toml, the configuration of a mirror.

[mirror]
allow = ["flask", "django*"]      # names and shell patterns; also: deny
requirements = ["requirements.txt"]
with-dependencies = true          # all dependencies for `pythons` and `platforms`
versions = { django = ">=4.2" }
latest = 2
keep = "30 days"                  # how long a release stays once `latest` has dropped it
prereleases = false
sdists = true
platforms = ["linux", "win_amd64"]
pythons = ["3.11", "3.12"]
max-size = "100MB"
publish = "self"                  # the key under which each sync publishes its changes
"""

from __future__ import annotations

import fnmatch
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.base.errors import UsageError
from dpip.base.packages.python_versions import NamedPython
from dpip.base.units import parse_duration, parse_size
from dpip.features.mirror.rules.filters import Filters
from dpip.features.mirror.rules.platforms import machine_of
from dpip.resolver.markers.machine_names import UnknownPlatform
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.mirror.rules.filters import Required

_NAME_OR_PATTERN = re.compile(r"[A-Za-z0-9._*?!\[\]-]+")
_WITH_EXTRA = re.compile(r"[\w.-]+\[[A-Za-z]\w[\w-]+\]")
KINDS: dict[str, type | tuple[type, ...]] = {
    "allow": list,
    "deny": list,
    "requirements": list,
    "ignore-indexes": bool,
    "with-dependencies": bool,
    "versions": dict,
    "latest": int,
    "keep": (int, str),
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

    `allow` and `deny` contain normalized names and shell patterns; an empty `allow` means all. With
    `with_dependencies`, the dependencies of the requirements `roots` are mirrored too. `keep`
    is in seconds, see `leaving.py`.
    """

    allow: frozenset[str]
    deny: frozenset[str]
    filters: Filters
    roots: tuple[str, ...]
    with_dependencies: bool
    publish: str
    keep: float

    @property
    def patterns_without_dependencies(self) -> list[str]:
        """The patterns in `allow`, if dependencies are wanted. Only names are resolved."""
        return sorted(filter(is_pattern, self.allow)) if self.with_dependencies else []

    @property
    def needs_files(self) -> list[str]:
        """The named projects that a mirror is incomplete without, whatever its platforms are.

        A lock file, or a requirement with a marker, may name a project for another platform.
        """
        required = self.filters.required
        return sorted(
            name
            for name in self.allow
            if not is_pattern(name)
            and (name not in required or any(map(_is_for_all_platforms, required[name])))
        )

    def allows(self, name: str) -> bool:
        """Return whether a project is on the list, or there is no list."""
        return not self.allow or _matches(name, self.allow)

    def denies(self, name: str) -> bool:
        """Return whether a project is excluded whatever the other rules say."""
        return _matches(name, self.deny)


def _is_for_all_platforms(required: Required) -> bool:
    return bool(required.root) and ";" not in required.root


def _matches(name: str, patterns: frozenset[str]) -> bool:
    return name in patterns or any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


def parse_config(table: Mapping[str, Any], required: Sequence[Required] = ()) -> MirrorConfig:
    """Return the configuration of a TOML table. Raises UsageError naming the key.

    `required` is what its `requirements_files` ask for.
    """
    _check_kinds(table)
    by_name: dict[str, list[Required]] = {}
    for each in required:
        by_name.setdefault(each.name, []).append(each)
    listed = table.get("allow", [])
    chosen_by = [key for key in ("allow", "requirements") if key in table]
    if chosen_by and not (listed or required):
        # Without any names, the rule would keep everything.
        raise UsageError(f"mirror: no project is named by {' or '.join(chosen_by)}")
    for key in ("platforms", "pythons"):
        if table.get(key) == []:
            raise UsageError(f"mirror: {key} is empty", hint="leave it out to keep all")
    filters = Filters(
        versions=_ranges(table.get("versions", {})),
        required=by_name,
        prereleases=table.get("prereleases", True),
        sdists=table.get("sdists", True),
        max_size=_number(table, "max-size"),
        platforms=list(map(_platform, table["platforms"])) if "platforms" in table else None,
        pythons=list(map(_python, table["pythons"])) if "pythons" in table else None,
        latest=_number(table, "latest"),
    )
    if table.get("with-dependencies"):
        for platform in filter(is_pattern, filters.platforms or ()):
            raise UsageError(
                f"mirror: with-dependencies cannot resolve for the pattern {platform!r}",
                hint="use linux, macos, windows, or a wheel tag such as manylinux_2_28_aarch64",
            )
    roots = [name for name in listed if not is_pattern(name)]
    return MirrorConfig(
        allow=frozenset([*map(normalize, listed), *by_name]),
        deny=frozenset(map(normalize, table.get("deny", []))),
        filters=filters,
        roots=(*roots, *(each.root for each in required if each.root)),
        with_dependencies=table.get("with-dependencies", False),
        publish=table.get("publish", ""),
        keep=_duration(str(table.get("keep", "30 days"))),
    )


def requirements_files(table: Mapping[str, Any]) -> Sequence[str]:
    """Return the paths in `requirements`. Raises UsageError for an invalid table."""
    _check_kinds(table)
    paths: Sequence[str] = table.get("requirements", ())
    return paths


def is_pattern(name: str) -> bool:
    """Return whether a name is a shell pattern."""
    return bool(set(name) & set("*?["))


def _platform(name: str) -> str:
    """Return a platform name. Raises UsageError for a word that can match no platform tag."""
    try:
        machine_of(name)
    except UnknownPlatform as error:
        hint = f"{error.hint} (a tag pattern such as manylinux*_x86_64 works too)"
        raise UsageError(f"mirror: unknown name in platforms: {name!r}", hint=hint) from None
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


def _number(table: Mapping[str, Any], key: str) -> int | None:
    """Return a positive number, which may be written as a size; None if the key is missing."""
    given = table.get(key)
    try:
        number = parse_size(given) if isinstance(given, str) else given
    except UsageError as error:
        raise UsageError(f"mirror: {key}: {error.message}", hint=error.hint) from None
    if number is not None and number < 1:
        raise UsageError(f"mirror: {key} must be at least 1")
    return number


def _duration(text: str) -> float:
    try:
        return parse_duration(text)
    except UsageError as error:
        raise UsageError(f"mirror: keep: {error.message}", hint=error.hint) from None


def _check_item(key: str, item: object) -> None:
    # An unquoted 3.10 would be 3.1.
    if not isinstance(item, str) or not item.strip():
        raise UsageError(f"mirror: {key}: {item!r} must be a non-empty string", hint="quote it")
    if key not in {"allow", "deny"}:
        return
    # As a pattern, `desk[big]` would match deskb, deski and deskg.
    if not _NAME_OR_PATTERN.fullmatch(item) or _WITH_EXTRA.fullmatch(item):
        hint = "for versions or extras, use a requirements file (-r), or the key `versions`"
        if key == "deny":
            hint = "to keep a release out, use the key `versions`, or `dpip block`"
        raise UsageError(f"mirror: {key}: {item!r} is neither a name nor a pattern", hint=hint)


def _python(version: str) -> str:
    try:
        return str(NamedPython.parse(version).require_single())
    except UsageError as error:
        raise UsageError(f"mirror: pythons: {error.message}", hint=error.hint) from None


def _ranges(table: Mapping[str, Any]) -> dict[str, SpecifierSet]:
    """Return version ranges by project."""
    ranges: dict[str, SpecifierSet] = {}
    for name, text in table.items():
        try:
            ranges[normalize(name)] = SpecifierSet(str(text))
        except InvalidSpecifier as error:
            raise UsageError(f"mirror: versions.{name}: {error}") from None
    return ranges
