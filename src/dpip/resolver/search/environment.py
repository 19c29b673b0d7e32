"""What the search needs to know of environments: of a `Target`, or of an `EnvironmentSet`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.resolver.search.facts import CandidateFile, Requirement


class Environment(Protocol):
    """One or several environments to resolve for."""

    @property
    def python(self) -> str:
        """The whole version of its Python; of several, the oldest."""
        ...

    def matches(self, marker: str, extra: str = "") -> bool:
        """Return whether a marker can be true, with the given extra or none."""
        ...

    def admits_python(self, requires_python: str) -> bool:
        """Return whether a Requires-Python admits the Python version. Upper bounds are ignored."""
        ...

    def rank(self, filename: str) -> int | None:
        """Return a wheel's rank, lowest is best, or None if it is incompatible."""
        ...

    def forks(self, requirements: Iterable[tuple[Requirement, str]]) -> tuple[Environment, ...]:
        """Return the parts to solve separately because requirements differ, or ()."""
        ...

    def python_forks(self, requires_python: str) -> tuple[Environment, ...]:
        """Return the parts to solve separately because a version needs a newer Python, or ()."""
        ...

    def platform_forks(self, files: Sequence[CandidateFile]) -> tuple[Environment, ...] | None:
        """Return the parts to solve separately because of missing wheels; None if unusable."""
        ...

    def local_forks(
        self, local: Sequence[CandidateFile], base: Sequence[CandidateFile]
    ) -> tuple[Environment, ...] | None:
        """Return the parts for a local version and for its base; None if only the base suits."""
        ...


class Forked(Exception):
    """The environment must be split into parts, which are solved separately."""

    def __init__(self, parts: tuple[Environment, ...]) -> None:
        super().__init__(parts)
        self.parts = parts
