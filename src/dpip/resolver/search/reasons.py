"""Reasons for excluding a version. They are the premises of every "no solution" proof."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

if TYPE_CHECKING:
    from dpip.resolver.search.facts import Requirement, UnavailableFact
    from dpip.resolver.search.request import UserRequirement

Obstacle = Literal[
    "yanked", "python", "platform", "date", "format", "early", "hash", "metadata", "url"
]


class Requires(msgspec.Struct, frozen=True):
    """A version requires a project. `parent` is empty for the user's own requirements."""

    parent: str
    requirement: Requirement
    origin: str = ""


class Constrained(msgspec.Struct, frozen=True):
    """A constraint of the user excludes these versions."""

    given: UserRequirement


class Unusable(msgspec.Struct, frozen=True):
    """Versions without a usable file."""

    name: str
    obstacle: Obstacle
    detail: str = ""


class MissingProject(msgspec.Struct, frozen=True):
    """A project whose page cannot be read or does not exist."""

    name: str
    unavailable: UnavailableFact


class SameVersion(msgspec.Struct, frozen=True):
    """A project and its extra must have the same version."""

    name: str
    extra: str


Reason = Requires | Constrained | Unusable | MissingProject | SameVersion
