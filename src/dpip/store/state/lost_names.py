"""Which private names a state has lost, by what others remember of a later one. Pure.

They are a team's members (`features/team/receipts.py`), and the bucket and the servers of a team
with several (`features/servers/postgres/`). The docstrings call what any of them returns a
receipt.
"""

from __future__ import annotations

from enum import IntEnum, auto
from typing import TYPE_CHECKING, NamedTuple, Protocol

from dpip.simple.routing import (
    TEAM,
    Routes,
    project_of,
    source_of_pattern,
    uploads_of,
)

if TYPE_CHECKING:
    from collections.abc import Container, Mapping


class KnownNames(Protocol):
    """The names of a team at one time. Times are seconds since the epoch."""

    @property
    def issued_at(self) -> float:
        """That time."""

    @property
    def routes(self) -> Mapping[str, str]:
        """TEAM or DEFAULT_SOURCE for each name or `prefix*`."""

    @property
    def made_public(self) -> Mapping[str, float]:
        """When the owner last made each of them public."""


class LostNames(NamedTuple):
    """The routes that a server needs so that the private names of a receipt stay private."""

    private: list[str]
    """Names and prefixes that need a private route."""
    extended: list[str]
    """Public projects that need the route of their uploads."""
    exceptions: list[str]
    """What is public on both sides, and must stay so: as `acme-open` beside a lost `acme-*`."""

    @property
    def names(self) -> list[str]:
        """Those whose uploads the server would not serve."""
        return sorted([*self.private, *self.extended])


class _Privacy(IntEnum):
    PUBLIC = auto()
    EXTENDED = auto()
    PRIVATE = auto()


class _Table:
    """The routes of one side, without some patterns. Only this class knows the keys of uploads."""

    def __init__(self, routes: Mapping[str, str], without: Container[str] = ()) -> None:
        rows = {key: source for key, source in routes.items() if project_of(key) not in without}
        self._routes = Routes.from_patterns(rows)
        self.patterns = set(map(project_of, rows))
        self.private = {key for key, source in rows.items() if source == TEAM}
        self.public = rows.keys() - self.private

    def privacy(self, pattern: str) -> _Privacy:
        if source_of_pattern(self._routes, pattern) == TEAM:
            return _Privacy.PRIVATE
        return _Privacy.EXTENDED if uploads_of(pattern) in self.private else _Privacy.PUBLIC


def lost_names(returned: KnownNames, own: KnownNames) -> LostNames:
    """Return what a server with the names `own` has lost of a receipt. It makes nothing public."""
    # What the owner has made public after the receipt stays so. But a step that the receipt knows
    # came before it, whatever the clock said at the time.
    settled = {
        pattern
        for pattern, at in own.made_public.items()
        if at > max(returned.issued_at, returned.made_public.get(pattern, 0.0))
    }
    there, here = _Table(returned.routes, without=settled), _Table(own.routes)

    private, extended = [], []
    # The server's patterns count too: one may be an exception that the owner removed later.
    for pattern in sorted((there.patterns | here.patterns) - settled - here.private):
        privacy = there.privacy(pattern)
        if privacy is _Privacy.PRIVATE:
            private.append(pattern)
        elif privacy is _Privacy.EXTENDED and here.privacy(pattern) is _Privacy.PUBLIC:
            extended.append(pattern)

    # A receipt may be forged, and an exception would beat a prefix that the owner reserves later.
    # So one is taken only if the routes above would otherwise hide a public project.
    taken_back = _Table(dict.fromkeys(private, TEAM))
    exceptions = [
        pattern
        for pattern in sorted(there.public - here.public)
        if here.privacy(pattern) is not _Privacy.PRIVATE
        and (pattern in extended or taken_back.privacy(pattern) is _Privacy.PRIVATE)
    ]
    return LostNames(private, extended, exceptions)


def private_again(returned: KnownNames, own: KnownNames) -> set[str]:
    """Return what was made public before a receipt, but is private or extended on the server."""
    there, here = _Table(returned.routes), _Table(own.routes)
    return {each for each in returned.made_public if here.privacy(each) > there.privacy(each)}
