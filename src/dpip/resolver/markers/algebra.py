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

A version variable has a branch for each range between "cuts" in the order of versions. A text
variable has one for each value, and one for all others. A condition with a text operator such as
`in` is treated as an independent Boolean variable.

The module has three parts: nodes and the operations on them, from text to a diagram (`from_text`),
and back to short text (`text`). A resolve for one environment needs none of it: `parser.py`
evaluates its markers directly.

These are Bryant's reduced ordered binary decision diagrams (ROBDD), with more than two branches.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from packaging.version import InvalidVersion, Version

from dpip.resolver.markers import parser
from dpip.resolver.markers.parser import And, Comparison, Or

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator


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


class Cut(NamedTuple):
    """A point in the order of versions: directly before or after a version.

    `>= 3.9` and `< 3.9` cut before 3.9, `> 3.9` and `<= 3.9` after it. No version lies on a cut,
    so ranges need no open and closed ends, and cuts sort as tuples.
    """

    version: Version
    after: bool


@dataclass(frozen=True, slots=True, eq=False)
class Constant:
    """Always true, or always false."""

    value: bool


@dataclass(frozen=True, slots=True, eq=False)
class VersionNode:
    """Tests a version variable: `branches[i]` applies below `cuts[i]`, the last above all."""

    variable: str
    cuts: tuple[Cut, ...]
    branches: tuple[Marker, ...]


@dataclass(frozen=True, slots=True, eq=False)
class TextNode:
    """Tests a text variable: a branch for each value, and one for all other values."""

    variable: str
    values: tuple[str, ...]
    branches: tuple[Marker, ...]
    otherwise: Marker


Marker = Constant | VersionNode | TextNode

TRUE = Constant(value=True)
FALSE = Constant(value=False)

_nodes: dict[tuple[object, ...], Marker] = {}
"""Every node, by its content. Only `_version_node` and `_text_node` make nodes, and look here
first. Nodes are never freed, so the `id` of one can stand for it in keys."""


def _version_node(variable: str, cuts: Iterable[Cut], branches: Iterable[Marker]) -> Marker:
    """Return the one node for these ranges. A cut between equal branches is dropped."""
    kept_cuts: list[Cut] = []
    branch_list = list(branches)
    kept = branch_list[:1]
    for cut, branch in zip(cuts, branch_list[1:], strict=True):
        if branch is not kept[-1]:
            kept_cuts.append(cut)
            kept.append(branch)
    if not kept_cuts:
        return kept[0]
    key = (variable, *kept_cuts, *map(id, kept))
    return _nodes.setdefault(key, VersionNode(variable, tuple(kept_cuts), tuple(kept)))


def _text_node(variable: str, branches: dict[str, Marker], otherwise: Marker) -> Marker:
    """Return the one node for these values. A value that is treated like all others is dropped."""
    branching = {
        value: branches[value] for value in sorted(branches) if branches[value] is not otherwise
    }
    if not branching:
        return otherwise
    key = (variable, id(otherwise), *branching, *map(id, branching.values()))
    node = TextNode(variable, tuple(branching), tuple(branching.values()), otherwise)
    return _nodes.setdefault(key, node)


def and_(left: Marker, right: Marker) -> Marker:
    """Return the conjunction of two markers."""
    return _combine(left, right, zero=FALSE, one=TRUE)


def or_(left: Marker, right: Marker) -> Marker:
    """Return the disjunction of two markers."""
    return _combine(left, right, zero=TRUE, one=FALSE)


def not_(marker: Marker) -> Marker:
    """Return the negation of a marker."""
    return _map(marker, lambda leaf: FALSE if leaf is TRUE else TRUE)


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


_combined: dict[tuple[int, int, int], Marker] = {}
"""Results of `_combine`. Diagrams share nodes, so the same pair is reached on many paths."""


def _combine(left: Marker, right: Marker, zero: Marker, one: Marker) -> Marker:
    """Combine two markers; `zero` is the absorbing element of the operation, `one` the neutral."""
    if left is zero or right is zero:
        return zero
    if left is one or left is right:
        return right
    if right is one:
        return left
    key = (id(left), id(right), id(zero))
    found = _combined.get(key)
    if found is None:
        found = _combined[key] = _combine_nodes(left, right, zero, one)
    return found


def _combine_nodes(left: Marker, right: Marker, zero: Marker, one: Marker) -> Marker:
    """Combine two nodes branch by branch, for the variable that comes first in the order.

    If only one of them tests that variable, the other is the same in each of its branches.
    """
    assert not isinstance(left, Constant)
    assert not isinstance(right, Constant)
    first = min(left, right, key=lambda node: _rank(node.variable))
    if isinstance(first, VersionNode):
        # With the cuts of both, each node has one branch for each range: `< 3.10` and `>= 3.8` give
        # three ranges.
        cuts = sorted(set(_cuts(left, first.variable)) | set(_cuts(right, first.variable)))
        lefts, rights = (_along(node, first.variable, cuts) for node in (left, right))
        pairs = zip(lefts, rights, strict=True)
        return _version_node(first.variable, cuts, [_combine(a, b, zero, one) for a, b in pairs])
    values = {*_values(left, first.variable), *_values(right, first.variable)}
    branches = {
        value: _combine(
            _under(left, first.variable, value), _under(right, first.variable, value), zero, one
        )
        for value in values
    }
    others = (_under(left, first.variable, None), _under(right, first.variable, None))
    return _text_node(first.variable, branches, _combine(*others, zero, one))


@lru_cache(maxsize=256)
def _rank(variable: str) -> tuple[int, str]:
    known = _ORDER.index(variable) if variable in _ORDER else len(_ORDER)
    return known, variable


def _cuts(node: Marker, variable: str) -> tuple[Cut, ...]:
    return node.cuts if isinstance(node, VersionNode) and node.variable == variable else ()


def _values(node: Marker, variable: str) -> tuple[str, ...]:
    return node.values if isinstance(node, TextNode) and node.variable == variable else ()


def _along(node: Marker, variable: str, cuts: list[Cut]) -> list[Marker]:
    """Return the branches of a node between finer cuts."""
    if not isinstance(node, VersionNode) or node.variable != variable:
        return [node] * (len(cuts) + 1)
    branches, place = [], 0
    for cut in cuts:
        branches.append(node.branches[place])
        # The node's branch changes only at its own cuts.
        if place < len(node.cuts) and node.cuts[place] == cut:
            place += 1
    return [*branches, node.branches[place]]


def _under(node: Marker, variable: str, value: str | None) -> Marker:
    """Return the branch of a node for a value of a text variable. None means any other value."""
    if not isinstance(node, TextNode) or node.variable != variable:
        return node
    if value in node.values:
        return node.branches[node.values.index(value)]
    return node.otherwise


def _map(marker: Marker, change: Callable[[Constant], Marker]) -> Marker:
    """Return a diagram with other leaves. A node that several paths share is visited once."""
    done: dict[int, Marker] = {}

    def walk(node: Marker) -> Marker:
        if isinstance(node, Constant):
            return change(node)
        found = done.get(id(node))
        if found is None:
            branches = [walk(branch) for branch in node.branches]
            if isinstance(node, VersionNode):
                found = _version_node(node.variable, node.cuts, branches)
            else:
                named = dict(zip(node.values, branches, strict=True))
                found = _text_node(node.variable, named, walk(node.otherwise))
            done[id(node)] = found
        return found

    return walk(marker)


def given_extra(marker: Marker, extra: str) -> Marker:
    """Return a marker with a fixed value of the variable `extra`; "" means no extra."""
    if isinstance(marker, Constant):
        return marker
    if isinstance(marker, TextNode) and marker.variable == "extra":
        return given_extra(_under(marker, "extra", extra), extra)
    branches = [given_extra(branch, extra) for branch in marker.branches]
    if isinstance(marker, VersionNode):
        return _version_node(marker.variable, marker.cuts, branches)
    named = dict(zip(marker.values, branches, strict=True))
    return _text_node(marker.variable, named, given_extra(marker.otherwise, extra))


@lru_cache(maxsize=8192)
def from_text(text: str) -> Marker:
    """Parse a marker. Raises InvalidMarker."""
    return _from_node(parser.parse(text)) if text else TRUE


def _from_node(node: parser.Node) -> Marker:
    found: Marker
    if isinstance(node, And):
        found = TRUE
        for part in node.parts:
            found = and_(found, _from_node(part))
        return found
    if isinstance(node, Or):
        found = FALSE
        for part in node.parts:
            found = or_(found, _from_node(part))
        return found
    return _comparison(node)


def _comparison(node: Comparison) -> Marker:
    """Return the diagram of a single comparison."""
    if node.variable in parser.VERSIONS:
        try:
            return _versions(node)
        except InvalidVersion:
            pass  # As in `python_version == "dev"`. It is compared as text then (PEP 508).
    if node.operator in {"==", "===", "!="}:
        variable, value = _SYNONYMS.get(
            (node.variable, node.literal), (node.variable, node.literal)
        )
        equal = _text_node(variable, {value: TRUE}, FALSE)
        return not_(equal) if node.operator == "!=" else equal
    # What `"arm" in platform_machine` is true for cannot be listed. So the whole condition becomes
    # the name of a variable, whose value "" means true. Nothing relates it to `platform_machine ==
    # "arm64"`: markers may seem to overlap that do not, but never the other way round.
    # `not in` shares the variable of `in`, so that at least these two exclude each other.
    negated = node.operator == "not in"
    operator = "in" if negated else node.operator
    if node.is_reversed:
        name = f"{node.literal!r} {operator} {node.variable}"
    else:
        name = f"{node.variable} {operator} {node.literal!r}"
    condition = _text_node(name, {"": TRUE}, FALSE)
    return not_(condition) if negated else condition


def _versions(node: Comparison) -> Marker:
    """Return the diagram of a comparison of versions. Raises InvalidVersion."""
    operator, literal = node.operator, node.literal
    if operator in {"in", "not in"}:
        # `python_version in "2.6 2.7"` is a test for a substring, but is meant as a list.
        found: Marker = FALSE
        for version in literal.replace(",", " ").split():
            found = or_(found, _versions(Comparison(node.variable, "==", version)))
        return found if operator == "in" else not_(found)
    if node.variable == "python_version":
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
    """Return the marker for versions between two cuts. None means no bound."""
    cuts = [cut for cut in (lower, upper) if cut is not None]
    branches: list[Marker] = [FALSE] if lower is not None else []
    branches.append(TRUE)
    if upper is not None:
        branches.append(FALSE)
    return _version_node(variable, cuts, branches)


@lru_cache(maxsize=1)
def _possible() -> Marker:
    """Return the marker of environments that can exist: sys_platform determines os_name.

    These are no synonyms, because several systems are "posix". Without this, a split could leave a
    part for Linux with `os_name == "nt"`, and fail to solve it.
    """
    found: Marker = TRUE
    for system, family in (("win32", "nt"), ("linux", "posix"), ("darwin", "posix")):
        implied = or_(from_text(f"sys_platform != {system!r}"), from_text(f"os_name == {family!r}"))
        found = and_(found, implied)
    return found


def python_bounds(marker: Marker) -> tuple[Cut | None, Cut | None]:
    """Return the lowest and the highest Python of a marker. None means no bound."""
    # Python is first in `_ORDER`: a diagram tests it at its root, or not at all.
    if not isinstance(marker, VersionNode) or marker.variable != PYTHON:
        return None, None
    open_below = marker.branches[0] is not FALSE
    open_above = marker.branches[-1] is not FALSE
    lower = None if open_below else marker.cuts[0]
    upper = None if open_above else marker.cuts[-1]
    return lower, upper


def pieces(node: VersionNode) -> list[tuple[Cut | None, Cut | None, Marker]]:
    """Return each branch of a node with the cuts below and above it."""
    ends = (None, *node.cuts, None)
    return [(*cuts, branch) for cuts, branch in zip(pairwise(ends), node.branches, strict=True)]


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
    elif isinstance(marker, VersionNode):
        for lower, upper, branch in pieces(marker):
            yield from _paths(branch, before + tuple(_bounds(marker.variable, lower, upper)))
    else:
        for condition, branch in _options(marker):
            yield from _paths(branch, before + condition)


def _options(node: TextNode) -> Iterator[tuple[Clause, Marker]]:
    """Yield each branch of a node with the conditions that lead to it."""
    if node.values == ("",):
        # The variable is a whole condition, see `_comparison`.
        yield (node.variable,), node.branches[0]
        yield (_negated(node.variable),), node.otherwise
        return
    for value, branch in zip(node.values, node.branches, strict=True):
        yield (f"{node.variable} == '{value}'",), branch
    yield tuple(f"{node.variable} != '{value}'" for value in node.values), node.otherwise


def _negated(condition: str) -> str:
    """Return the negation of a condition that is treated as a variable."""
    left, operator, right = _split(condition)
    opposite = {"in": "not in", "<": ">=", "<=": ">", ">": "<=", ">=": "<", "~=": "!="}
    return f"{left} {opposite[operator]} {right}"


def _split(condition: str) -> tuple[str, str, str]:
    for operator in ("in", "<=", ">=", "~=", "<", ">"):
        left, found, right = condition.partition(f" {operator} ")
        if found:
            return left, operator, right
    raise AssertionError(condition)


def _bounds(variable: str, lower: Cut | None, upper: Cut | None) -> Iterator[str]:
    if lower is not None:
        yield f"{variable} {'>' if lower.after else '>='} '{lower.version}'"
    if upper is not None:
        yield f"{variable} {'<=' if upper.after else '<'} '{upper.version}'"


@lru_cache(maxsize=4096)
def _meaning(clause: Clause) -> Marker:
    found: Marker = TRUE
    for condition in clause:
        found = and_(found, from_text(condition))
    return found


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
        if rest and implies(and_(marker, within), _any(rest)):
            kept = rest
    return kept


def _any(clauses: list[Clause]) -> Marker:
    found: Marker = FALSE
    for clause in clauses:
        found = or_(found, _meaning(clause))
    return found
