"""Computes the SHA-256 of files that their index or `--find-links` lists without one."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.http.errors import HttpFailure, NotOffline
from dpip.base.threads.workers import in_parallel
from dpip.resolver.fetch.downloads import DEAD_LINK, MAX_TRANSFERS

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.resolver.fetch.downloads import Downloads
    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.result import Pin, Solution


def with_hashes(
    solution: Solution,
    downloads: Downloads,
    is_wanted: Callable[[CandidateFile], bool] = lambda _file: True,
) -> Solution:
    """Return a solution whose files have a SHA-256. Raises DpipError.

    Files for which the index gives none are downloaded, if `is_wanted` accepts them. A file that
    cannot be had is left out with a warning, unless it is the one to install.
    """
    chosen = {pin.file for pin in solution.pins}
    # A direct reference has its hash already, or is a directory or a repository.
    listed = dict.fromkeys(file for pin in solution.pins if not pin.url for file in pin.files)
    lacking = [file for file in listed if file.sha256 is None and is_wanted(file)]
    calls = (partial(_hashed, file, downloads, is_chosen=file in chosen) for file in lacking)
    hashes = dict(zip(lacking, in_parallel(calls, MAX_TRANSFERS), strict=True))

    def completed(pin: Pin) -> Pin:
        files = tuple(filter(None, (hashes.get(file, file) for file in pin.files)))
        return replace(pin, file=files[0], files=files)

    warnings = (
        f"{file.filename} is left out: it is listed without a hash, and cannot be downloaded"
        for file in lacking
        if hashes[file] is None
    )
    pins = tuple(map(completed, solution.pins))
    return replace(solution, pins=pins, warnings=(*solution.warnings, *warnings))


def _hashed(file: CandidateFile, downloads: Downloads, *, is_chosen: bool) -> CandidateFile | None:
    if is_chosen:
        return downloads.hashed(file, keep=True)
    # The wheels for other platforms may take gigabytes, and nothing here needs them again.
    return hashed_if_offered(file, downloads, keep=False)


def hashed_if_offered(
    file: CandidateFile, downloads: Downloads, *, keep: bool
) -> CandidateFile | None:
    """Return a file with its SHA-256; None if its link is dead, or dpip is offline.

    Raises DpipError for an outage, which must not change a lock file.
    """
    try:
        return downloads.hashed(file, keep=keep)
    except NotOffline:
        return None
    except HttpFailure as error:
        if error.status in DEAD_LINK:
            return None
        raise
