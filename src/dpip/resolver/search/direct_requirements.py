"""Packages that do not come from the default indexes: direct references, and those with a source.

A direct reference is a requirement with a URL, a path or a repository (PEP 508). It leaves only one
version of its project, so it is read before the search begins. Only the user, and the metadata of
the user's own direct references, may name a URL. A package from an index that requires a URL is
usable only if the user names the same URL.

A source (`PackageSource`) says where a package comes from *if* something requires it. It is read
only then: a workspace may have hundreds of members, and a repository that only the documentation
needs may be out of reach. If the search meets such a name in the metadata of a package from an
index, it starts again with that name in `wanted`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.resolver.errors import BadDirect, DirectNeedsBuild
from dpip.resolver.locations import same_place
from dpip.resolver.search.environment import Forked
from dpip.resolver.search.facts import (
    DirectReference,
    FactRequest,
    PackageSource,
    Requirement,
    UnavailableFact,
)
from dpip.resolver.search.sources import for_extras, sources_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from dpip.resolver.search.environment import Environment
    from dpip.resolver.search.facts import Facts
    from dpip.resolver.search.request import ResolveRequest, UserRequirement


class Gathered(NamedTuple):
    """Where packages come from in one environment, by name."""

    references: Mapping[str, DirectReference] = {}
    indexes: Mapping[str, PackageSource] = {}
    settled: Collection[str] = ()
    """Names whose sources were looked at. Those in neither table come from the default indexes."""


def gather(
    request: ResolveRequest, environment: Environment, facts: Facts, wanted: Iterable[str] = ()
) -> Gathered | FactRequest:
    """Return where packages come from, or the URLs to read next. Raises BadDirect and Forked."""
    walk = _Walk(request, environment, facts)
    for given in (*request.requirements, *request.constraints, *request.overrides):
        if given.requirement.url and environment.matches(given.requirement.marker):
            walk.waiting.append((_as_source(given), given.requirement.extras))
    for given in request.requirements:
        if environment.matches(given.requirement.marker):
            walk.require(replace(given.requirement, url=""), given.origin, None)
    walk.run()
    for name in wanted:
        # A package of an index may require an extra of a direct reference.
        owners = [each for each in walk.references.values() if sources_of(name, each.sources)]
        walk.require(Requirement(name), "", owners[0] if owners else None)
        walk.run()
    if walk.unread:
        return FactRequest(direct=tuple(walk.unread))
    return Gathered(walk.references, walk.indexes, walk.settled)


def _as_source(given: UserRequirement) -> PackageSource:
    wanted = given.requirement
    return PackageSource(
        wanted.name, given.origin, url=wanted.url, written=given.written, editable=given.editable
    )


class _Walk:
    """Follows the user's requirements, and those of the direct references that they lead to."""

    def __init__(self, request: ResolveRequest, environment: Environment, facts: Facts) -> None:
        self.request, self.environment, self.facts = request, environment, facts
        self.references: dict[str, DirectReference] = {}
        self.indexes: dict[str, PackageSource] = {}
        self.settled: set[str] = set()
        self.unread: dict[str, None] = {}
        self.waiting: list[tuple[PackageSource, tuple[str, ...]]] = []
        self.chosen: dict[str, PackageSource] = {}
        self.extras: dict[str, set[str]] = {}
        """The extras that are required of each package."""
        self.followed: dict[str, set[str]] = {}
        """The extras with which the requirements of each reference were followed."""
        active = [
            each for each in request.overrides if environment.matches(each.requirement.marker)
        ]
        self.overridden = {each.requirement.name for each in request.overrides} - {
            each.requirement.name for each in active if not each.requirement.url
        }
        """Names that an override removes, or gives a URL."""

    def require(self, wanted: Requirement, origin: str, by: DirectReference | None) -> None:
        """Note where a requirement of the user, or of a direct reference, comes from."""
        name = wanted.name
        if not name:
            return
        self.extras.setdefault(name, set()).update(wanted.extras)
        self.settled.add(name)
        if name in self.overridden:
            return
        own = for_extras(sources_of(name, by.sources), self.extras[by.name]) if by else ()
        sources = self._active(name, list(own))
        if not sources and wanted.url:
            sources = [PackageSource(name, origin, url=wanted.url)]
        for source in sources or self._active(name, sources_of(name, self.request.sources)):
            self.waiting.append((replace(source, name=name, written=_written(source, by)), ()))

    def _active(self, name: str, sources: list[PackageSource]) -> list[PackageSource]:
        """Return the sources that apply. Raises Forked if they do in some environments only."""
        active = [each for each in sources if self.environment.matches(each.marker)]
        cases = [Requirement(name, marker=each.marker, url=each.place) for each in active]
        if parts := self.environment.forks((each, "") for each in (Requirement(name), *cases)):
            raise Forked(parts)
        return active

    def run(self) -> None:
        """Read what is waiting, and follow its requirements, until nothing is new."""
        while self.waiting or self._outdated():
            while self.waiting:
                self._add(*self.waiting.pop(0))
            for direct in self._outdated():
                extras = self.followed[direct.name] = set(self.extras[direct.name])
                for each in () if self.request.no_dependencies else direct.dependencies.requires:
                    if any(self.environment.matches(each.marker, one) for one in ("", *extras)):
                        self.require(each, f"required by {direct.name}", direct)

    def _outdated(self) -> list[DirectReference]:
        references = self.references.items()
        return [each for name, each in references if self.followed.get(name) != self.extras[name]]

    def _add(self, source: PackageSource, extras: tuple[str, ...]) -> None:
        if source.problem:
            raise BadDirect(
                f"cannot use the source of {source.name} ({source.origin}): {source.problem}"
            )
        if source.index:
            self._choose(source)
            self.indexes[source.name] = source
            return
        direct = self.facts.direct(source.url)
        if direct is None:
            self.unread[source.url] = None
            return
        if isinstance(direct, UnavailableFact):
            reason = direct.detail or direct.cause
            message = f"cannot use {_shown(source)} ({source.origin}): {reason}"
            if direct.cause == "needs-build":
                raise DirectNeedsBuild(message)
            raise BadDirect(message)
        if source.name not in {"", direct.name}:
            raise BadDirect(
                f"{_shown(source)} contains {direct.name}, not {source.name} ({source.origin})"
            )
        first = self._choose(replace(source, name=direct.name))
        known = self.references.get(direct.name) or replace(
            direct, written=first.written, only_dependencies=first.only_dependencies
        )
        self.references[direct.name] = replace(known, editable=known.editable or source.editable)
        self.extras.setdefault(direct.name, set()).update(extras)

    def _choose(self, source: PackageSource) -> PackageSource:
        """Return the first source of a package. Raises BadDirect if this one is another place."""
        first = self.chosen.setdefault(source.name, source)
        if not same_place(first.place, source.place):
            both = " and ".join(f"{_shown(each)} ({each.origin})" for each in (first, source))
            raise BadDirect(f"{source.name} is required from two URLs: {both}")
        return first


def _written(source: PackageSource, by: DirectReference | None) -> str:
    """Return how to write a source. One in the repository of `by` gets the same variables."""
    repository, mark, fragment = source.url.partition("#")
    if by and by.written and repository.startswith("git+") and repository == by.url.split("#")[0]:
        return by.written.partition("#")[0] + mark + fragment
    return source.written


def _shown(source: PackageSource) -> str:
    return source.written or source.place


def with_project_extras(request: ResolveRequest, facts: Facts) -> ResolveRequest:
    """Return the request with the extras that the builds of the user's projects have shown.

    Raises UsageError if a project lacks one that was asked for, as for a project without a build.
    """

    def fill(given: UserRequirement) -> UserRequirement:
        if not given.only_dependencies:
            return given
        direct = facts.direct(given.requirement.url)
        if not isinstance(direct, DirectReference):
            return given
        known = tuple(sorted(filter(None, direct.dependencies.extras)))
        if given.all_extras:
            return replace(given, requirement=replace(given.requirement, extras=known))
        if unknown := set(given.requirement.extras).difference(known):
            hint = f"its extras: {', '.join(known) or 'none'}"
            raise UsageError(f"{direct.name} has no extra {min(unknown)!r}", hint=hint)
        return given

    return replace(request, requirements=tuple(map(fill, request.requirements)))


def with_names(request: ResolveRequest, facts: Facts) -> ResolveRequest:
    """Return the request with the project name of every direct reference that was read."""

    def fill(given: UserRequirement) -> UserRequirement:
        wanted = given.requirement
        direct = facts.direct(wanted.url) if wanted.url and not wanted.name else None
        if not isinstance(direct, DirectReference):
            return given
        return replace(given, requirement=replace(wanted, name=direct.name))

    return replace(
        request,
        requirements=tuple(map(fill, request.requirements)),
        constraints=tuple(map(fill, request.constraints)),
        overrides=tuple(map(fill, request.overrides)),
    )
