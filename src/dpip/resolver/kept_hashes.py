"""Compares a solution with the output file that it replaces. Pure.

A hash in a lock file is there to notice that a file has changed. That is worth nothing if the next
resolve writes the new hash, so only an upgrade may do that.
"""

from __future__ import annotations

from pathlib import PurePath
from typing import TYPE_CHECKING
from urllib.parse import unquote

from msgspec.structs import replace

from dpip.resolver import names
from dpip.resolver.errors import HashMismatch
from dpip.resolver.locations import hashes_in, same_place

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.resolver.formats.earlier_lock import EarlierLock, EarlierPin
    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Pin, Solution

    Warn = Callable[[str], object]


def moved_commits(solution: Solution, earlier: EarlierLock) -> Iterator[str]:
    """Yield a warning for each package whose locked commit was not for the requested revision."""
    for pin in solution.pins:
        before = [old.commit for old in earlier.pins if old.name == pin.name and old.commit]
        if before and pin.url.startswith("git+") and pin.file.filename not in before:
            yield (
                f"{pin.name} moves from commit {before[0][:12]} to {pin.file.filename[:12]}: the"
                " output file does not name this repository and revision"
            )


def with_kept_hashes(solution: Solution, earlier: EarlierLock, request: ResolveRequest) -> Solution:
    """Return the solution with the hashes of the earlier lock. Raises HashMismatch.

    Hashes in the request take precedence over the earlier ones.
    """
    # Hashes in the input are the user's own word, and the solver has obeyed them.
    given = (*request.requirements, *request.constraints, *request.overrides)
    stated = {each.requirement.url or each.requirement.name for each in given if each.hashes}
    hashed = [old for old in earlier.pins if old.has_hashes]
    warnings = list(solution.warnings)

    def kept(pin: Pin) -> Pin:
        if pin.name in stated or pin.url in stated or "sha256" in hashes_in(pin.url):
            return pin
        same = [old for old in hashed if _is_same(old, pin)]
        # A universal lock may have one version twice, from two indexes.
        same = [old for old in same if old.marker == pin.marker] or same
        locked = {file for old in same for file in old.files}
        if not locked:
            if same:
                warnings.append(
                    f"{pin.name} {pin.version} gets new hashes, unchecked: the output file has no"
                    " SHA-256 for it"
                )
            return pin
        if pin.url:
            _check_archive(pin, {digest for _, digest in locked}, warnings.append)
        elif all(filename for filename, _ in locked):
            _check_named_files(pin, locked, warnings.append)
        else:
            return _only_locked(pin, {digest for _, digest in locked}, request, warnings.append)
        return pin

    pins = tuple(map(kept, solution.pins))
    return replace(solution, pins=pins, warnings=tuple(warnings))


def _is_same(old: EarlierPin, pin: Pin) -> bool:
    if not pin.url:
        if old.url or old.name != pin.name or not old.version:
            return False
        # 1.0.0 is 1.0, also for installers.
        return names.version(old.version) == names.version(pin.version)
    location = old.url.partition("#")[0]
    if pin.url.startswith("file:"):
        # The formats write a path in different ways.
        return PurePath(unquote(location)).name == pin.file.filename
    return same_place(location, pin.url.partition("#")[0])


def _check_archive(pin: Pin, locked: set[str], warn: Warn) -> None:
    if pin.file.sha256 in locked:
        return
    if not pin.url.startswith("file:"):
        raise _changed(pin, [pin.file])
    # People build their own archive again, and then lock it again.
    warn(f"{pin.file.filename} has changed, and gets a new hash")


def _check_named_files(pin: Pin, locked: set[tuple[str, str]], warn: Warn) -> None:
    """Check the files of a format that has their names. As with uv, it follows the index."""
    before, now = {filename for filename, _ in locked}, {file.filename for file in pin.files}
    unknown = [file for file in pin.files if (file.filename, file.sha256) not in locked]
    if changed := [file for file in unknown if file.filename in before]:
        raise _changed(pin, changed)
    for verb, filenames in (("gains", now - before), ("loses", before - now)):
        if filenames:
            warn(f"{pin.name} {pin.version} {verb} {', '.join(sorted(filenames))}")


def _only_locked(pin: Pin, locked: set[str], request: ResolveRequest, warn: Warn) -> Pin:
    """Return a pin with the hashes that a requirements file has, and no others, as uv does."""
    known = [file for file in pin.files if file.sha256 in locked]
    unknown = [file for file in pin.files if file.sha256 not in locked]
    if unknown:
        # Without names, a changed file shows as one hash that is gone and one that is new.
        is_replaced = not locked <= {file.sha256 for file in known}
        if is_replaced or not any(_is_installable(file, request) for file in known):
            raise _changed(pin, unknown)
        warn(
            f"{pin.name} {pin.version} has new files, which `--upgrade-package"
            f" {pin.name}=={pin.version}` adds: {_names(unknown)}"
        )
    return replace(pin, file=known[0], files=tuple(known), kept_hashes=tuple(locked))


def _is_installable(file: CandidateFile, request: ResolveRequest) -> bool:
    is_for_any = file.kind == "sdist" or request.universal
    return is_for_any or request.target.rank(file.filename) is not None


def _changed(pin: Pin, files: list[CandidateFile]) -> HashMismatch:
    upgrade = pin.name if pin.url else f"{pin.name}=={pin.version}"
    return HashMismatch(
        f"{pin.name} {pin.version} does not match the hashes in the output file: {_names(files)}",
        hint=f"it may have been tampered with; if you trust it, add --upgrade-package {upgrade}",
    )


def _names(files: list[CandidateFile]) -> str:
    return ", ".join(sorted(file.filename for file in files))
