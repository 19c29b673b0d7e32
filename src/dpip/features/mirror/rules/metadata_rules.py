"""Rules over core metadata, such as the license of a release. Pure.

    metadata = { license = ["MIT*", "BSD*"], classifier = "!Development Status :: 7*" }

For each field, a value must match one of the patterns, and no value may match a pattern that starts
with an exclamation mark. Shell patterns, case-insensitive. The metadata of one file is used for the
whole release.
"""

from __future__ import annotations

import fnmatch
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.features.mirror.rules.filters import python_allows
from dpip.simple.archive_metadata import parse_metadata

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
FIELDS = {
    "author": ("author",),
    "author-email": ("author_email",),
    "classifier": ("classifiers",),
    "keywords": ("keywords",),
    "license": ("license_expression", "license"),
    "maintainer": ("maintainer",),
    "maintainer-email": ("maintainer_email",),
    "platform": ("platforms",),
    "project-url": ("project_urls", "home_page"),
    "requires-dist": ("requires_dist",),
    "requires-python": ("requires_python",),
    "summary": ("summary",),
}
"""Names in the configuration to the names in packaging's raw metadata."""
_LICENSE = "license :: "


@dataclass(frozen=True, slots=True)
class FieldRule:
    """The patterns for one field; for `requires-python`, these are Python versions."""

    field: str
    required: tuple[str, ...]
    forbidden: tuple[str, ...]

    def excludes(self, values: Iterable[str]) -> str | None:
        """Return why a release with these values is excluded, or None."""
        given = [value.lower() for value in values]
        for pattern in self.forbidden:
            if any(self._fits(pattern, value) for value in given):
                return f"its {self.field} is {pattern}"
        if not self.required or any(self._fits(p, value) for p in self.required for value in given):
            return None
        return f"its {self.field} is not {' or '.join(self.required)}"

    def _fits(self, pattern: str, value: str) -> bool:
        if self.field == "requires-python":
            return _allows(value, pattern)
        return fnmatch.fnmatchcase(value, pattern.lower())


@dataclass(frozen=True, slots=True)
class MetadataRules:
    """All metadata rules of a mirror; a release must satisfy each of them."""

    rules: tuple[FieldRule, ...]

    def excludes(self, values: Mapping[str, Iterable[str]]) -> str | None:
        """Return why a release is excluded, or None; `values` are those of `field_values`."""
        reasons = (rule.excludes(values.get(rule.field, ())) for rule in self.rules)
        return next((reason for reason in reasons if reason is not None), None)


def field_values(body: bytes) -> dict[str, list[str]]:
    """Return the values of each field of a METADATA file; never raises."""
    raw = parse_metadata(body)
    found = {field: list(_values(raw, keys)) for field, keys in FIELDS.items()}
    # A license may also be given by a classifier, in its last part.
    found["license"] += [
        classifier.rpartition(" :: ")[2]
        for classifier in found["classifier"]
        if classifier.lower().startswith(_LICENSE)
    ]
    # A missing field allows all Python versions.
    found["requires-python"] = found["requires-python"] or [""]
    return found


def _values(raw: Mapping[str, Any], keys: Iterable[str]) -> Iterable[str]:
    for key in keys:
        value = raw.get(key, ())
        if isinstance(value, str):
            yield value.strip()
        elif isinstance(value, dict):
            yield from (f"{label}, {url}" for label, url in value.items())
        else:
            yield from value


def _allows(requires_python: str, version: str) -> bool:
    major, minor = version.split(".")[:2]
    return python_allows(requires_python, int(major), int(minor))


def parse_rules(table: Mapping[str, Any]) -> MetadataRules | None:
    """Return the rules of a configuration table. Raises UsageError naming the key."""
    rules = tuple(_rule(field, given) for field, given in sorted(table.items()))
    return MetadataRules(rules) if rules else None


def _rule(field: str, given: Any) -> FieldRule:
    patterns = [given] if isinstance(given, str) else given
    if field not in FIELDS:
        raise UsageError(f"mirror: metadata: unknown field {field!r}", hint=", ".join(FIELDS))
    if not _are_patterns(patterns):
        raise UsageError(f"mirror: metadata.{field} must be a pattern, or a list of them")
    required = tuple(p for p in patterns if not p.startswith("!"))
    forbidden = tuple(p[1:] for p in patterns if p.startswith("!"))
    if field == "requires-python":
        for version in required + forbidden:
            if not re.fullmatch(r"\d+\.\d+(\.\d+)?", version):
                raise UsageError(f"mirror: metadata.{field}: invalid Python version: {version!r}")
    return FieldRule(field, required, forbidden)


def _are_patterns(given: Any) -> bool:
    return bool(given) and isinstance(given, list) and all(isinstance(p, str) and p for p in given)
