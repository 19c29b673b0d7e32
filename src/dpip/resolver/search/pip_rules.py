"""When pip takes a pre-release or a yanked release. Pure.

`dpip install` has to choose exactly as pip does (`pip_candidates.py`), and `dpip prefetch` has to
store what pip will choose. Both get pip's rules from here:

- pip takes a yanked release only if a requirement pins it (PEP 592).
- It takes pre-releases like any other release if a specifier names one, as in `>=2.0rc1`.
- Otherwise it may fall back on a pre-release, if no final release matches.

Its versions differ in the last two. What `OLDEST_PIP` allows, every tested version allows. What
`NEWEST_PIP` does not allow, none does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.resolver.solver.version_set import clauses, is_valid

if TYPE_CHECKING:
    from dpip.resolver.search.facts import Requirement


class PipRules(NamedTuple):
    """The rules of one version of pip."""

    prerelease_operators: frozenset[str]
    """The operators with which a specifier that names a pre-release allows all of them."""
    falls_back_with_specifier: bool
    """Whether `lamp>1` gets 2.0rc1 if there is no later final release. Plain `lamp` always does."""

    def allows_prereleases(self, requirement: Requirement) -> bool:
        """Return whether a requirement lets this pip take a pre-release before a final release.

        Only its version specifier counts. An invalid one allows nothing.
        """
        if not is_valid(requirement.specifier):
            return False
        for clause in clauses(requirement.specifier):
            if clause.prereleases and clause.operator in self.prerelease_operators:
                return True
        return False

    def falls_back_on_prerelease(self, requirement: Requirement) -> bool:
        """Return whether this pip takes a pre-release if no final release meets a requirement."""
        return self.falls_back_with_specifier or not requirement.specifier


_INCLUSIVE = frozenset({"==", "===", "~=", ">=", "<="})
OLDEST_PIP = PipRules(prerelease_operators=_INCLUSIVE, falls_back_with_specifier=False)
"""Such as the pip 23 that comes with Python 3.11. For `lamp<2.0rc1`, it takes 1.0 and not 1.5b1."""
NEWEST_PIP = PipRules(prerelease_operators=_INCLUSIVE | {"<", ">"}, falls_back_with_specifier=True)
