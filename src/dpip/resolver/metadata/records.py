"""Dependency records: parsed core metadata in the form that the solver reads.

Requirements are parsed once, when metadata is first read. Common errors of old metadata are
repaired. A requirement that is still invalid makes the whole file unusable.
"""

from __future__ import annotations

import re
from contextlib import suppress

from dpip.base.packages.old_specifiers import repair
from dpip.resolver.errors import BadMetadata
from dpip.resolver.formats.requirement import InvalidRequirement, parse, unfolded
from dpip.resolver.metadata import core_metadata
from dpip.resolver.names import normalize, version
from dpip.resolver.search.facts import Dependencies, Requirement
from dpip.simple.model import is_valid_name


def from_text(metadata: bytes, where: str) -> Dependencies:
    """Return the dependencies in METADATA or PKG-INFO. Raises BadMetadata that names `where`."""
    return from_metadata(core_metadata.parse(metadata, where), where)


def from_metadata(metadata: core_metadata.CoreMetadata, where: str) -> Dependencies:
    """Parse the requirements in core metadata. Raises BadMetadata that names an invalid one.

    `where` names the file in errors.
    """
    if not is_valid_name(metadata.name):
        raise BadMetadata(f"{where}: {metadata.name[:100]!r} is not a valid project name")
    try:
        release = str(version(metadata.version))
    except ValueError:
        raise BadMetadata(f"{where}: {metadata.version!r} is not a valid version") from None
    repaired: list[str] = []
    return Dependencies(
        name=normalize(metadata.name),
        version=release,
        requires=tuple(_parse_old(line, where, repaired) for line in metadata.requires_dist),
        extras=tuple(normalize(extra) for extra in metadata.provides_extra),
        requires_python=metadata.requires_python or "",
        repaired=tuple(repaired),
    )


_OLD_LINE = re.compile(r"[\s'\"]*([\w.-]+)\s*(\[[^\]]*\])?([^;]*)(;.*)?", re.DOTALL)


def _parse_old(line: str, where: str, repaired: list[str]) -> Requirement:
    """Parse a requirement. If it has to be repaired, add both forms to `repaired`."""
    try:
        return parse(line)
    except InvalidRequirement as error:
        reason = error.message
    parts = _OLD_LINE.fullmatch(unfolded(line).removesuffix(";"))
    if parts is not None:
        name, extras, specifier, marker = parts.groups(default="")
        with suppress(InvalidRequirement):
            requirement = parse(f"{name}{extras} {repair(specifier)}{marker}")
            repaired.append(f"{line!r}, read as {str(requirement)!r}")
            return requirement
    raise BadMetadata(f"{where}: {reason}")


def parse_requirement(line: str, where: str) -> Requirement:
    """Parse a dependency specifier (PEP 508). Raises BadMetadata that mentions `where`."""
    try:
        return parse(line)
    except InvalidRequirement as error:
        raise BadMetadata(f"{where}: {error.message}") from None
