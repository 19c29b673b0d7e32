"""Notices that an earlier lock file has releases or files which the pages do not list. Pure.

Either the index has deleted them, or the pages are from a cache and older than the lock file. Only
the index can tell, so it is asked before the lock file loses them (`Resolver.confirm_pages`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.kept_versions import moved_pins
from dpip.resolver.names import version
from dpip.resolver.search.facts import ProjectPage, Requirement, split_page_key

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.resolver.formats.earlier_lock import EarlierLock, EarlierPin
    from dpip.resolver.search.facts import UnavailableFact
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Pin, Solution


def loses_unlisted(
    solution: Solution,
    earlier: EarlierLock,
    request: ResolveRequest,
    pages: Mapping[str, ProjectPage | UnavailableFact],
) -> bool:
    """Return whether a solution may differ from the earlier lock because the pages lack something.

    `solution` is the result of `with_kept_versions`, `earlier` lacks the pins to upgrade, and
    `pages` are by their `page_key`.
    """
    from_indexes = [old for old in earlier.pins if old.version and not old.url]
    pins = {(pin.name, version(pin.version)): pin for pin in solution.pins if not pin.url}
    lost = []
    for old in from_indexes:
        pin = pins.get((old.name, version(old.version)))
        if pin is None:
            lost.append(old)
        elif _loses_files(old, pin):
            return True
    if not (lost and moved_pins(solution, earlier, request)):
        return False
    # The pin that is not listed need not be the one that has moved: it may be a dependency of that.
    for key, page in pages.items():
        name, _index = split_page_key(key)
        if any(not _is_listed(old, page, request) for old in lost if old.name == name):
            return True
    return False


def _loses_files(old: EarlierPin, pin: Pin) -> bool:
    locked_names = {filename for filename, _ in old.files if filename}
    if locked_names:
        return not locked_names <= {file.filename for file in pin.files}
    # A requirements file keeps a hash that is not listed. But if another one is listed in its
    # place, `kept_hashes.py` takes that for a replaced file, and fails.
    locked = {sha256 for _, sha256 in old.files}
    listed = {file.sha256 for file in pin.files if file.sha256}
    return bool(locked - listed and listed - locked)


def _is_listed(
    old: EarlierPin, page: ProjectPage | UnavailableFact, request: ResolveRequest
) -> bool:
    """Return whether a page has a pinned version, with a file that can be installed."""
    from dpip.resolver.stored import matching_versions  # noqa: PLC0415 - slow, rarely needed

    if not isinstance(page, ProjectPage):
        return False
    wanted = Requirement(old.name, f"=={old.version}")
    matching = next(matching_versions(wanted, page, request.target), None)
    if matching is None:
        return False
    # Another file, such as a source archive, may not do: the request may allow only wheels.
    listed = {file.sha256 for file in page.files[page.versions.index(matching)]}
    return None in listed or {sha256 for _, sha256 in old.files} <= listed
