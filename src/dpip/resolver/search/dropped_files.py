"""Says which dropped files could have changed a result. Pure.

A file with an invalid hash is dropped from its page, and the search goes on without it. That is
harmless for a release that nobody would take. Otherwise the user must hear of it: pip would have
tried the file, and a lock file may lack a version or a platform.

Only another search could tell for certain. So a file is named unless it plainly cannot matter.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver import names
from dpip.resolver.search.pip_candidates import admits

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.resolver.search.facts import Dependencies, Requirement
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Pin
    from dpip.simple.model import DroppedFile

MAX_NAMED = 3
"""Files of one project that are named. An index may have a wrong format for all its hashes."""


def about_dropped_files(
    dropped: Mapping[str, Sequence[DroppedFile]],
    request: ResolveRequest,
    pins: Sequence[Pin],
    records: Iterable[Dependencies],
) -> Iterator[str]:
    """Yield a line for each project whose dropped files could have changed the result.

    `dropped` is by project. `pins` is empty if there is no solution. `records` is the metadata that
    the search has read, also of versions that it has given up.
    """
    required = [each.requirement for each in request.requirements]
    required += [each for record in records for each in record.requires]
    for name in sorted(dropped):
        own_pins = [pin for pin in pins if pin.name == name]
        on_project = [each for each in required if each.name == name]
        files = [
            file
            for file in dropped[name]
            if _is_usable(file, name, request) and _may_win(file, request, own_pins, on_project)
        ]
        if files:
            yield _describe(name, files)


def _is_usable(file: DroppedFile, name: str, request: ResolveRequest) -> bool:
    """Return whether the user's own requirements and the target allow a file."""
    is_for_one_target = not (request.universal or request.all_files)
    is_wheel = file.filename.endswith(".whl")
    if is_wheel and is_for_one_target and request.target.rank(file.filename) is None:
        return False
    limits = [each.requirement for each in request.overrides if each.requirement.name == name]
    if not limits:
        limits = [each.requirement for each in (*request.requirements, *request.constraints)]
    return all(
        admits(each, file.version) for each in limits if each.name == name and not each.marker
    )


def _may_win(
    file: DroppedFile, request: ResolveRequest, pins: Sequence[Pin], required: Sequence[Requirement]
) -> bool:
    """Return whether the search might have preferred a file to the pins of its project."""
    fitting = [each for each in required if admits(each, file.version)]
    if not pins:
        return bool(fitting)
    if request.resolution != "highest":
        return True
    for pin in pins:
        pinned = names.version(pin.version)
        is_last_resort = pinned.is_prerelease or pin.file.yanked is not None
        lacks_wheel = request.prefer_binary and pin.file.kind == "sdist"
        if names.version(file.version) >= pinned or is_last_resort or lacks_wheel:
            return True
        # The search may have given up a version of another project for lack of this older file.
        if any(not admits(each, pin.version) for each in fitting):
            return True
    return any(file.version == each for each in request.preferences.get(pins[0].name, ()))


def _describe(name: str, files: Sequence[DroppedFile]) -> str:
    labels = sorted({file.filename or f"a file of {name} {file.version}" for file in files})
    listed = ", ".join(ascii(label)[1:-1] for label in labels[-MAX_NAMED:])
    if len(labels) > MAX_NAMED:
        listed += f" and {len(labels) - MAX_NAMED} more"
    return (
        f"the index gives an invalid hash for {listed}, which dpip has therefore left out; that"
        " may have changed the result, so tell the owner of the index"
    )
