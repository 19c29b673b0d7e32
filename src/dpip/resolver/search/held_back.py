"""Says why a pin is below the newest release, from the facts that its search has read."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.search.provider import PackageKey
from dpip.resolver.search.reasons import Unusable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.resolver.search.candidates import Candidates
    from dpip.resolver.search.provider import IndexProvider
    from dpip.resolver.solver.incompatibility import Package, Versions

_OBSTACLES = {
    "python": "it requires Python {}",
    "platform": "it has no file for this platform and Python",
    "date": "it is newer than the limit on upload times",
    "hash": "it has none of the required hashes",
}


def why_held_back(provider: IndexProvider, decided: Mapping[Package, Versions], name: str) -> str:
    """Return the newest release of a pinned project, and the reasons against it; may be empty."""
    candidates, package = provider.finder.candidates(name), provider.number(PackageKey(name))
    assert candidates is not None
    assert package is not None
    universe, chosen = candidates.universe, decided[package].bit_length() - 1
    releases = universe.released
    if not candidates.request.releases.allows_prereleases(name):
        releases &= ~universe.prereleases
    newest = next((x for x in universe.members(releases) if not candidates.is_yanked(x)), 0)
    if newest <= chosen or universe.text(newest).startswith(f"{universe.text(chosen)}+"):
        return ""
    reasons = [
        *_bounds_against(provider, decided, candidates, newest),
        *_own_obstacles(provider, decided, candidates, newest),
    ]
    if candidates.request.resolution == "lowest":
        reasons.append("the lowest versions are preferred")
    elif not reasons and universe.text(chosen) in candidates.request.preferences.get(name, ()):
        reasons.append("its earlier pin is kept")
    listed = "; ".join(dict.fromkeys(reasons)) or "its dependencies may conflict with other pins"
    return f"{universe.text(newest)} is not taken: {listed}"


def _bounds_against(
    provider: IndexProvider, decided: Mapping[Package, Versions], of: Candidates, number: int
) -> Iterator[str]:
    """Yield the requirements and constraints that exclude a version."""
    for package, version in decided.items():
        for each in provider.requirements(package, version):
            if each.requirement.name == of.name and not of.matching(each.requirement) >> number & 1:
                who = f"{each.parent} requires" if each.parent else "you require"
                yield f"{who} {each.requirement}" + (f" ({each.origin})" if each.origin else "")
    for given in provider.finder.constraints.get(of.name, ()):
        applies = of.environment.matches(given.requirement.marker)
        if applies and not of.matching(given.requirement) >> number & 1:
            yield f"it is limited to {given.requirement} ({given.origin})"


def _own_obstacles(
    provider: IndexProvider, decided: Mapping[Package, Versions], of: Candidates, number: int
) -> Iterator[str]:
    """Yield why a version has no usable file, or which of its requirements the pins do not meet."""
    finder, files = provider.finder, of.files(number)
    if isinstance(files, Unusable):
        yield _OBSTACLES.get(files.obstacle, "{}").format(files.detail or files.obstacle)
        return
    # The cache may know versions that the search has not tried, and must not change the answer.
    if not of.read >> number & 1:
        return
    record, _ = of.chosen(1 << number)
    extras = [provider.keys[x].extra for x in decided if provider.keys[x].name == of.name]
    for extra in extras:
        for each in finder.active_requirements(record.requires, extra):
            other, package = finder.candidates(each.name), provider.number(PackageKey(each.name))
            if other is None:
                continue
            pinned = None if package is None else decided.get(package)
            if not finder.allowed(other, each) & (pinned or other.universe.released):
                yield f"it requires {each}"
