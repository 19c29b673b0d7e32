"""Marker algebra: environment markers as Boolean functions, stored as decision diagrams.

A marker is a function from environments to true or false. Its decision diagram tests one variable
at each node and follows the branch for the variable's value. Variables have a fixed order, nodes
whose branches are all equal are omitted, and equal nodes are the same object. Equivalent markers
are therefore the *same object*, so "always true", "disjoint" and "implies" need one operation and
one comparison by identity.

For example, `python_version >= "3.12" and sys_platform != "win32"` is

    python_full_version ─┬─ below 3.12 ─ FALSE
                         └─ from 3.12 ── sys_platform ─┬─ "win32" ──── FALSE
                                                       └─ any other ── TRUE

A node has a branch for each range between "cuts" in the order of its variable's values. Strings are
only compared for equality, so each has a cut on both sides, and all ranges between strings lead to
the same node. Any other condition, such as one with `in`, is an independent Boolean variable.

The module has three parts: nodes and the operations on them, from text to a diagram (`from_text`),
and back to short text (`text`). A resolve for one environment needs none of it: `parser.py`
evaluates its markers directly.

These are Bryant's reduced ordered binary decision diagrams (ROBDD), with more than two branches.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, lru_cache, reduce
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from packaging.specifiers import InvalidSpecifier, Specifier
from packaging.version import InvalidVersion, Version

from dpip.resolver.markers import parser
from dpip.resolver.markers.parser import And, Comparison, Or

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence


_ORDER = (
    "python_full_version",
    "implementation_version",
    "sys_platform",
    "os_name",
    "platform_machine",
    "implementation_name",
)
"""Order of variables. All others follow by name. `python_bounds` needs Python to be the first."""

PYTHON = "python_full_version"
_SYNONYMS = {
    ("platform_system", "Windows"): ("sys_platform", "win32"),
    ("platform_system", "Linux"): ("sys_platform", "linux"),
    ("platform_system", "Darwin"): ("sys_platform", "darwin"),
    ("platform_python_implementation", "CPython"): ("implementation_name", "cpython"),
    ("platform_python_implementation", "PyPy"): ("implementation_name", "pypy"),
}
"""Two ways to say the same. Taken as independent, `platform_system == "Windows"` and
`sys_platform == "linux"` could both be true, and requirements under them would seem to conflict."""
_OPPOSITES = {"in": "not in", "==": "!=", "~=": "!=", "<": ">=", "<=": ">", ">": "<=", ">=": "<"}
_PYTHONS = re.compile(r"(?:(?:2\.\d|3\.[12]?\d)(?:[ ,]+|$))*")


class Cut(NamedTuple):
    """A point in the order of a variable's values: directly before or after one.

    `>= 3.9` and `< 3.9` cut before 3.9, `> 3.9` and `<= 3.9` after it. No version lies on a cut,
    so ranges need no open and closed ends, and cuts sort as tuples.
    """

    value: Version | str
    after: bool


@dataclass(frozen=True, slots=True, eq=False)
class Constant:
    """Always true, or always false."""

    value: bool


@dataclass(frozen=True, slots=True, eq=False)
class Diagram:
    """Tests a variable: `branches[i]` applies below `cuts[i]`, the last above all."""

    variable: str
    cuts: tuple[Cut, ...]
    branches: tuple[Marker, ...]


Marker = Constant | Diagram

TRUE = Constant(value=True)
FALSE = Constant(value=False)

_nodes: dict[tuple[object, ...], Diagram] = {}
"""Every node, by its content. Only `_node` makes nodes, and looks here first."""
_negations: dict[str, str] = {}
"""The conditions that are treated as variables, each with the text of its opposite."""


def _node(variable: str, cuts: Iterable[Cut], branches: Sequence[Marker]) -> Marker:
    """Return the one node for these ranges. A cut between equal branches is dropped."""
    kept_cuts, kept = [], [branches[0]]
    for cut, branch in zip(cuts, branches[1:], strict=True):
        if branch is not kept[-1]:
            kept_cuts.append(cut)
            kept.append(branch)
    if not kept_cuts:
        return kept[0]
    content = variable, tuple(kept_cuts), tuple(kept)
    return _nodes.setdefault(content, Diagram(*content))


def and_(left: Marker, right: Marker) -> Marker:
    """Return the conjunction of two markers."""
    return _combine(left, right, zero=FALSE, one=TRUE)


def or_(left: Marker, right: Marker) -> Marker:
    """Return the disjunction of two markers."""
    return _combine(left, right, zero=TRUE, one=FALSE)


def all_of(markers: Iterable[Marker]) -> Marker:
    """Return the conjunction of any number of markers."""
    return reduce(and_, [TRUE, *markers])


def any_of(markers: Iterable[Marker]) -> Marker:
    """Return the disjunction of any number of markers."""
    return reduce(or_, [FALSE, *markers])


@cache
def not_(marker: Marker) -> Marker:
    """Return the negation of a marker."""
    if isinstance(marker, Constant):
        return FALSE if marker is TRUE else TRUE
    return _node(marker.variable, marker.cuts, [not_(branch) for branch in marker.branches])


def and_not(left: Marker, right: Marker) -> Marker:
    """Return `left and not right`."""
    return and_(left, not_(right))


def is_possible(marker: Marker) -> bool:
    """Return whether a marker is true in any environment that can exist."""
    return and_(marker, _possible()) is not FALSE


def is_disjoint(left: Marker, right: Marker) -> bool:
    """Return whether no environment satisfies both markers."""
    return not is_possible(and_(left, right))


def implies(left: Marker, right: Marker) -> bool:
    """Return whether `right` is true wherever `left` is."""
    return not is_possible(and_not(left, right))


def _combine(left: Marker, right: Marker, zero: Marker, one: Marker) -> Marker:
    """Combine two markers; `zero` is the absorbing element of the operation, `one` the neutral."""
    if left is zero or right is zero:
        return zero
    if left is one or left is right:
        return right
    if right is one:
        return left
    return _combine_nodes(left, right, zero, one)


@cache  # Diagrams share nodes, so the same pair is reached on many paths.
def _combine_nodes(left: Diagram, right: Diagram, zero: Marker, one: Marker) -> Marker:
    """Combine two nodes branch by branch, for the variable that comes first in the order."""
    variable = min(left.variable, right.variable, key=_rank)
    # With the cuts of both, each node has one branch for each range: `< 3.10` and `>= 3.8` give
    # three ranges.
    cuts = sorted({cut for node in (left, right) if node.variable == variable for cut in node.cuts})
    pairs = zip(_along(left, variable, cuts), _along(right, variable, cuts), strict=True)
    return _node(variable, cuts, [_combine(a, b, zero, one) for a, b in pairs])


def _rank(variable: str) -> tuple[int, str]:
    known = _ORDER.index(variable) if variable in _ORDER else len(_ORDER)
    return known, variable


def _along(node: Diagram, variable: str, cuts: list[Cut]) -> list[Marker]:
    """Return the branches of a node between finer cuts. For another variable, each is the node."""
    if node.variable != variable:
        return [node] * (len(cuts) + 1)
    return [*(node.branches[bisect_left(node.cuts, cut)] for cut in cuts), node.branches[-1]]


def given_extra(marker: Marker, extra: str) -> Marker:
    """Return a marker with a fixed value of the variable `extra`; "" means no extra."""
    if isinstance(marker, Constant):
        return marker
    if marker.variable == "extra":
        return marker.branches[bisect_left(marker.cuts, Cut(extra, after=True))]
    branches = [given_extra(branch, extra) for branch in marker.branches]
    return _node(marker.variable, marker.cuts, branches)


@lru_cache(maxsize=8192)
def from_text(text: str) -> Marker:
    """Parse a marker. Raises InvalidMarker."""
    return _from_node(parser.parse(text)) if text else TRUE


def _from_node(node: parser.Node) -> Marker:
    if isinstance(node, And):
        return all_of(map(_from_node, node.parts))
    if isinstance(node, Or):
        return any_of(map(_from_node, node.parts))
    return _comparison(node)


def _comparison(node: Comparison) -> Marker:
    """Return the diagram of a single comparison."""
    variable, operator, literal = node.variable, node.operator, node.literal
    is_search = operator in {"in", "not in"}
    if is_search:
        # `python_version in "2.6 2.7"` is a test for a substring, but is meant as a list.
        if variable == "python_version" and not node.is_reversed and _PYTHONS.fullmatch(literal):
            listed = any_of(_python_version("==", x) for x in literal.replace(",", " ").split())
            return listed if operator == "in" else not_(listed)
    elif variable in parser.VERSIONS:
        # One such as `python_version == "dev"` is compared as text (PEP 508), see below.
        with suppress(InvalidSpecifier, InvalidVersion):
            return _versions(node)
    elif operator in {"==", "===", "!="}:
        equal = _equals(*_SYNONYMS.get((variable, literal), (variable, literal)))
        return not_(equal) if operator == "!=" else equal
    # What `"arm" in platform_machine` is true for cannot be listed. So the whole condition becomes
    # the name of a variable, whose value "" means true. Nothing relates it to `platform_machine ==
    # "arm64"`: markers may seem to overlap that do not, but never the other way round.
    # `not in` shares the variable of `in`, and `!=` that of `==`, so that these exclude each other.
    plain = {"not in": "in", "!=": "==", "===": "=="}.get(operator, operator)
    left, right = variable, f"'{literal}'"
    if is_search and node.is_reversed:
        left, right = right, left
    name = f"{left} {plain} {right}"
    _negations[name] = f"{left} {_OPPOSITES[plain]} {right}"
    return not_(_equals(name, "")) if operator in {"not in", "!="} else _equals(name, "")


def _equals(variable: str, value: str) -> Marker:
    return between(variable, Cut(value, after=False), Cut(value, after=True))


def _versions(node: Comparison) -> Marker:
    """Return the diagram of a comparison of versions. Raises InvalidSpecifier, InvalidVersion."""
    operator, literal = node.operator, node.literal
    is_prerelease = Specifier(operator + literal).prereleases
    if node.variable == "python_version":
        if is_prerelease:
            raise InvalidVersion(literal)  # It has no place among the versions with two parts.
        return _python_version(operator, literal)
    return _interval(node.variable, operator, literal)


def _python_version(operator: str, literal: str) -> Marker:
    """Express python_version by python_full_version: "3.10" is every 3.10.x.

    Only with one variable for both can `python_version < "3.10"` be seen to exclude
    `python_full_version >= "3.10.2"`.
    """
    if operator == "~=" or literal.endswith(".*"):
        return _interval(PYTHON, operator, literal)
    bound = Version(literal)
    minor = Version(f"{bound.major}.{bound.minor}")
    start = Cut(minor, after=False)
    end = Cut(Version(f"{bound.major}.{bound.minor + 1}"), after=False)
    # python_version has two parts, also on Python 3.10.4. So it never equals "3.10.2": it is lower
    # on every 3.10.x, and higher from 3.11 on.
    can_be_equal = bound == minor
    match operator:
        case "==" | "===" | "!=":
            same = between(PYTHON, start, end) if can_be_equal else FALSE
            return not_(same) if operator == "!=" else same
        case ">=" if can_be_equal:
            return between(PYTHON, start, None)
        case ">=" | ">":
            return between(PYTHON, end, None)
        case "<" if can_be_equal:
            return between(PYTHON, None, start)
        case _:
            return between(PYTHON, None, end)


def _interval(variable: str, operator: str, literal: str) -> Marker:
    if literal.endswith(".*") or operator == "~=":
        # Both keep a prefix fixed, and end where its last number is one higher: `== 3.9.*` and `~=
        # 3.9.2` end before 3.10, `~= 3.9` before 4.
        written = Version(literal.removesuffix(".*"))
        prefix = written.release if operator != "~=" else written.release[:-1]
        upper = Version(".".join(map(str, (*prefix[:-1], prefix[-1] + 1))))
        inside = between(variable, Cut(written, after=False), Cut(upper, after=False))
        return not_(inside) if operator == "!=" else inside
    before, after = Cut(Version(literal), after=False), Cut(Version(literal), after=True)
    match operator:
        case ">=":
            return between(variable, before, None)
        case ">":
            return between(variable, after, None)
        case "<":
            return between(variable, None, before)
        case "<=":
            return between(variable, None, after)
        case "!=":
            return not_(between(variable, before, after))
        case _:
            return between(variable, before, after)


def between(variable: str, lower: Cut | None, upper: Cut | None) -> Marker:
    """Return the marker for values between two cuts. None means no bound."""
    cuts = [cut for cut in (lower, upper) if cut is not None]
    branches: list[Marker] = [FALSE] if lower is not None else []
    branches.append(TRUE)
    if upper is not None:
        branches.append(FALSE)
    return _node(variable, cuts, branches)


@lru_cache(maxsize=1)
def _possible() -> Marker:
    """Return the marker of environments that can exist: sys_platform determines os_name.

    These are no synonyms, because several systems are "posix". Without this, a split could leave a
    part for Linux with `os_name == "nt"`, and fail to solve it.
    """
    possible: Marker = TRUE
    for system, family in (("win32", "nt"), ("linux", "posix"), ("darwin", "posix")):
        implied = or_(from_text(f"sys_platform != {system!r}"), from_text(f"os_name == {family!r}"))
        possible = and_(possible, implied)
    return possible


def python_bounds(marker: Marker) -> tuple[Cut | None, Cut | None]:
    """Return the lowest and the highest Python of a marker. None means no bound."""
    # Python is first in `_ORDER`: a diagram tests it at its root, or not at all.
    if isinstance(marker, Constant) or marker.variable != PYTHON:
        return None, None
    open_below = marker.branches[0] is not FALSE
    open_above = marker.branches[-1] is not FALSE
    lower = None if open_below else marker.cuts[0]
    upper = None if open_above else marker.cuts[-1]
    return lower, upper


# Markers as text. Every path of the diagram that ends in TRUE is a clause. Conditions and clauses
# are removed as long as the marker stays equivalent.

Clause = tuple[str, ...]
"""Conditions joined by `and`."""

NEVER = "python_version < '0'"
"""Markers have no word for false."""


def text(marker: Marker, within: Marker = TRUE) -> str:
    """Return short marker text that is equivalent in all environments of `within`.

    Returns "" if the marker is always true there. In a lock file for Python 3.12 and later, no pin
    needs to repeat that bound.
    """
    if implies(within, marker):
        return ""
    if is_disjoint(within, marker):
        return NEVER
    # A path also has the conditions of the branches that it did not take. The second path of `A or
    # B` is `not A and B`, of which `B` is enough.
    clauses = [_shorten(clause, marker, within) for clause in _paths(marker)]
    kept = _remove_redundant(
        sorted(set(clauses), key=lambda clause: (len(clause), clause)), marker, within
    )
    if len(kept) == 1:
        return " and ".join(kept[0])
    return " or ".join(
        f"({' and '.join(clause)})" if len(clause) > 1 else clause[0] for clause in sorted(kept)
    )


def _paths(marker: Marker, before: Clause = ()) -> Iterator[Clause]:
    if isinstance(marker, Constant):
        if marker.value:
            yield before
    else:
        for conditions, branch in _options(marker):
            yield from _paths(branch, before + conditions)


def _options(node: Diagram) -> Iterator[tuple[Clause, Marker]]:
    """Yield each branch of a node with the conditions that lead to it."""
    variable, branches = node.variable, node.branches
    if variable in parser.VERSIONS:
        ranges = pairwise((None, *node.cuts, None))
        for (lower, upper), branch in zip(ranges, branches, strict=True):
            yield tuple(_bounds(variable, lower, upper)), branch
    elif variable in _negations:
        yield (variable,), branches[1]
        yield (_negations[variable],), branches[0]
    else:
        # Cuts come in pairs around a string. The branches outside of these are all the same.
        values = [cut.value for cut in node.cuts[::2]]
        for value, branch in zip(values, branches[1::2], strict=True):
            yield (f"{variable} == '{value}'",), branch
        yield tuple(f"{variable} != '{value}'" for value in values), branches[0]


def _bounds(variable: str, lower: Cut | None, upper: Cut | None) -> Iterator[str]:
    if lower is not None:
        yield f"{variable} {'>' if lower.after else '>='} '{lower.value}'"
    if upper is not None:
        yield f"{variable} {'<=' if upper.after else '<'} '{upper.value}'"


@lru_cache(maxsize=4096)
def _meaning(clause: Clause) -> Marker:
    return all_of(map(from_text, clause))


def _shorten(clause: Clause, marker: Marker, within: Marker) -> Clause:
    """Remove conditions from a clause as long as it still implies the marker."""
    for condition in clause:
        less = tuple(each for each in clause if each != condition)
        if implies(and_(_meaning(less), within), marker):
            clause = less
    return clause


def _remove_redundant(clauses: list[Clause], marker: Marker, within: Marker) -> list[Clause]:
    """Remove clauses, longest first, that the others already cover."""
    kept = list(clauses)
    for clause in reversed(clauses):
        rest = [each for each in kept if each != clause]
        if rest and implies(and_(marker, within), any_of(map(_meaning, rest))):
            kept = rest
    return kept
