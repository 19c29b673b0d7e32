"""The wheels that an interpreter can install, in a form that fits into a header."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable


class WheelTags(NamedTuple):
    """The tags that an interpreter supports: `pythons` such as "cp312-abi3", and `platforms`.

    Each counts with each. That is more than it supports, but shorter than the list of its tags.
    """

    pythons: tuple[str, ...]
    platforms: tuple[str, ...]

    @classmethod
    def of(cls, tags: Iterable[str]) -> WheelTags:
        """Return what includes all these tags, such as "py3-none-any"."""
        parts = [tag.rpartition("-") for tag in tags]
        return cls(tuple(sorted({x[0] for x in parts})), tuple(sorted({x[2] for x in parts})))
