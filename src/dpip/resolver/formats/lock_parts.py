"""The extras and groups of a locked project, and the markers of lock files that name them."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from itertools import chain, combinations, islice
from typing import TYPE_CHECKING

import msgspec

from dpip.resolver.markers import parser
from dpip.resolver.markers.parser import InvalidMarker, check_strings
from dpip.resolver.names import normalize

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence, Set

    from dpip.resolver.markers.environment import Target

MAX_ALTERNATIVES = 32
"""Limit of the extras and groups that exclude others, and for which a lock is read once more."""
MAX_CHOICES = 256
"""Limit of the combinations of extras with which one marker is tried, the smallest first."""


class Parts(msgspec.Struct, frozen=True):
    """What is installed of a project besides its plain dependencies. All names are normalized."""

    members: tuple[str, ...] = ()
    """The members of a uv workspace. The default is its root, or all if the root is no project."""
    extras: frozenset[str] = frozenset()
    groups: frozenset[str] = frozenset()


def marker_applies(
    marker: str,
    target: Target | None,
    omitted: Collection[str] | None = None,
    conflicts: Sequence[Set[str]] = (),
) -> bool:
    """Return whether a marker is true if all extras and groups are installed but the `omitted`.

    If `omitted` is None, it is enough that the marker is true for some choice of extras and groups.
    That choice may have at most one name from each set in `conflicts`.

    Without a `target`, every marker is true. So is one that dpip cannot parse, unless it has an
    invalid quoted string: the lock's own tool may take that for false, so it raises InvalidMarker.
    """
    if target is None or not marker:
        return True
    try:
        tree = parser.parse(marker)
    except InvalidMarker:
        check_strings(marker)
        return True
    named = parts_in(marker)
    if omitted is not None:
        return _is_true(tree, target, set(named).difference(omitted))
    choices = chain.from_iterable(combinations(named, size) for size in range(len(named) + 1))
    for chosen in map(set, islice(choices, MAX_CHOICES)):
        is_allowed = all(len(chosen & conflict) < 2 for conflict in conflicts)
        if is_allowed and _is_true(tree, target, chosen):
            return True
    return False


@lru_cache(maxsize=1024)
def parts_in(marker: str) -> tuple[str, ...]:
    """Return the extras that a marker names, and its groups as `group_part` spells them, sorted."""
    parts, waiting = set(), []
    with suppress(InvalidMarker):
        waiting.append(parser.parse(marker))
    while waiting:
        node = waiting.pop()
        if not isinstance(node, parser.Comparison):
            waiting += node.parts
        elif part := _part_of(node):
            parts.add(part)
    return tuple(sorted(parts))


def group_part(name: str) -> str:
    """Return the key for a dependency group, which differs from that for an extra of its name."""
    return f"group {normalize(name)}"


def _is_true(node: parser.Node, target: Target, chosen: Set[str]) -> bool:
    """Return whether a parsed marker is true for a target with the `chosen` extras and groups."""
    if not isinstance(node, parser.Comparison):
        results = (_is_true(operand, target, chosen) for operand in node.parts)
        return all(results) if isinstance(node, parser.And) else any(results)
    if part := _part_of(node):
        is_required = node.operator in {"==", "in"}
        return (part in chosen) == is_required
    return parser.evaluate(node, target.variables)


def _part_of(comparison: parser.Comparison) -> str | None:
    """Return the normalized extra, or the `group_part`, that a comparison is about, if any."""
    match comparison.variable, comparison.operator:
        case "extra", "==" | "!=":
            return comparison.literal
        case "extras", "in" | "not in":
            return normalize(comparison.literal)
        case "dependency_groups", "in" | "not in":
            return group_part(comparison.literal)
    return None
