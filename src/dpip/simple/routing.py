"""Routing: the one source of each project, against dependency confusion.

A client that looks in several indexes and takes the highest version can be tricked into installing
a stranger's package with a private name. So each project has exactly one source. If it is private,
no other source is asked, even if the project is missing there or the source is down.

The owner can *extend* a public project: wheels that are uploaded for it then stand beside
upstream's files. They do not become a second source of its name. They are a private project of
their own, under a name that no index can have, such as "six+" (`uploads_of`). So they are stored,
fetched and kept from strangers like all private files, and `node/index/extended_pages.py` shows the
two pages as one.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field, replace
from heapq import heapify, heappop, heapreplace
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.http.urls import is_http_url, without_credentials
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Mapping

    from dpip.simple.model import ProjectEntry


DEFAULT_SOURCE = "upstream"
_ANY = "*"
PRIVATE = "private"
TEAM = "team"
"""The source of the names that the team server has itself, or routes to another index."""
EXTENDED = "upstream and uploads"
"""What people are shown as the source of an extended project."""
_UPLOADS = "+"


def uploads_of(project: str) -> str:
    """Return the name of the private page that has the uploads of an extended project.

    `project` must be normalized.
    """
    return project + _UPLOADS


def project_of(page: str) -> str:
    """Return the project that a page belongs to: its name, unless that is from `uploads_of`.

    `page` must be normalized.
    """
    return page.removesuffix(_UPLOADS)


@dataclass(frozen=True, slots=True)
class Routes:
    """Routing table: exact names and prefixes with their source, and the source for all others.

    Names are normalized. Exact names have priority over prefixes, and longer prefixes over shorter
    ones.
    """

    names: Mapping[str, str] = field(default_factory=dict)
    """The source of each exact name, such as "private" or the URL of an index."""
    prefixes: Mapping[str, str] = field(default_factory=dict)
    """The source of each prefix, which is written "acme" for the pattern "acme-*"."""
    default: str = DEFAULT_SOURCE
    """The source of all names that match neither."""

    @classmethod
    def from_patterns(cls, patterns: Mapping[str, str]) -> Routes:
        """Create routes from a table such as `{"acme-*": "private", "tool": "private"}`.

        Names may have any spelling. `acme-*` includes `acme` itself. `*` sets the default. Raises
        UsageError for invalid patterns, and for two spellings of a pattern with different sources.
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
        if name.endswith(_UPLOADS):
            # Also after the project has ceased to be extended: its files stay private.
            return PRIVATE
        # Prefixes end at a separator: `acme-*` does not match `acmeology`.
        prefix = name
        while prefix:
            if prefix in self.prefixes:
                return self.prefixes[prefix]
            prefix = prefix.rpartition("-")[0]
        return self.default

    def extends(self, name: str) -> bool:
        """Return whether a project comes from upstream, and may have uploads beside its files.

        `name` must be normalized.
        """
        return uploads_of(name) in self.names and self.source_of(name) == DEFAULT_SOURCE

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
    lacks_separator = pattern.endswith(_ANY) and pattern[-2:-1] not in {"-", "_", "."}
    if not is_valid_name(project_of(name)) or lacks_separator:
        raise _invalid(pattern)
    return normalize(name)


def _invalid(pattern: str) -> UsageError:
    return UsageError(
        f"invalid route {pattern!r}", hint="use a project name, or a prefix such as acme-*"
    )


async def routed_entries(
    routes: Routes, sources: Mapping[str, AsyncIterator[ProjectEntry]]
) -> AsyncIterator[ProjectEntry]:
    """Merge project lists, each of which is already sorted by normalized name.

    The result is sorted too. Each source adds only the projects that are routed to it.
    """
    async with contextlib.AsyncExitStack() as stack:
        waiting = []
        for order, (source, listed) in enumerate(sources.items()):
            entries = _own(routes, source, listed)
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
    routes: Routes, source: str, listed: AsyncIterator[ProjectEntry]
) -> AsyncGenerator[ProjectEntry, None]:
    async for entry in listed:
        if routes.source_of(entry.key) == source and not entry.key.endswith(_UPLOADS):
            yield entry


def normalize_route(pattern: str, source: str) -> tuple[str, str]:
    """Return a normalized row of the routing table. Raises UsageError.

    `pattern` is a name such as "tool", a prefix such as "acme-*", or "*". `source` is "upstream",
    "private" or the URL of an index.
    """
    if _UPLOADS in pattern:
        raise _invalid(pattern)
    Routes.from_patterns({pattern: source})
    if source not in {DEFAULT_SOURCE, PRIVATE} and not is_http_url(source):
        raise UsageError(
            f"invalid source: {source!r}",
            hint="use upstream, private or an index URL",
        )
    if pattern.endswith("*"):
        stem = normalize(pattern.rstrip("*-_."))
        return (f"{stem}-*" if stem else "*"), source
    return normalize(pattern), source


def shown_routes(table: Mapping[str, str]) -> dict[str, str]:
    """Return a routing table for people: sorted, without credentials, and with `EXTENDED`."""
    return {
        pattern: EXTENDED if uploads_of(pattern) in table else without_credentials(source)
        for pattern, source in sorted(table.items())
        if pattern == project_of(pattern)
    }


def is_of_team(pattern: str, team: Routes) -> bool:
    """Return whether the routes of a team take all the names that a normalized pattern covers."""
    return source_of_pattern(team, pattern) == TEAM


def source_of_pattern(routes: Routes, pattern: str) -> str:
    """Return the source of the names below a normalized pattern that have no closer route."""
    if pattern == _ANY:
        return routes.default
    if not pattern.endswith(_ANY):
        return routes.source_of(pattern)
    return replace(routes, names={}).source_of(_normalized(pattern))


def add_team_routes(own: Mapping[str, str], team: Mapping[str, str]) -> dict[str, str]:
    """Return a routing table with the team's routes, and without own ones for the team's names.

    Both tables have sources by normalized pattern, such as `{"acme-*": "private"}`.
    """
    routes = Routes.from_patterns(team)
    kept = {pattern: own[pattern] for pattern in own if not is_of_team(pattern, routes)}
    own_routes = Routes.from_patterns(kept)

    def source(pattern: str) -> str:
        # The team's exceptions are from its own names only: they make none of the owner's public.
        if team[pattern] == TEAM or pattern == _ANY:
            return team[pattern]
        return source_of_pattern(own_routes, pattern)

    return {pattern: source(pattern) for pattern in team} | kept
