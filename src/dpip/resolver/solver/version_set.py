"""Version sets: a set of versions of one project is one Python integer.

The versions of a project are numbered from 1, oldest first. A set is an integer with one bit for
each member, so intersection, union, complement and the test for emptiness are single operations,
and the newest member is the highest bit.

Bit 0 means "not installed". With it, PubGrub's positive and negative terms become the same thing:
"foo in S" is the set S, and "not foo in S" is its complement, which includes bit 0. A package
*must* be installed if its set of remaining versions does not contain bit 0.

A specifier (PEP 440) is converted to a set by bisection: in sorted order, the versions that match
a clause are adjacent, or are the complement of adjacent ones. Only a logarithmic number of
versions is parsed. `packaging` decides whether a version matches.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from functools import lru_cache
from typing import TYPE_CHECKING

from packaging.specifiers import InvalidSpecifier, Specifier
from packaging.version import Version

from dpip.resolver.names import version as parse

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

ABSENT = 1
"""The set that contains only "not installed"."""

_PRERELEASE = re.compile(r"\d(?:a|b|rc|\.dev)\d")


@lru_cache(maxsize=16384)
def clauses(specifier: str) -> tuple[Specifier, ...]:
    """Parse a specifier set into its clauses. Raises packaging's InvalidSpecifier."""
    return tuple(Specifier(part) for part in specifier.split(",") if part.strip())


def is_valid(specifier: str) -> bool:
    """Return whether text is a valid specifier set (PEP 440)."""
    try:
        clauses(specifier)
    except InvalidSpecifier:
        return False
    return True


class Universe:
    """The numbered versions of a project. Converts specifiers to sets of them."""

    __slots__ = ("_masks", "everything", "newest_first", "prereleases", "released")

    def __init__(self, newest_first: Sequence[str]) -> None:
        self.newest_first = newest_first
        self.released = (1 << (len(newest_first) + 1)) - 2
        """All versions."""
        self.everything = self.released | ABSENT
        self.prereleases = self._mark_prereleases()
        self._masks: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self.newest_first)

    def _mark_prereleases(self) -> int:
        top, marked = len(self.newest_first), 0
        search = _PRERELEASE.search
        for position, text in enumerate(self.newest_first):
            if search(text.partition("+")[0]):
                marked |= 1 << (top - position)
        return marked

    def text(self, number: int) -> str:
        """Return the version with a number, normalized (PEP 440)."""
        return self.newest_first[len(self.newest_first) - number]

    def members(self, versions: int) -> Iterator[int]:
        """Yield the version numbers in a set, newest first, without "not installed"."""
        versions &= self.released
        while versions:
            number = versions.bit_length() - 1
            yield number
            versions ^= 1 << number

    def matching(self, specifier: str) -> int:
        """Return the set of versions that match a specifier, including pre-releases.

        Raises packaging's InvalidSpecifier.
        """
        mask = self._masks.get(specifier)
        if mask is None:
            mask = self.released
            for clause in clauses(specifier):
                mask &= self._clause(clause)
            self._masks[specifier] = mask
        return mask

    def _clause(self, clause: Specifier) -> int:
        operator, written = clause.operator, clause.version
        if operator == "===":
            return self._literal(written)
        admits = clause.contains
        if operator in {"<", "<="}:
            return self._below(self._first(lambda v: not admits(v, prereleases=True)))
        if operator in {">", ">="}:
            return self.released & ~self._below(self._first(lambda v: admits(v, prereleases=True)))
        negated = operator == "!="
        start = self._first(_not_before(written))
        end = self._first(lambda v: admits(v, prereleases=True) is negated, start)
        run = self._below(end) & ~self._below(start)
        return self.released & ~run if negated else run

    def _first(self, wanted: Callable[[Version], bool], start: int = 1) -> int:
        """Return the first number from `start` for which the monotone function `wanted` is true."""
        count, strings = len(self.newest_first), self.newest_first
        return bisect_left(
            range(count + 1),
            x=True,
            lo=start,
            hi=count + 1,
            key=lambda number: wanted(parse(strings[count - number])),
        )

    def _below(self, number: int) -> int:
        return (1 << number) - 2

    def _literal(self, written: str) -> int:
        wanted, count = written.lower(), len(self.newest_first)
        return sum(
            1 << (count - position)
            for position, text in enumerate(self.newest_first)
            if text.lower() == wanted
        )


def _not_before(written: str) -> Callable[[Version], bool]:
    if written.endswith(".*"):
        written = f"{written[:-2]}.dev0"
    bound = Version(written)
    return lambda version: version >= bound
