"""What a page says about a locked release. Pure."""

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


def finding(kind: Kind, locked: LockedRelease, reason: str = "", version: str = "") -> LockFinding:
    """Return a finding about a locked release, or about another `version` of its project."""
    return {
        "kind": kind,
        "name": locked.name,
        "version": version or locked.version,
        "locked": locked.version,
        "reason": reason,
        "hint": "",
    }


def project_finding(kind: Kind, locked: LockedRelease, reason: str = "") -> LockFinding:
    """Return a finding that holds for all releases of a project, so that no upgrade helps."""
    return {**finding(kind, locked, reason), "hint": "use another package"}


def files_of(locked: LockedRelease, files: Iterable[File]) -> list[File]:
    """Return the files that an install of a locked release may take."""
    return [file for file in files if _is_locked_file(locked, file.filename, file.sha256)]


def is_of_release(locked: LockedRelease, filename: str) -> bool:
    """Return whether a file has the locked version. As with `==`, 2.3 also means 2.3+cpu."""
    release = release_of(filename)
    if release is None:
        return False
    return Version(locked.version) in {release[1], Version(release[1].public)}


def _is_locked_file(locked: LockedRelease, filename: str, sha256: str | None) -> bool:
    has_other_hash = bool(locked.hashes and sha256) and sha256 not in locked.hashes
    return not has_other_hash and is_of_release(locked, filename)


def yank_of(locked: LockedRelease, files: Sequence[File]) -> LockFinding | None:
    """Return a finding if all the files of the release are yanked."""
    is_yanked = all(file.yanked is not None for file in files)
    return finding("yanked", locked, files[0].yanked or "") if is_yanked else None


def absence_of(
    locked: LockedRelease, listed: Sequence[File] | None, tombstones: Iterable[Tombstone]
) -> LockFinding:
    """Return the finding for a release that an index lacks.

    `listed` are the project's files there, or None if the index denies its name. `tombstones` are
    those of the project on that index.
    """
    for tombstone in tombstones:
        sha256 = tombstone.key if len(tombstone.key) == SHA256_HEX else None
        was_on_this_index = tombstone.circumstance is Circumstance.NONE
        if was_on_this_index and _is_locked_file(locked, tombstone.filename, sha256):
            if listed is None:
                return project_finding("deleted", locked)
            return finding("deleted", locked)
    if listed is None:
        missing = finding("missing", locked, "it shows no project of that name")
        return {**missing, "hint": "check the name, and your login if the index needs one"}
    if any(is_of_release(locked, file.filename) for file in listed):
        missing = finding("missing", locked, "its files of that version have other hashes")
        return {**missing, "hint": "find out which hash is right before you change the pin"}
    return finding("missing", locked)


def newer_release(locked: LockedRelease, files: Iterable[File]) -> LockFinding | None:
    """Return the newest release that an upgrade could take, unless that is the locked one."""
    have = Version(Version(locked.version).public)
    versions = [
        Version(release[1].public)
        for file in files
        if (release := release_of(file.filename))
        and release[1] > have
        and (have.is_prerelease or not release[1].is_prerelease)
        and _is_within_limits(locked, file)
    ]
    newest = max(versions, default=have)
    return finding("released", locked, version=str(newest)) if newest > have else None


def _is_within_limits(locked: LockedRelease, file: File) -> bool:
    """Return whether the project of a locked release could take a file of another version."""
    if file.yanked is not None:
        return False
    if locked.python and not RequiresPython.parse(file.requires_python).admits(locked.python):
        return False
    if locked.uploaded_before is None:
        return True
    # Like the tools, this leaves out a file of unknown age.
    uploaded_at = parse_time(file.upload_time)
    return uploaded_at is not None and uploaded_at < locked.uploaded_before
