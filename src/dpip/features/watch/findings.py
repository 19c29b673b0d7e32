"""Makes the findings about a locked release from the files on a page, without any I/O.

A *finding* is one thing that has happened to the release (`answers.py`). A *tombstone* is the
node's record of a file that is no longer on its page.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from packaging.version import Version

from dpip.base.packages.requires_python import RequiresPython
from dpip.base.times import parse_time
from dpip.simple.filenames import release_of
from dpip.store.catalog.tombstones import SHA256_HEX, Circumstance

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.watch.answers import Kind, LockedRelease, LockFinding
    from dpip.simple.model import File
    from dpip.store.catalog.tombstones import Tombstone


def release_finding(kind: Kind, locked: LockedRelease, reason: str | None = None) -> LockFinding:
    """Return a finding about a locked release. It is sent as JSON, so a missing text is empty."""
    return {
        "kind": kind,
        "name": locked.name,
        "version": locked.version,
        "locked": locked.version,
        "reason": reason or "",
        "hint": "",
    }


def project_finding(kind: Kind, locked: LockedRelease, reason: str | None = None) -> LockFinding:
    """Return a finding that holds for all releases of a project, so that no upgrade helps."""
    return {**release_finding(kind, locked, reason), "hint": "use another package"}


def files_of(locked: LockedRelease, files: Iterable[File]) -> list[File]:
    """Return the files that an install of a locked release may take."""
    return [file for file in files if _is_locked_file(locked, file.filename, file.sha256)]


def is_of_release(locked: LockedRelease, filename: str) -> bool:
    """Return whether a file has the locked version. As with `==`, 2.3 also means 2.3+cpu."""
    release = release_of(filename)
    if release is None:
        return False
    _, version = release
    return Version(locked.version) in {version, Version(version.public)}


def _is_locked_file(locked: LockedRelease, filename: str, sha256: str | None) -> bool:
    """Return whether a file has the locked version, and no hash that the lock excludes."""
    if sha256 and locked.hashes and sha256 not in locked.hashes:
        return False
    return is_of_release(locked, filename)


def yank_of(locked: LockedRelease, files: Sequence[File]) -> LockFinding | None:
    """Return a finding if all the files of the release are yanked."""
    is_yanked = all(file.yanked is not None for file in files)
    return release_finding("yanked", locked, files[0].yanked) if is_yanked else None


def absence_of(
    locked: LockedRelease, listed: Sequence[File] | None, tombstones: Iterable[Tombstone]
) -> LockFinding:
    """Return the finding for a release that an index lacks.

    `listed` are the project's files there, or None if the index denies its name. `tombstones`
    record the files of the project that have left that index.
    """
    if any(_was_locked_file(locked, tombstone) for tombstone in tombstones):
        if listed is None:
            return project_finding("deleted", locked)
        return release_finding("deleted", locked)
    if listed is None:
        missing = release_finding("missing", locked, "it shows no project of that name")
        return {**missing, "hint": "check the name, and your login if the index needs one"}
    if any(is_of_release(locked, file.filename) for file in listed):
        missing = release_finding("missing", locked, "its files of that version have other hashes")
        return {**missing, "hint": "find out which hash is right before you change the pin"}
    return release_finding("missing", locked)


def _was_locked_file(locked: LockedRelease, tombstone: Tombstone) -> bool:
    """Return whether a tombstone shows that this very index has listed a file of the release."""
    # The key is the file's SHA-256 if that is known.
    sha256 = tombstone.key if len(tombstone.key) == SHA256_HEX else None
    # Any other circumstance means that the file was on a former index, or only in a lock file.
    was_on_this_index = tombstone.circumstance is Circumstance.NONE
    return was_on_this_index and _is_locked_file(locked, tombstone.filename, sha256)


def newer_release(locked: LockedRelease, files: Iterable[File]) -> LockFinding | None:
    """Return a finding for the newest release that an upgrade could take; None if none is newer."""
    # `public` drops a local part, so that 2.3+cpu does not count as newer than 2.3.
    current = newest = Version(Version(locked.version).public)
    for file in files:
        release = release_of(file.filename)
        if release is None:
            continue
        _, version = release
        is_wanted = current.is_prerelease or not version.is_prerelease
        if version > newest and is_wanted and _is_within_limits(locked, file):
            newest = max(newest, Version(version.public))
    if newest == current:
        return None
    return {**release_finding("released", locked), "version": str(newest)}


def _is_within_limits(locked: LockedRelease, file: File) -> bool:
    """Return whether the project of a locked release could take a file of another version."""
    if file.yanked is not None:
        return False
    if locked.python and not RequiresPython.parse(file.requires_python).admits(locked.python):
        return False
    if locked.uploaded_before is None:
        return True
    # Like uv and pdm with `exclude-newer`, this leaves out a file without an upload time.
    uploaded_at = parse_time(file.upload_time)
    return uploaded_at is not None and uploaded_at < locked.uploaded_before
