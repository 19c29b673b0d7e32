"""Changes of a request that may remove a conflict, the most useful first.

`diagnosis.py` tries them, because only a change that works is worth a hint.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.packages.popular_names import similar
from dpip.resolver.markers import environment
from dpip.resolver.search.facts import ProjectPage, Requirement
from dpip.resolver.search.request import NEVER, FormatControl, ReleaseControl, UserRequirement
from dpip.resolver.solver.version_set import Universe

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import CandidateFile, Facts
    from dpip.resolver.search.report import Bound
    from dpip.resolver.search.request import ResolveRequest

MAX_VERSIONS = 10
"""Limit of versions of a project whose files are looked at."""


class Change(NamedTuple):
    """A changed request."""

    request: ResolveRequest
    name: str
    """The project that the change is about."""
    text: str
    is_useful: bool = False
    """Whether index pages alone speak for the change."""
    is_question: bool = False
    """Whether `text` is a whole question, to which nothing can be added."""


def changes(request: ResolveRequest, bounds: tuple[Bound, ...], facts: Facts) -> Iterator[Change]:
    """Yield the possible changes for a conflict with these facts."""
    for bound in bounds:
        if bound.kind == "missing":
            yield from _with_similar_name(request, bound)
    yield from _with_other_python(request, bounds, facts)
    for bound in bounds:
        if bound.kind == "constraint":
            yield from _without_bound(request, bound)
    for bound in bounds:
        if bound.kind == "requirement":
            yield from _without_bound(request, bound)
        elif bound.kind == "override":
            yield from _without_overrides(request, bound)
        elif bound.kind in {"format", "early", "date", "yanked", "hash"}:
            yield _without_obstacle(request, bound)


def without_requirements(request: ResolveRequest, bounds: tuple[Bound, ...]) -> list[Change]:
    """Return the request without the user's requirements among these facts; [] if none is left."""
    removed = {(bound.origin, bound.requirement) for bound in bounds}
    kept = tuple(
        given
        for given in request.requirements
        if (str(given.origin), str(given.requirement)) not in removed
    )
    is_smaller = 0 < len(kept) < len(request.requirements)
    return (
        [Change(request=replace(request, requirements=kept), name="", text="")]
        if is_smaller
        else []
    )


def _with_similar_name(request: ResolveRequest, bound: Bound) -> Iterator[Change]:
    name = similar(bound.name)
    for place, given in enumerate(request.requirements):
        if name and given.requirement.name == bound.name:
            meant = replace(given, requirement=replace(given.requirement, name=name))
            changed = (*request.requirements[:place], meant, *request.requirements[place + 1 :])
            text = f"did you mean {name} ({given.origin})?"
            other = replace(request, requirements=changed)
            yield Change(other, name, text, is_useful=True, is_question=True)


def _with_other_python(
    request: ResolveRequest, bounds: tuple[Bound, ...], facts: Facts
) -> Iterator[Change]:
    """Yield the nearest Python that has files where this one has none."""
    if request.universal:
        return
    major, here = map(int, request.target.variables["python_version"].split("."))
    pythons = {
        minor: environment.with_python(request.target, f"{major}.{minor}")
        for minor in range(max(here - 6, 0), here + 4)
    }
    common, names = set(pythons), []
    for bound in bounds:
        releases = list(_releases(bound, request, facts))
        fitting = {
            minor
            for minor, target in pythons.items()
            if any(_has_file(files, target) for files in releases)
        }
        if fitting:
            common &= fitting
            names += [] if here in fitting else [bound.name]
    if names and common:
        python = f"{major}.{min(common, key=lambda minor: (abs(minor - here), minor))}"
        target = environment.with_python(request.target, python)
        text = f"use Python {python} (--python-version {python})"
        yield Change(
            request=replace(request, target=target), name=names[0], text=text, is_useful=True
        )


def _releases(
    bound: Bound, request: ResolveRequest, facts: Facts
) -> Iterator[tuple[CandidateFile, ...]]:
    """Yield the files of the versions that a fact is about, newest first."""
    page = facts.project(bound.name)
    if not isinstance(page, ProjectPage):
        return
    versions = bound.versions if bound.kind in {"platform", "python", "metadata"} else ()
    for _, given in _named(request.requirements, bound):
        if bound.kind == "requirement" and not given.requirement.url:
            universe = Universe(page.versions)
            matching = universe.members(universe.matching(given.requirement.specifier))
            versions = tuple(map(universe.text, matching))
    for version in versions[:MAX_VERSIONS]:
        if version in page.versions:  # That of a direct reference may be missing.
            yield page.files[page.versions.index(version)]


def _named(
    givens: Sequence[UserRequirement], bound: Bound
) -> Iterator[tuple[int, UserRequirement]]:
    """Yield the places and requirements of the user that a fact names."""
    for place, given in enumerate(givens):
        if str(given.origin) == bound.origin and str(given.requirement) == bound.requirement:
            yield place, given


def _has_file(files: Sequence[CandidateFile], target: Target) -> bool:
    """Return whether a wheel fits a target; for a release without wheels, the source archive."""
    wheels = [file for file in files if file.kind == "wheel"]
    return any(
        target.admits_python(file.requires_python)
        and (file.kind == "sdist" or target.rank(file.filename) is not None)
        for file in wheels or files
    )


def _without_bound(request: ResolveRequest, bound: Bound) -> Iterator[Change]:
    of_constraint = bound.kind == "constraint"
    givens = request.constraints if of_constraint else request.requirements
    for place, given in _named(givens, bound):
        requirement = given.requirement
        if requirement.specifier:
            loose = replace(given, requirement=replace(requirement, specifier=""))
            changed = (*givens[:place], loose, *givens[place + 1 :])
            word = "the constraint " if of_constraint else ""
            text = f"relax {word}{requirement.name}{requirement.specifier} ({given.origin})"
            if of_constraint:
                yield Change(
                    request=replace(request, constraints=changed), name=requirement.name, text=text
                )
            else:
                yield Change(
                    request=replace(request, requirements=changed), name=requirement.name, text=text
                )


def _without_overrides(request: ResolveRequest, bound: Bound) -> Iterator[Change]:
    kept = tuple(each for each in request.overrides if each.requirement.name != bound.name)
    if len(kept) < len(request.overrides):
        text = f"remove the override of {bound.name}"
        yield Change(request=replace(request, overrides=kept), name=bound.name, text=text)


def _without_obstacle(request: ResolveRequest, bound: Bound) -> Change:
    name = bound.name
    match bound.kind:
        case "date" if name in request.exclude_newer_packages:
            changed = replace(
                request, exclude_newer_packages={**request.exclude_newer_packages, name: NEVER}
            )
            return Change(
                request=changed, name=name, text=f"use a later --exclude-newer-package for {name}"
            )
        case "date":
            text = "use a later --exclude-newer"
            return Change(request=replace(request, exclude_newer=None), name=name, text=text)
        case "format":
            text = f"allow all file types of {name} (--only-binary, --no-binary)"
            changed = replace(request, formats=FormatControl())
            return Change(request=changed, name=name, text=text, is_useful=True)
        case "early":
            text = f"allow pre-releases of {name} (--only-final)"
            return Change(request=replace(request, releases=ReleaseControl()), name=name, text=text)
        case "hash":
            freed = tuple(_unhashed(given, name) for given in request.requirements)
            changed = replace(request, requirements=freed, require_hashes=False)
            return Change(request=changed, name=name, text=f"check the hashes of {name}")
        case _:
            line = f"{name}=={bound.versions[0]}"
            pin = UserRequirement(Requirement(name, f"=={bound.versions[0]}"))
            changed = replace(request, constraints=(*request.constraints, pin))
            return Change(
                request=changed, name=name, text=f"require the yanked version with {line}"
            )


def _unhashed(given: UserRequirement, name: str) -> UserRequirement:
    return replace(given, hashes=()) if given.requirement.name == name else given


_LABEL = re.compile(r"==([^,;*]*\+([a-z0-9.]+))")
_PYTORCH = re.compile(r"cpu|xpu|cu\d+|rocm[\d.]+")


def remarks(bounds: tuple[Bound, ...], facts: Facts) -> Iterator[str]:
    """Yield hints that need no trial: versions that only other indexes have."""
    for bound in bounds:
        label = _LABEL.search(bound.requirement) if bound.kind == "requirement" else None
        page = facts.project(bound.name) if label else None
        if label and isinstance(page, ProjectPage) and label[1] not in page.versions:
            is_pytorch = bound.name.startswith("torch") and _PYTORCH.fullmatch(label[2])
            url = f" https://download.pytorch.org/whl/{label[2]}" if is_pytorch else ""
            version = f"{bound.name} {label[1]}"
            yield f"{version} is on another index: add it with --extra-index-url{url}"
