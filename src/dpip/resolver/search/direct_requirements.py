"""Packages that do not come from the default indexes: direct references, and those with a source.

A direct reference is a requirement with a URL, a path or a repository (PEP 508). It leaves only one
version of its project, so it is read before the search begins. Only the user, and the metadata of
the user's own direct references, may name a URL. A package from an index that requires a URL is
usable only if the user names the same URL.

A source (`PackageSource`) says where a package comes from *if* something requires it. It is read
only then: a workspace may have hundreds of members, and a repository that only the documentation
needs may be out of reach. The same goes for the URL in a constraint or an override. If a package
from an index requires such a name, or a further extra of a direct reference, the search starts
again with that in `wanted`.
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
from dpip.resolver.search.request import UserRequirement
from dpip.resolver.search.sources import for_extras, sources_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from dpip.resolver.search.environment import Environment
    from dpip.resolver.search.facts import Facts
    from dpip.resolver.search.request import ResolveRequest


class Gathered(NamedTuple):
    """Where packages come from in one environment, by name."""

    references: Mapping[str, DirectReference] = {}
    indexes: Mapping[str, PackageSource] = {}
    settled: Collection[str] = ()
    """Names whose sources were looked at. Those in neither table come from the default indexes."""
    sources: Sequence[PackageSource] = ()
    """All that are known, whether or not they were looked at."""
    extras: Mapping[str, Collection[str]] = {}
    """The extras with which the requirements of each reference were followed."""
    of_local_projects: Sequence[UserRequirement] = ()
    """What the folders among the references require. As for uv, that counts as the user's own."""


def gather(
    request: ResolveRequest,
    environment: Environment,
    facts: Facts,
    wanted: Iterable[Requirement] = (),
) -> Gathered | FactRequest:
    """Return where packages come from, or the URLs to read next. Raises BadDirect and Forked."""
    requirements = _applying(request.requirements, environment)
    limits = _applying((*request.constraints, *request.overrides), environment)
    for given in (*requirements, *limits):
        if given.requirement.url:
            _fork_unless_everywhere(environment, given.requirement)
    walk = _Walk(request, environment, facts)
    # A URL without a name has to be read to learn what it is for.
    for given in (*requirements, *(each for each in limits if not each.requirement.name)):
        if given.requirement.url and given.requirement.name not in walk.overridden:
            walk.add(_as_source(given), given.requirement.extras)
    for given in requirements:
        if given.requirement.name:
            walk.require(replace(given.requirement, url=""), str(given.origin), None)
    walk.run()
    for each in wanted:
        if each.extras:
            walk.note(each.name, each.extras)
        else:
            # A reference's source for a name holds even if only a package of an index requires it.
            owners = (one for one in walk.references.values() if sources_of(each.name, one.sources))
            walk.require(each, "", next(owners, None))
        walk.run()
    if walk.unread:
        return FactRequest(direct=tuple(walk.unread))
    named = (source for each in walk.references.values() for source in each.sources)
    sources = (*request.sources, *walk.prescribed, *named)
    local = tuple(walk.of_local_projects)
    return Gathered(walk.references, walk.indexes, walk.needed, sources, walk.followed, local)


def _applying(givens: Iterable[UserRequirement], environment: Environment) -> list[UserRequirement]:
    return [each for each in givens if environment.matches(each.requirement.marker)]


def _fork_unless_everywhere(environment: Environment, wanted: Requirement, extra: str = "") -> None:
    """Raise Forked if a URL is for some environments only: the others need an index."""
    if parts := environment.forks([(Requirement(wanted.name), ""), (wanted, extra)]):
        raise Forked(parts)


def _as_source(given: UserRequirement) -> PackageSource:
    wanted = given.requirement
    return PackageSource(
        wanted.name,
        str(given.origin),
        url=wanted.url,
        written=given.written,
        editable=given.editable,
    )


class _Walk:
    """Follows the user's requirements, and those of the direct references that they lead to.

    `require` queues the source of a package, `add` reads it, and `_follow` requires what it needs.
    """

    def __init__(self, request: ResolveRequest, environment: Environment, facts: Facts) -> None:
        self.request, self.environment, self.facts = request, environment, facts
        self.needed: dict[str, set[str]] = {}
        """The packages that something requires, each with its extras."""
        self.waiting: list[PackageSource] = []
        self.chosen: dict[str, PackageSource] = {}
        self.references: dict[str, DirectReference] = {}
        self.indexes: dict[str, PackageSource] = {}
        self.unread: dict[Requirement, None] = {}
        self.followed: dict[str, set[str]] = {}
        """The extras with which the requirements of each reference were followed."""
        self.of_local_projects: dict[UserRequirement, None] = {}
        overrides = _applying(request.overrides, environment)
        self.overridden = {each.requirement.name for each in request.overrides} - {
            "",
            *(each.requirement.name for each in overrides if not each.requirement.url),
        }
        """Names that an override removes, or gives a URL."""
        constraints = _applying(request.constraints, environment)
        kept = (each for each in constraints if each.requirement.name not in self.overridden)
        self.prescribed = [_as_source(each) for each in (*kept, *overrides) if each.requirement.url]
        """The URLs in constraints and overrides."""

    def note(self, name: str, extras: Iterable[str]) -> None:
        """Note that a package is needed, and so is a URL that is prescribed for it."""
        if name not in self.needed:
            self.waiting += (each for each in self.prescribed if each.name == name)
        self.needed.setdefault(name, set()).update(extras)

    def require(self, wanted: Requirement, origin: str, by: DirectReference | None) -> None:
        """Queue where a requirement of the user, or of a direct reference, comes from."""
        self.note(wanted.name, wanted.extras)
        for source in self._sources_for(wanted, origin, by):
            self.waiting.append(replace(source, name=wanted.name, written=_written(source, by)))

    def _sources_for(
        self, wanted: Requirement, origin: str, by: DirectReference | None
    ) -> list[PackageSource]:
        """Return the first that there is: the sources of `by`, the URL, the user's sources."""
        name = wanted.name
        if name in self.overridden:
            return []
        own = for_extras(sources_of(name, by.sources), self.needed[by.name]) if by else ()
        if active := self._active(name, own):
            return active
        if wanted.url:
            return [PackageSource(name, origin, url=wanted.url)]
        return self._active(name, sources_of(name, self.request.sources))

    def _active(self, name: str, sources: Iterable[PackageSource]) -> list[PackageSource]:
        """Return the sources that apply. Raises Forked if they do in some environments only."""
        active = [each for each in sources if self.environment.matches(each.marker)]
        for each in active:
            wanted = Requirement(name, marker=each.marker, url=each.place)
            _fork_unless_everywhere(self.environment, wanted)
        return active

    def run(self) -> None:
        """Read what is waiting, and follow its requirements, until nothing is new."""
        while True:
            while self.waiting:
                self.add(self.waiting.pop(0))
            # A further extra may also change the sources of the requirements that were followed.
            outdated = [x for x in self.references if self.followed.get(x) != self.needed[x]]
            if not outdated:
                return
            for name in outdated:
                self.followed[name] = set(self.needed[name])
                for extra in ("", *sorted(self.followed[name])):
                    self._follow(self.references[name], extra)

    def _follow(self, direct: DirectReference, extra: str) -> None:
        if not self.request.follows(direct.url):
            return
        origin = f"required by {direct.name}"
        for each in direct.dependencies.requires:
            if not self.environment.matches(each.marker, extra):
                continue
            if each.url:
                _fork_unless_everywhere(self.environment, each, extra)
            if direct.url.startswith("file:") and direct.file.sha256 is None:
                self.of_local_projects[UserRequirement(replace(each, marker=""), origin)] = None
            self.require(each, origin, direct)

    def add(self, source: PackageSource, extras: Iterable[str] = ()) -> None:
        """Let a package come from a source, or note that its URL is unread. Raises BadDirect."""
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
            self.unread[Requirement(source.name, url=source.url)] = None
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
        self.note(direct.name, extras)
        if not source.name and direct.name in self.overridden:
            return
        first = self._choose(replace(source, name=direct.name))
        known = self.references.get(direct.name) or replace(
            direct, written=first.written, only_dependencies=first.only_dependencies
        )
        self.references[direct.name] = replace(known, editable=known.editable or source.editable)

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
