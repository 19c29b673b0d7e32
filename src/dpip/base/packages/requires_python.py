"""Requires-Python: the versions of Python that a release, a project or a lock file supports.

The text comes from strangers, and old releases have invalid ones, such as `>=3.5.*`. The tools also
read a valid one differently, so each question has its own method:

| method | an upper bound | an invalid text |
|---|---|---|
| `admits`, as uv and dpip's resolver | is ignored | is repaired if possible |
| `admits_as_pip` | counts | admits all versions |
| `includes`, for the user's own project | counts | is repaired if possible |

An upper bound of a release usually means "not tested", not "does not work". Respecting it would
make the solver choose an old release that has none (docs/design.md#preferred-versions).

See https://packaging.python.org/en/latest/specifications/core-metadata/#requires-python
"""

from __future__ import annotations

import re
from functools import cached_property, lru_cache

from packaging.specifiers import Specifier

from dpip.base.packages.old_specifiers import repair
from dpip.base.packages.python_versions import NamedPython

_LAST_NUMBER = 99
"""Python is taken to have no higher minor or patch version."""


class RequiresPython:
    """A parsed Requires-Python. Get one with `parse`. Versions are strings such as "3.12.4"."""

    def __init__(self, text: str) -> None:
        self._as_written = _clauses(text)
        self.is_valid = self._as_written is not None
        """Whether the text is a version specifier (PEP 440) without any repair."""
        # For a version of Python, `===` can mean nothing else than `==`.
        self.clauses = _clauses(repair(text).replace("===", "==")) or ()
        """What the text means; empty if it admits all versions, or cannot be understood."""
        self._admitted: dict[str, bool] = {}

    @staticmethod
    @lru_cache(maxsize=4096)
    def parse(text: str | None) -> RequiresPython:
        """Read any text, such as ">=3.9,<4". An empty one or None admits all. Never raises."""
        return RequiresPython(text or "")

    @staticmethod
    def of_poetry(text: str) -> RequiresPython:
        """Read poetry's spelling too: `~3.9` and `3.9` mean 3.9.x, and `^3.9` means 3.9 or later.

        Alternatives with `||` are not valid, and admit all versions.
        """
        # The upper bound of `^3.9` is Python 4, and does not matter.
        text = text.strip().replace("^", ">=")
        bare = text.removeprefix("~").removesuffix(".*")
        if re.fullmatch(r"\d+(?:\.\d+)?", bare):
            text = f"=={bare}.*"
        elif re.fullmatch(r"\d+\.\d+\.\d+", bare):
            text = f"~={bare}" if text.startswith("~") else f"=={bare}"
        return RequiresPython.parse("" if text == "*" else text)

    def admits(self, python: str) -> bool:
        """Return whether a version meets the lower bounds."""
        if python not in self._admitted:  # The resolver asks this for each file of a page.
            self._admitted[python] = _meets(python, self.lower_bounds)
        return self._admitted[python]

    def admits_as_pip(self, python: str) -> bool:
        """Return whether pip installs the release on a version."""
        return _meets(python, self._as_written or ())

    def includes(self, python: str) -> bool:
        """Return whether a version meets all bounds."""
        return _meets(python, self.clauses)

    def admits_any_patch_as_pip(self, python: str) -> bool:
        """Return whether pip installs the release on any 3.12.x, for "3.12" or "3.12.4"."""
        short = NamedPython.parse(python).short
        return any(self.admits_as_pip(f"{short}.{patch}") for patch in range(_LAST_NUMBER + 1))

    @cached_property
    def lower_bounds(self) -> tuple[Specifier, ...]:
        """The clauses without upper bounds: `>=`, `>` and `!=`."""
        bounds = []
        for clause in self.clauses:
            if clause.operator in {"~=", "=="}:
                # A local part, as in `==3.9+x`, is not allowed after `>=`.
                bounds.append(Specifier(">=" + clause.version.removesuffix(".*").partition("+")[0]))
            elif clause.operator not in {"<", "<="}:
                bounds.append(clause)
        return tuple(bounds)

    @cached_property
    def oldest_and_newest(self) -> tuple[str, ...]:
        """The first and the last release of Python 3 that it `includes`; () if there is none."""
        # A bound can only lie beside a number that a clause names, so the others need no test.
        named = {int(x) for each in self.clauses for x in re.findall(r"\d+", each.version)}
        beside = {number + step for number in named for step in (-1, 0, 1)}
        numbers = sorted({0, _LAST_NUMBER} | {x for x in beside if 0 <= x <= _LAST_NUMBER})
        releases = [f"3.{minor}.{patch}" for minor in numbers for patch in numbers]
        oldest = next(filter(self.includes, releases), None)
        if oldest is None:
            return ()
        return oldest, next(filter(self.includes, reversed(releases)))

    @property
    def marker(self) -> str:
        """The same versions as an environment marker (PEP 508); empty for all."""
        parts = (f"python_full_version {x.operator} '{x.version}'" for x in self.clauses)
        return " and ".join(parts)

    @property
    def for_lock_file(self) -> str:
        """A text that pip and uv accept in a lock file; empty if pip ignores the original."""
        return ",".join(map(str, self.clauses)) if self.is_valid else ""


def _clauses(text: str) -> tuple[Specifier, ...] | None:
    """Return the clauses of a version specifier in their order; None if it is invalid."""
    try:
        clauses = tuple(map(Specifier, filter(str.strip, text.split(","))))
        for clause in clauses:
            # `packaging` reads the numbers only when it compares, and fails on too many digits.
            clause.contains("3")
    except ValueError:
        return None
    return clauses


def _meets(python: str, clauses: tuple[Specifier, ...]) -> bool:
    # A pre-release of Python counts as its release: 3.14.0rc1 meets `>=3.14`, for pip and for uv.
    release = NamedPython.parse(python).release
    return all(clause.contains(release) for clause in clauses)
