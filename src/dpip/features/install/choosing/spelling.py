"""Tracks how requirements spell names, in the few cases where pip does not normalize them.

`Foo_Bar` and `foo-bar` are the same project. But pip uses the spelling of a requirement in its
messages and for the folder of C headers, and before 24.2 it may take `my_extra` and `my-extra` for
different extras. `fast_path.py`, which installs without pip, has to get the same results.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from dpip.features.install.pip_command.options import FallbackToPip
from dpip.resolver.installing import parse_dependency
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.choosing.distributions import PackageMetadata
    from dpip.resolver.installing import PipChoice

_NAME = re.compile(r"[\w.-]+")
_EXTRAS = re.compile(r"\[(.*?)\]|extra\s*==\s*(\S+)")
"""Finds the extras in a requirement: in `lamp[red,blue]`, or in a marker `extra == "red"`."""


def spellings(
    lines: Sequence[str], choices: Sequence[PipChoice], packages: Mapping[str, PackageMetadata]
) -> dict[str, list[str]]:
    """Return the spellings that pip may use for each normalized name, the most likely one first.

    pip uses the first requirement that it meets. `lines` are the user's requirements, which it
    meets before all others, so their spelling is certain. A dependency gets one spelling for each
    package that requires it.

    `choices` are the resolved projects, and `packages` has their metadata by normalized name.
    """
    spellings: dict[str, list[str]] = {}
    for line in lines:
        name = _NAME.findall(line)[0]
        spellings.setdefault(normalize(name), [name])
    named_by_user = set(spellings)
    for choice in choices:
        for line in packages[choice.metadata.name].raw.requires_dist:
            required = parse_dependency(line)
            if required in choice.requires and required.name not in named_by_user:
                spellings.setdefault(required.name, []).append(_NAME.findall(line)[0])
    return spellings


def check_extras(
    lines: Sequence[str], choices: Sequence[PipChoice], packages: Mapping[str, PackageMetadata]
) -> None:
    """Raise FallbackToPip if an extra in use is written anywhere in a form that is not normalized.

    An older pip may then take the two spellings for different extras.
    """
    used_extras = {extra for choice in choices for extra in choice.extras}
    all_metadata = [packages[choice.metadata.name].raw for choice in choices]
    requirements = [*lines, *(line for metadata in all_metadata for line in metadata.requires_dist)]
    # Extras are written in brackets, in markers and in Provides-Extra.
    mentions = [" ".join(groups) for line in requirements for groups in _EXTRAS.findall(line)]
    mentions += [extra for metadata in all_metadata for extra in metadata.provides_extra]
    for extra in _NAME.findall(" ".join(mentions)):
        if normalize(extra) in used_extras and normalize(extra) != extra:
            raise FallbackToPip(
                f"this pip may treat {extra} and {normalize(extra)} as different extras"
            )
