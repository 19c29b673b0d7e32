"""Records in the OSV format, and which versions they affect. Pure."""

from __future__ import annotations

import msgspec
from packaging.version import InvalidVersion, Version

from dpip.simple.names import normalize

_ECOSYSTEMS = frozenset({"pypi", "pip", "python"})
"""OSV writes "PyPI". A handwritten record may have small letters, or the word of another tool."""
_FIRST = Version("0.dev0")
"""What `"introduced": "0"` stands for: it sorts before all other versions."""
_EVENTS = ("fixed", "introduced", "last_affected")
"""In the order in which they apply at the same version."""


class OsvPackage(msgspec.Struct, frozen=True, gc=False):
    """A package in a record."""

    name: str = ""
    ecosystem: str = ""

    @property
    def is_for_python(self) -> bool:
        """Whether it is a Python package."""
        return self.ecosystem.strip().lower() in _ECOSYSTEMS


class OsvRange(msgspec.Struct, gc=False):
    """Versions at which a flaw was introduced or fixed, in any order."""

    type: str = ""
    events: list[dict[str, str]] = []

    def includes(self, version: Version | None) -> bool:
        """Return whether a version is in the range; an unknown one only if all versions are."""
        if self.type not in {"ECOSYSTEM", "SEMVER"}:
            return False
        if version is None:
            return self.events == [{"introduced": "0"}]
        events = [
            (at, kind)
            for event in self.events
            for kind, text in event.items()
            if (at := _FIRST if (kind, text) == ("introduced", "0") else _parse(text)) is not None
        ]
        limits = [at for at, kind in events if kind == "limit"]
        if limits and version >= max(limits) and {"limit": "*"} not in self.events:
            return False
        passed = [
            (at, _EVENTS.index(kind))
            for at, kind in events
            if kind in _EVENTS and (at < version if kind == "last_affected" else at <= version)
        ]
        return bool(passed) and _EVENTS[max(passed)[1]] == "introduced"


class Affected(msgspec.Struct, gc=False):
    """The affected versions of one package."""

    package: OsvPackage = OsvPackage()
    ranges: list[OsvRange] | None = None
    versions: list[str] | None = None

    def includes(self, text: str) -> bool:
        """Return whether a version is listed or in a range. Local labels make no difference."""
        version, listed = _parse(text.partition("+")[0]), self.versions or ()
        return (
            text in listed
            or any(each.includes(version) for each in self.ranges or ())
            or (version is not None and version in map(_parse, listed))
        )


class Advisory(msgspec.Struct, gc=False):
    """The fields of an OSV record that decide which versions it is about."""

    id: str
    modified: str = ""
    withdrawn: str | None = None
    summary: str | None = None
    aliases: list[str] | None = None
    affected: list[Affected] | None = None

    @property
    def is_malicious(self) -> bool:
        """Whether the record is about malware, and not about a vulnerability."""
        return self.id.startswith("MAL-") or any(a.startswith("MAL-") for a in self.aliases or ())

    @property
    def lacks_ecosystem(self) -> bool:
        """Whether the record names malware, but not for which language."""
        packages = (affected.package for affected in self.affected or ())
        return self.is_malicious and any(
            package.name and not package.ecosystem for package in packages
        )

    @property
    def projects(self) -> set[str]:
        """The normalized names of the affected Python packages."""
        return {
            normalize(affected.package.name)
            for affected in self.affected or ()
            if affected.package.is_for_python
        }

    def affects(self, name: str, version: str) -> bool:
        """Return whether a release is affected. Malware without versions means all of them."""
        return any(
            affected.includes(version)
            if affected.versions or affected.ranges
            else self.is_malicious
            for affected in self.affected or ()
            if affected.package.is_for_python and normalize(affected.package.name) == name
        )


decode_advisory = msgspec.json.Decoder(Advisory).decode


def _parse(text: str) -> Version | None:
    try:
        return Version(text)
    except (InvalidVersion, ValueError):
        return None
