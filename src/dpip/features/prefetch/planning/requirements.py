"""The requirements that apply in one environment: those of a request, and of its pins. Pure.

A pin is a release that the resolver has chosen, and `pin.record` is its metadata.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.resolver.search.facts import Requirement
from dpip.simple.filenames import parse_version

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.resolver import Pin, ResolveRequest
    from dpip.resolver.markers.environment import Target


def applying(
    requirements: Iterable[Requirement], extras: Sequence[str], target: Target
) -> Iterator[Requirement]:
    """Yield the requirements whose marker holds on a target with `extras`, with it removed."""
    for requirement in requirements:
        if any(target.matches(requirement.marker, extra) for extra in ("", *extras)):
            yield replace(requirement, marker="")


def git_requirements(pins: Iterable[Pin], request: ResolveRequest) -> Iterator[Requirement]:
    """Yield what pins require from git repositories, unless an override replaces it."""
    overrides = applying((line.requirement for line in request.overrides), (), request.target)
    replaced = {override.name for override in overrides}
    for pin in pins:
        from_git = [
            requirement
            for requirement in pin.record.requires
            if requirement.url.startswith("git+") and requirement.name not in replaced
        ]
        yield from applying(from_git, pin.extras, request.target)


def all_requirements(request: ResolveRequest, pins: Sequence[Pin]) -> Iterator[Requirement]:
    """Yield what a request and its pins require on its target, with the constraints."""
    given = (line.requirement for line in (*request.requirements, *request.constraints))
    yield from applying(given, (), request.target)
    for pin in pins:
        yield from applying(pin.record.requires, pin.extras, request.target)


def pinned_hashes(request: ResolveRequest) -> dict[str, frozenset[str]]:
    """Return the SHA-256 hashes that the lines of a request allow, by project."""
    hashes: dict[str, frozenset[str]] = {}
    for line in (*request.requirements, *request.constraints):
        if line.hashes:
            name = line.requirement.name
            of_line = frozenset(digest.removeprefix("sha256:") for digest in line.hashes)
            hashes[name] = of_line.union(hashes.get(name, ()))
    return hashes


def combined(name: str, requirements: Iterable[Requirement]) -> Requirement:
    """Return one requirement with all that some requirements demand of a package's version."""
    specifiers = [
        requirement.specifier
        for requirement in requirements
        if requirement.name == name and requirement.specifier
    ]
    return Requirement(name, ",".join(specifiers))


def is_prerelease(version: str) -> bool:
    """Return whether a version is a pre-release, such as 2.0rc1 or 2.0.dev1."""
    parsed = parse_version(version)
    return parsed is not None and parsed.is_prerelease
