"""Reasons for excluding a version. They are the premises of every "no solution" proof."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

if TYPE_CHECKING:
    from dpip.resolver.places import Origin
    from dpip.resolver.search.facts import Requirement
    from dpip.resolver.search.request import UserRequirement

Obstacle = Literal[
    "yanked", "python", "platform", "date", "format", "early", "hash", "metadata", "url"
]


class Requires(msgspec.Struct, frozen=True):
    """A version requires a project. `parent` is empty for the user's own requirements."""

    package: int
    """The solver's number for the package that has the requirement."""
    parent: str
    """That package with its version, such as "foo[bar] 1.0"."""
    requirement: Requirement
    origin: Origin = ""


class Constrained(msgspec.Struct, frozen=True):
    """A constraint of the user excludes these versions."""

    given: UserRequirement


class Unusable(msgspec.Struct, frozen=True):
    """Versions without a usable file."""

    name: str
    obstacle: Obstacle
    detail: str = ""


SAME_VERSION = "a project and its extra must have the same version"
