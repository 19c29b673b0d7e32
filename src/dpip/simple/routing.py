"""Routing: the one source of each project, against dependency confusion.

A client that looks in several indexes and takes the highest version can be tricked into installing
a stranger's package with a private name. So each project has exactly one source. If it is private,
no other source is asked, even if the project is missing there or the source is down.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field, replace
from heapq import heapify, heappop, heapreplace
from typing import TYPE_CHECKING, Protocol

from dpip.base.errors import UsageError
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Mapping

    from dpip.simple.model import ProjectEntry


DEFAULT_SOURCE = "upstream"
_ANY = "*"
PRIVATE = "private"
TEAM = "team"
"""The source of the names that the team's node has itself, or routes to another index."""


@dataclass(frozen=True, slots=True)
class Routes:
    """Routing table: exact names and prefixes with their source, and the source for all others.

    Names are normalized. Exact names have priority over prefixes, and longer prefixes over shorter
    ones.
    """

    names: Mapping[str, str] = field(default_factory=dict)
    prefixes: Mapping[str, str] = field(default_factory=dict)
    default: str = DEFAULT_SOURCE

    @classmethod
    def from_patterns(cls, patterns: Mapping[str, str]) -> Routes:
        """Create routes from a table such as `{"acme-*": "private", "tool": "private"}`.

        `acme-*` includes `acme` itself. `*` sets the default. Raises UsageError for invalid
        patterns, and for two spellings of a pattern with different sources.
        """
        default = DEFAULT_SOURCE
        names: dict[str, str] = {}
        prefixes: dict[str, str] = {}
        for pattern, source in patterns.items():
            if pattern == _ANY:
                default = source
                continue
            table = prefixes if pattern.endswith(_ANY) else names
            key = _normalized(pattern)
            if table.setdefault(key, source) != source:
                raise UsageError(f"{pattern!r} has two routes: {table[key]!r} and {source!r}")
        return cls(names, prefixes, default)

    def source_of(self, name: str) -> str:
        """Return the only source for a normalized name."""
        exact = self.names.get(name)
        if exact is not None:
            return exact
        # Prefixes end at a separator: `acme-*` does not match `acmeology`.
        prefix = name
        while prefix:
            if prefix in self.prefixes:
                return self.prefixes[prefix]
            prefix = prefix.rpartition("-")[0]
        return self.default

    def patterns(self) -> dict[str, str]:
        """Return the table that `from_patterns` reads."""
        table = {**self.names, **{f"{stem}-*": source for stem, source in self.prefixes.items()}}
        return table if self.default == DEFAULT_SOURCE else {**table, _ANY: self.default}

    @property
    def sources(self) -> frozenset[str]:
        """All sources in the table."""
        return frozenset({*self.names.values(), *self.prefixes.values(), self.default})


def _normalized(pattern: str) -> str:
    name = pattern.removesuffix(_ANY).rstrip("-_.") if pattern.endswith(_ANY) else pattern
    if not is_valid_name(name) or (pattern.endswith(_ANY) and pattern[-2:-1] not in {"-", "_"}):
        raise UsageError(
            f"invalid route {pattern!r}", hint="use a project name, or a prefix such as acme-*"
        )
    return normalize(name)


class ProjectLister(Protocol):
    """A source with a project list."""

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield the project list, sorted by name."""
        ...


async def routed_entries(
    routes: Routes, sources: Mapping[str, ProjectLister]
) -> AsyncIterator[ProjectEntry]:
    """Merge project lists, sorted by name.

    Each source adds only the projects that are routed to it.
    """
    async with contextlib.AsyncExitStack() as stack:
        waiting = []
        for order, (source, lister) in enumerate(sources.items()):
            entries = _own(routes, source, lister)
            stack.push_async_callback(entries.aclose)
            first = await anext(entries, None)
            if first is not None:
                waiting.append((first.key, order, first, entries))
        heapify(waiting)
        while waiting:
            _, order, entry, entries = waiting[0]
            yield entry
            following = await anext(entries, None)
            if following is None:
                heappop(waiting)
            else:
                heapreplace(waiting, (following.key, order, following, entries))


async def _own(
    routes: Routes, source: str, lister: ProjectLister
) -> AsyncGenerator[ProjectEntry, None]:
    async for entry in lister.projects():
        if routes.source_of(entry.key) == source:
            yield entry


def normalize_route(pattern: str, source: str) -> tuple[str, str]:
    """Return a normalized row of the routing table. Raises UsageError."""
    Routes.from_patterns({pattern: source})
    if source not in {DEFAULT_SOURCE, PRIVATE} and not source.startswith(("https://", "http://")):
        raise UsageError(
            f"invalid source: {source!r}", hint="use upstream, private or an index URL"
        )
    if pattern.endswith("*"):
        stem = normalize(pattern.rstrip("*-_."))
        return (f"{stem}-*" if stem else "*"), source
    return normalize(pattern), source


def add_team_routes(own: Mapping[str, str], team: Mapping[str, str]) -> dict[str, str]:
    """Return a routing table with the team's routes, and without own ones for the team's names."""
    routes = Routes.from_patterns(team)

    def is_taken(pattern: str) -> bool:
        if team.get(pattern) == TEAM or pattern == _ANY:
            return team.get(pattern) == TEAM
        if not pattern.endswith(_ANY):
            return routes.source_of(pattern) == TEAM
        return replace(routes, names={}).source_of(_normalized(pattern)) == TEAM

    kept = {pattern: own[pattern] for pattern in own if not is_taken(pattern)}
    own_routes = Routes.from_patterns(kept)

    def source(pattern: str) -> str:
        # The team's exceptions are from its own names only: they make none of the owner's public.
        if team[pattern] == TEAM or pattern == _ANY:
            return team[pattern]
        if not pattern.endswith(_ANY):
            return own_routes.source_of(pattern)
        return replace(own_routes, names={}).source_of(_normalized(pattern))

    return {pattern: source(pattern) for pattern in team} | kept
