"""Which private names a state has lost, by what others remember of a later one. Pure.

They are a team's members (`features/team/receipts.py`), and the bucket and the servers of a team
with several (`postgres/restore_detection.py`). The docstrings call what any of them returns a
receipt.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from dpip.simple.routing import (
    DEFAULT_SOURCE,
    PRIVATE,
    TEAM,
    Routes,
    project_of,
    source_of_pattern,
    uploads_of,
)

if TYPE_CHECKING:
    from collections.abc import Mapping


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


def lost_routes(returned: KnownNames, own: KnownNames) -> dict[str, str]:
    """Return the routes that a server needs so that the private names of a receipt stay private.

    Their source is PRIVATE, or DEFAULT_SOURCE for a pattern that both sides regard as public, such
    as the exception `acme-open` from a lost `acme-*`.
    """

    def was_made_public_since(pattern: str) -> bool:
        name = project_of(pattern)
        # A step that the receipt knows came before it, whatever the clock said at the time.
        known_until = max(returned.issued_at, returned.made_public.get(name, 0.0))
        return own.made_public.get(name, 0.0) > known_until

    theirs = {p: source for p, source in returned.routes.items() if not was_made_public_since(p)}
    their_routes = Routes.from_patterns(theirs)
    own_routes = Routes.from_patterns(own.routes)
    lost = {}
    # The server's patterns count too: one may be an exception that the owner removed later.
    for pattern in sorted({*theirs, *own.routes}):
        if own.routes.get(pattern) == TEAM or was_made_public_since(pattern):
            continue
        is_public_here = source_of_pattern(own_routes, project_of(pattern)) == DEFAULT_SOURCE
        if pattern != project_of(pattern):
            # This is the route of the uploads of an extended project. Only a public project can be
            # extended, so it is not needed if the name itself is private here.
            if is_public_here:
                lost[pattern] = PRIVATE
        elif source_of_pattern(their_routes, pattern) == TEAM:
            lost[pattern] = PRIVATE
        elif is_public_here and pattern not in own.routes:
            lost[pattern] = DEFAULT_SOURCE
    return lost


def is_more_private(pattern: str, own: KnownNames, returned: KnownNames) -> bool:
    """Return whether a pattern is private or extended on the server, but not in a receipt."""

    def privacy(routes: Mapping[str, str]) -> tuple[bool, bool]:
        is_private = source_of_pattern(Routes.from_patterns(routes), pattern) == TEAM
        return is_private, uploads_of(pattern) in routes

    # As tuples, private is greater than extended, and extended is greater than public.
    return privacy(own.routes) > privacy(returned.routes)
