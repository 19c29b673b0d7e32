"""Requirement chains: the path from the user's requirements to a project that fails."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.base.errors import DpipError
    from dpip.resolver.search.facts import Dependencies
    from dpip.resolver.search.request import ResolveRequest

PROJECT_KEY = "project"
"""Key in `DpipError.context`: the project whose facts could not be fetched."""


def with_requirement_chain(
    error: DpipError, request: ResolveRequest, known: Iterable[Dependencies]
) -> DpipError:
    """Add the shortest chain of requirements that leads to the failed project to an error."""
    name = error.context.get(PROJECT_KEY)
    needed_by = chain(str(name), request, known) if name else []
    if needed_by:
        error.context["chain"] = " > ".join(needed_by)
        error.message = f"{error.message}\n  needed by {' > '.join(needed_by)}"
    return error


def chain(name: str, request: ResolveRequest, known: Iterable[Dependencies]) -> list[str]:
    """Return the chain of requirements that leads to a project, or [] if there is none.

    The user's requirement comes first. The search may have read several versions of the projects
    between; the newest version that leads on is named.
    """
    requires: dict[str, dict[str, str]] = {}
    for record in known:
        for requirement in record.requires:
            by = f"{record.name} {record.version}"
            requires.setdefault(record.name, {}).setdefault(requirement.name, by)
    roots = {given.requirement.name: given for given in reversed(request.requirements)}
    queue = deque(
        (root, [f"{given.requirement} ({given.origin})"]) for root, given in roots.items()
    )
    seen = set(roots)
    while queue:
        at, path = queue.popleft()
        if at == name:
            return path
        for needed, by in requires.get(at, {}).items():
            if needed not in seen:
                seen.add(needed)
                queue.append((needed, [*path, by]))
    return []
