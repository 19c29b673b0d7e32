"""Which files of a snapshot a page offers. Pure.

Anybody can make a snapshot, and it applies to every project of the home that uses it. So it only
fills gaps, and the entries of the index are never changed, not even by a hash that they lack.

    the index                     the snapshot's file is
    lists its release             left out, unless the lock file of a command names its hash
    lists only other releases     yanked: tools take it for an exact version only, and say why
    does not have the project     listed

The unit is the release and not the file, because tools prefer `lamp-2.0-1-py3-none-any.whl` to
`lamp-2.0-py3-none-any.whl`, and take `2.0+mine` for `lamp==2.0`.

A local version such as PyTorch's `2.0+cpu` is therefore added only for single requests, as yanked,
and only if their tool will prefer the index's 2.0 to it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from msgspec import structs
from packaging.version import Version

from dpip.simple.filenames import parse_version, release_of
from dpip.simple.model import files_of_index, versions_of, with_files
from dpip.simple.names import version_in
from dpip.simple.page import FileAction, StepReason

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from dpip.simple.model import File, Project

YANK_REASON = "it comes from a snapshot, and the index is not known to have it"
LEFT_OUT = "it is from a snapshot, and the index has this release itself"


def why(action: FileAction, _filename: str) -> StepReason:
    """Return why a file of a snapshot is on a page, or is not."""
    text = LEFT_OUT if action is FileAction.REMOVED else YANK_REASON
    return StepReason("snapshot", text, "see `dpip snapshot list`")


def of_other_releases(name: str, files: Iterable[File], filenames: Iterable[str]) -> list[File]:
    """Return those files of the project `name` that belong to no release among `filenames`."""
    versions = map(parse_version, set(filter(None, map(version_in, filenames))))
    taken = {Version(version.public) for version in versions if version is not None}

    def is_other(file: File) -> bool:
        # Tools disagree about the version in a name that does not follow the standard.
        release = release_of(file.filename)
        return bool(release and release[0] == name and Version(release[1].public) not in taken)

    return [file for file in files if not taken or is_other(file)]


def local_versions(page: Project, files: Iterable[File]) -> list[File]:
    """Return, as yanked, the files that are new local versions of unyanked releases on a page."""
    local = [file for file in files if "+" in file.filename]
    if not local:
        return []
    listed = {parse_version(version_in(file.filename)) for file in page.files}
    yanked = [file.filename for file in page.files if file.yanked is not None]

    def is_new(file: File) -> bool:
        release = release_of(file.filename)
        if release is None or release[0] != page.name:
            return False
        return release[1] not in listed and Version(release[1].public) in listed

    return for_exact_version(filter(is_new, of_other_releases(page.name, local, yanked)))


def for_exact_version(files: Iterable[File]) -> list[File]:
    """Return files as yanked (PEP 592), with a reason that tools print as a warning."""
    return [structs.replace(file, yanked=YANK_REASON) for file in files]


def for_lock(page: Project, files: Iterable[File], hashes: Collection[str]) -> list[File]:
    """Return the files to add to a page for a command whose lock file has these SHA-256 hashes."""
    # A file without a hash may well be the locked one, and the tool will check that.
    usable = {file.filename for file in page.files if file.sha256 is None or file.sha256 in hashes}
    return for_exact_version(
        file for file in files if file.sha256 in hashes and file.filename not in usable
    )


def for_outage(page: Project, files: Iterable[File], stored: Collection[str]) -> list[File]:
    """Return the files to add to the last page of an index that cannot be reached.

    They are for the releases that could not be installed otherwise, because none of their files is
    among the `stored` hashes. A file that contradicts a hash of the index is never added.
    """
    hashes = {file.filename: file.sha256 for file in page.files}
    available = [file.filename for file in page.files if file.sha256 in stored]
    candidates = of_other_releases(page.name, files, available)
    # If a release of a snapshot is not on the page at all, it was left out for a reason.
    left_out = {file.filename for file in of_other_releases(page.name, candidates, hashes)}
    needed = [file for file in candidates if file.filename not in left_out]
    return [
        *(file for file in needed if file.filename in hashes and hashes[file.filename] is None),
        *for_exact_version(file for file in needed if file.filename not in hashes),
    ]


def for_request(
    page: Project,
    files: Sequence[File],
    *,
    locked: Collection[str] = (),
    with_local: bool,
    stored_in_outage: Collection[str] | None,
) -> list[File]:
    """Return the files that are left out of a stored page, but that one request may have.

    `stored_in_outage` has the stored hashes of the page; it is None while the index answers.
    """
    added = for_lock(page, files, locked)
    if with_local:
        added += local_versions(page, files)
    if stored_in_outage is not None:
        added += for_outage(page, files, stored_in_outage)
    return added


def with_added(page: Project, added: Sequence[File]) -> Project:
    """Return a page with more files, which replace its own of the same name.

    If several added files have one name, the first counts. It may get its upload time from a copy,
    because only the snapshots of projects with `exclude-newer` have those.
    """
    if not added:
        return page
    by_name: dict[str, File] = {}
    for file in added:
        first = by_name.setdefault(file.filename, file)
        if file.upload_time and not first.upload_time and file.sha256 == first.sha256:
            by_name[file.filename] = structs.replace(first, upload_time=file.upload_time)
    files = (*(file for file in page.files if file.filename not in by_name), *by_name.values())
    versions = dict.fromkeys([*page.versions, *versions_of(added)])
    return replace(page, files=files, versions=tuple(versions))


def without_removed(page: Project, offered: Iterable[File]) -> Project:
    """Return a stored page with upstream's files, and those others that are still `offered`."""
    kept = {(file.filename, file.sha256) for file in (*files_of_index(page), *offered)}
    return with_files(page, (file for file in page.files if (file.filename, file.sha256) in kept))
