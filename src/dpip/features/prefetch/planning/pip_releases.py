"""Takes yanked releases and pre-releases where pip would, and nowhere else.

pip's rules are stated in `resolver/search/pip_rules.py`. The resolver differs from them in three
ways: it takes a yanked release only for a pin of the user, no specifier makes it prefer a
pre-release, and it falls back on one even if a final release matches but is yanked or conflicts.

What pip allows depends on the requirements in the solution. So the resolver is allowed too much at
first. If pip would have refused one of its choices, the release that is to blame is excluded, and
the search is repeated.

A `Pin` is a release that the resolver has chosen. A `Concern` says why it has found no solution.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.features.prefetch.concerns import Concern
from dpip.features.prefetch.planning.requirements import all_requirements, combined, is_prerelease
from dpip.resolver import Solution, UserRequirement
from dpip.resolver.search.facts import Requirement, is_pin

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.resolver import Pin, ResolveRequest
    from dpip.resolver.stored import PipRules

MAX_SEARCHES = 50
"""Number of searches in which releases are excluded one by one."""


@dataclass(frozen=True, slots=True)
class SearchAsPip:
    """Solves one request by pip's rules. `search` runs the resolver once."""

    request: ResolveRequest
    search: Callable[[ResolveRequest], Solution | Concern]
    pip: PipRules

    def solve(self) -> Solution | Concern:
        """Return a solution that pip would accept, or why there is none."""
        lenient = replace(self.request, tries_yanked=True)
        # The fallback if `lenient` fails. It allows only final releases of the refused packages.
        strict = self.request
        for _ in range(MAX_SEARCHES):
            solution = self.search(lenient)
            if isinstance(solution, Concern):
                break
            with_named = _with_named_prereleases(lenient, solution.pins, self.pip)
            if with_named != lenient:
                lenient = with_named
                continue
            refused = next(
                (pin for pin in solution.pins if self._is_refused(pin, solution.pins)), None
            )
            if refused is None:
                return solution
            if self._takes_only_final(self._requirement_on(refused.name, solution.pins)):
                strict = _only_final(strict, refused.name)
            blamed = self._pin_to_exclude(refused, solution.pins)
            exclusion = UserRequirement(Requirement(blamed.name, f"!={blamed.version}"))
            lenient = replace(lenient, constraints=(*lenient.constraints, exclusion))
        if strict != self.request:
            # Start over. This also helps if there are too many nightly builds to exclude singly.
            return SearchAsPip(strict, self.search, self.pip).solve()
        # Search once more without the added exclusions, so that a failure names the real cause,
        # such as a yanked release.
        return self.search(replace(strict, releases=lenient.releases))

    def _is_refused(self, pin: Pin, pins: Sequence[Pin]) -> bool:
        """Return whether pip would refuse a pin of a solution, as yanked or as a pre-release."""
        is_yanked = pin.file.yanked is not None
        if pin.url or not (is_yanked or is_prerelease(pin.version)):
            return False
        wanted = self._requirement_on(pin.name, pins)
        if is_yanked and not is_pin(wanted):  # pip takes a yanked release only for an exact version
            return True
        return is_prerelease(pin.version) and self._takes_only_final(wanted)

    def _pin_to_exclude(self, refused: Pin, pins: Sequence[Pin]) -> Pin:
        """Return the pin to exclude: one whose requirement pip cannot meet, or else `refused`.

        `refused` stays allowed if possible, because an older release of its dependent may pin it.
        """
        for pin in pins:
            if refused.name in pin.requires and not self._has_candidate(
                self._requirement_on(refused.name, [pin])
            ):
                return pin
        return refused

    def _requirement_on(self, name: str, pins: Sequence[Pin]) -> Requirement:
        """Return all that the request and some pins demand of a package, as one requirement."""
        return combined(name, all_requirements(self.request, pins))

    def _has_candidate(self, wanted: Requirement) -> bool:
        """Return whether pip has any release to try for a requirement."""
        if self._takes_only_final(wanted):
            return self._has_match(wanted, _only_final(self.request, wanted.name))
        return self._has_match(wanted, self.request)

    def _takes_only_final(self, wanted: Requirement) -> bool:
        """Return whether pip considers no pre-release for a requirement."""
        if self.request.releases.allows_prereleases(wanted.name):
            return False
        if self.pip.allows_prereleases(wanted):
            return False
        if not self.pip.falls_back_on_prerelease(wanted):
            return True
        # pip falls back on a pre-release only if no final release matches, not even a yanked one.
        with_yanked = replace(self.request, tries_yanked=True)
        return self._has_match(wanted, _only_final(with_yanked, wanted.name))

    def _has_match(self, wanted: Requirement, options: ResolveRequest) -> bool:
        """Return whether any release meets a requirement, under the options of a request."""
        # This takes a search: only the resolver knows which index may be asked for this name.
        given = (UserRequirement(wanted),)
        alone = replace(options, requirements=given, no_dependencies=True, require_hashes=False)
        return isinstance(self.search(alone), Solution)


def _with_named_prereleases(
    request: ResolveRequest, pins: Sequence[Pin], pip: PipRules
) -> ResolveRequest:
    """Allow pre-releases of the packages whose requirements make pip consider them."""
    releases = request.releases
    names = set()
    for requirement in all_requirements(request, pins):
        is_undecided = releases.allows_prereleases(requirement.name) is None
        if is_undecided and pip.allows_prereleases(requirement):
            names.add(requirement.name)
    return replace(request, releases=replace(releases, every=releases.every | names))


def _only_final(request: ResolveRequest, name: str) -> ResolveRequest:
    """Return a request that allows only final releases of a package."""
    releases = request.releases
    return replace(request, releases=replace(releases, final=releases.final | {name}))
