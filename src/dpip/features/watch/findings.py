"""What a page says about a locked release. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from packaging.version import Version

from dpip.base.packages.requires_python import RequiresPython
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.watch.answers import Kind, LockedRelease, LockFinding
    from dpip.simple.model import File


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
    """Return those that an install of the release may take."""
    wanted = Version(locked.version)
    return [
        file
        for file in files
        if (release := release_of(file.filename))
        # As with `==`, 2.3 also means 2.3+cpu.
        and wanted in {release[1], Version(release[1].public)}
        and (not (locked.hashes and file.sha256) or file.sha256 in locked.hashes)
    ]


def yank_of(locked: LockedRelease, files: Sequence[File]) -> LockFinding | None:
    """Return a finding if all the files of the release are yanked."""
    is_yanked = all(file.yanked is not None for file in files)
    return finding("yanked", locked, files[0].yanked or "") if is_yanked else None


def newer_release(locked: LockedRelease, files: Iterable[File]) -> LockFinding | None:
    """Return the newest release that an upgrade could take, unless that is the locked one."""
    have = Version(Version(locked.version).public)
    versions = [
        Version(release[1].public)
        for file in files
        if file.yanked is None
        and (release := release_of(file.filename))
        and release[1] > have
        and (have.is_prerelease or not release[1].is_prerelease)
        and (not locked.python or RequiresPython.parse(file.requires_python).admits(locked.python))
    ]
    newest = max(versions, default=have)
    return finding("released", locked, version=str(newest)) if newest > have else None
