"""Incompatibilities: sets of terms that cannot all be true, with their causes.

An incompatibility has at most one term per package. "foo 1.0 requires bar ≥ 2" is stored as: "foo
in {1.0}" and "bar not in {≥ 2}" cannot both be true. A term is a set of versions, see
`version_set.py`.

Two incompatibilities with a common package p imply a third by resolution: if all their other terms
are true, p is in neither of its two sets, so the union of these sets is forbidden. For any other
package that both contain, the new term is the intersection. The solver learns only by this rule,
and each learned incompatibility stores its two parents. The tree of parents, down to the facts
from the index, *is* the proof that there is no solution.
"""

from __future__ import annotations

from typing import Any

Package = int
Versions = int


class Incompatibility:
    """Terms, by package, that cannot all be true.

    It is either given by the provider, and `fact` is the provider's reason, for explanations; or
    it is learned from two `parents`. Compared by identity. Only `widen` changes it.
    """

    __slots__ = ("fact", "parents", "steps", "terms")

    def __init__(
        self,
        terms: dict[Package, Versions],
        fact: Any = None,
        parents: tuple[Incompatibility, ...] = (),
    ) -> None:
        self.terms = terms
        self.fact = fact
        self.parents = parents
        self.steps: int = 1 + sum(parent.steps for parent in parents) if parents else 0
        """The length of its derivation."""

    def widen(self, package: Package, versions: Versions) -> None:
        """Extend the incompatibility to more versions of `package`.

        Adjacent versions usually have the same requirements, so one wide incompatibility replaces
        many. Earlier derivations stay valid: terms that satisfied the narrow incompatibility
        satisfy the wide one too.
        """
        self.terms[package] |= versions

    def __repr__(self) -> str:
        return " & ".join(f"{package}:{versions:b}" for package, versions in self.terms.items())


def resolve_on(
    package: Package, everything: Versions, left: Incompatibility, right: Incompatibility
) -> Incompatibility:
    """Return the incompatibility that follows from two others by resolution on `package`.

    `everything` is the set of all versions of the package. A term equal to it is always true, and
    is omitted.
    """
    terms = dict(left.terms)
    for other, versions in right.terms.items():
        if other != package:
            terms[other] = terms[other] & versions if other in terms else versions
    union = left.terms[package] | right.terms[package]
    if union == everything:
        del terms[package]
    else:
        terms[package] = union
    return Incompatibility(terms, parents=(left, right))
