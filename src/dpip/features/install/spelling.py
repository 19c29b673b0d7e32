"""Where it matters to pip how a name is spelled, although `Foo_Bar` and `foo-bar` are one name."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from dpip.features.install.options import FallbackToPip
from dpip.resolver.installing import parse_dependency
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.distributions import PackageMetadata
    from dpip.resolver.installing import PipChoice

_NAME = re.compile(r"[\w.-]+")
_EXTRAS = re.compile(r"\[(.*?)\]|extra\s*==\s*(\S+)")


def spellings(
    lines: Sequence[str], choices: Sequence[PipChoice], packages: Mapping[str, PackageMetadata]
) -> dict[str, list[str]]:
    """Return the names that pip may call each project by; the most likely one first.

    pip uses the first requirement that it meets, in its messages and for the folder of C headers.
    `lines` are the user's requirements, which it meets before all others.
    """
    spellings: dict[str, list[str]] = {}
    for line in lines:
        name = _NAME.findall(line)[0]
        spellings.setdefault(normalize(name), [name])
    of_user = set(spellings)
    for choice in choices:
        for line in packages[choice.record.name].written.requires_dist:
            if (
                required := parse_dependency(line)
            ) in choice.requires and required.name not in of_user:
                spellings.setdefault(required.name, []).append(_NAME.findall(line)[0])
    return spellings


def check_extras(
    lines: Sequence[str], choices: Sequence[PipChoice], packages: Mapping[str, PackageMetadata]
) -> None:
    """Raise FallbackToPip if an extra in use has several spellings. Older pips tell them apart."""
    used = {extra for choice in choices for extra in choice.extras}
    metadata = [packages[choice.record.name].written for choice in choices]
    requirements = [*lines, *(line for each in metadata for line in each.requires_dist)]
    strings = [" ".join(groups) for line in requirements for groups in _EXTRAS.findall(line)]
    strings += [extra for each in metadata for extra in each.provides_extra]
    for extra in _NAME.findall(" ".join(strings)):
        if normalize(extra) in used and normalize(extra) != extra:
            raise FallbackToPip(f"this pip may not take the extra {extra} for {normalize(extra)}")
