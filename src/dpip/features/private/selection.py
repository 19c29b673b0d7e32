"""Which uploaded files `dpip private delete` and `dpip private yank` are about."""

from __future__ import annotations

import re
from collections import defaultdict
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, NamedTuple

from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.version import Version

from dpip.base.errors import UsageError
from dpip.simple.filenames import parse_version
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from datetime import datetime


class UploadedFile(NamedTuple):
    """A file that is not deleted. `project` is normalized, and `size` is in bytes."""

    filename: str
    project: str
    version: str
    uploaded: datetime
    size: int


def named_by(pattern: str, files: Iterable[UploadedFile]) -> list[UploadedFile]:
    """Return the files whose name or whose project matches a pattern, as in a shell."""
    files = list(files)
    if any(mark in pattern for mark in "*?["):
        # The pattern is not normalized: `acme_core-*` means the files of acme-core, and must not
        # match the project acme-core-utils.
        of_projects = [file for file in files if fnmatchcase(file.project, pattern.lower())]
        # As in a route, `acme-*` is a prefix of projects. It never means `acme-1.0.tar.gz`.
        if re.fullmatch(r"[A-Za-z0-9-]+-\*", pattern):
            return of_projects
        return of_projects or [file for file in files if fnmatchcase(file.filename, pattern)]
    return [
        file for file in files if file.filename == pattern or file.project == normalize(pattern)
    ]


def of_release(release: str, files: Iterable[UploadedFile]) -> list[UploadedFile]:
    """Return the files of `NAME==VERSION`, sorted. `1.1` is `1.1.0`, but not `1.1.0+acme1`."""
    name, _, version = (part.strip() for part in release.partition("=="))
    wanted = parse_version(version) or version
    of_project = (file for file in files if file.project == normalize(name))
    return sorted(f for f in of_project if (parse_version(f.version) or f.version) == wanted)


def narrowed(
    files: Sequence[UploadedFile],
    *,
    versions: Sequence[str] = (),
    before: datetime | None = None,
    keep: int = 0,
) -> list[UploadedFile]:
    """Return the files that meet all conditions. Raises UsageError.

    Each of `versions` is a specifier such as `<2` (PEP 440), or a pattern such as `*.dev*`. Of the
    releases that match, the `keep` most recently uploaded ones of each project are left out. So are
    those with a file from `before` or later: half a release would install on some platforms only.
    """
    for wanted in versions:
        files = [file for file in files if _has_version(file.version, wanted)]
    last_upload: dict[str, dict[str, datetime]] = defaultdict(dict)
    for file in sorted(files, key=lambda file: file.uploaded):
        last_upload[file.project][file.version] = file.uploaded
    chosen = {
        (project, version)
        for project, releases in last_upload.items()
        for version in _latest_first(releases)[keep:]
        if before is None or releases[version] < before
    }
    return [file for file in files if (file.project, file.version) in chosen]


def _latest_first(uploaded: dict[str, datetime]) -> list[str]:
    """Sort versions by their upload times. Imported releases may all have the same time."""

    def order(version: str) -> tuple[datetime, Version]:
        return uploaded[version], parse_version(version) or Version("0")

    return sorted(uploaded, key=order, reverse=True)


def _has_version(version: str, wanted: str) -> bool:
    if not wanted.startswith(tuple("<>=!~")):
        return fnmatchcase(version, wanted)
    try:
        return SpecifierSet(wanted).contains(version, prereleases=True)
    except InvalidSpecifier:
        hint = "use a range such as '>=1,<2', or a pattern such as '*.dev*'"
        raise UsageError(f"{wanted!r} is not a range of versions", hint=hint) from None
