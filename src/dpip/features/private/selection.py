"""Which uploaded files `dpip private delete` and `dpip private yank` are about."""

from __future__ import annotations

import re
from collections import defaultdict
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, NamedTuple

from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.version import Version

from dpip.base.errors import UsageError
from dpip.features.private.environments import InstallTarget, covers, environments_of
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
    is_yanked: bool = False
    is_blocked: bool = False
    requires_python: str = ""

    @property
    def release(self) -> Version | str:
        """The version, whatever its spelling: `1.1` is `1.1.0`, but not `1.1.0+acme1`."""
        return parse_version(self.version) or self.version


def has_wildcard(pattern: str) -> bool:
    """Return whether an argument is a shell pattern."""
    return any(mark in pattern for mark in "*?[")


def named_by(pattern: str, files: Iterable[UploadedFile]) -> list[UploadedFile]:
    """Return the files of `NAME==VERSION`, or those whose name or project matches a shell pattern.

    Raises UsageError if a pattern matches some projects, and files of others.
    """
    files = list(files)
    if "==" in pattern:
        if has_wildcard(pattern):
            name, _, version = pattern.partition("==")
            raise UsageError(
                f"{pattern!r} is not one release", hint=f"write {name!r} --version {version!r}"
            )
        return of_release(pattern, files)
    if has_wildcard(pattern):
        # The pattern is not normalized: `acme_core-*` means the files of acme-core, and must not
        # match the project acme-core-utils.
        of_projects = [file for file in files if fnmatchcase(file.project, pattern.lower())]
        # As in a route, `acme-*` is a prefix of projects. It never means `acme-1.0.tar.gz`.
        if re.fullmatch(r"[A-Za-z0-9-]+-\*", pattern):
            return of_projects
        by_name = [file for file in files if fnmatchcase(file.filename, pattern)]
        if of_projects and (others := set(by_name) - set(of_projects)):
            raise UsageError(
                f"{pattern!r} matches both the project {of_projects[0].project} and the file"
                f" {min(others).filename}",
                hint="name the projects, and choose their releases with --version",
            )
        return of_projects or by_name
    return [
        file for file in files if file.filename == pattern or file.project == normalize(pattern)
    ]


def of_release(release: str, files: Iterable[UploadedFile]) -> list[UploadedFile]:
    """Return the files of `NAME==VERSION`, sorted."""
    name, _, version = (part.strip() for part in release.partition("=="))
    wanted = parse_version(version) or version
    return sorted(f for f in files if (f.project, f.release) == (normalize(name), wanted))


def narrowed(
    files: Sequence[UploadedFile],
    *,
    versions: Sequence[str] = (),
    before: datetime | None = None,
    keep: int = 0,
) -> list[UploadedFile]:
    """Return the files that meet all conditions. Raises UsageError.

    Each of `versions` is a specifier such as `<2` (PEP 440), or a pattern such as `*.dev*`. Of the
    releases that match, the last `keep` are left out, and with them those that installers choose.
    So are those with a file from `before` or later: half a release would install on some platforms
    only.
    """
    for wanted in versions:
        # The wheel may be of "1.0" and the source archive of "1.0.0".
        matching = {(f.project, f.release) for f in files if _has_version(f.version, wanted)}
        files = [file for file in files if (file.project, file.release) in matching]
    last_upload: dict[str, dict[Version | str, datetime]] = defaultdict(dict)
    for file in sorted(files, key=lambda file: file.uploaded):
        last_upload[file.project][file.release] = file.uploaded
    chosen = {
        (project, release)
        for project, releases in last_upload.items()
        for release in releases.keys() - _last_uploaded(releases, keep)
        if before is None or releases[release] < before
    }
    if keep:
        # The last uploads may be nightly builds, backports, yanked or blocked.
        chosen -= installers_choices(files)
    return [file for file in files if (file.project, file.release) in chosen]


def installers_choices(files: Iterable[UploadedFile]) -> set[tuple[str, Version]]:
    """Return the projects and releases that `pip install NAME` takes, with and without the blocks.

    Both count, because a block may be lifted tomorrow. So does each platform and each Python.
    """
    not_yanked = [file for file in files if not file.is_yanked]
    return _highest(not_yanked) | _highest(file for file in not_yanked if not file.is_blocked)


def _highest(files: Iterable[UploadedFile]) -> set[tuple[str, Version]]:
    """Return the releases that serve some environment which no preferred release serves."""
    offered: dict[tuple[str, Version], set[InstallTarget]] = defaultdict(set)
    for file in files:
        if isinstance(release := file.release, Version):
            offered[file.project, release] |= environments_of(file.filename, file.requires_python)
    chosen = set()
    served: dict[str, set[InstallTarget]] = {}
    # Installers take a pre-release only if there is no final one.
    by_preference = sorted(offered, key=lambda each: (not each[1].is_prerelease, each[1]))
    for project, version in reversed(by_preference):
        environments = offered[project, version]
        if project not in served or not covers(served[project], environments):
            chosen.add((project, version))
            served.setdefault(project, set()).update(environments)
    return chosen


def _last_uploaded(uploaded: dict[Version | str, datetime], count: int) -> list[Version | str]:
    def order(release: Version | str) -> tuple[datetime, Version]:
        # Imported releases may all have the same time.
        return uploaded[release], release if isinstance(release, Version) else Version("0")

    return sorted(uploaded, key=order, reverse=True)[:count]


def _has_version(version: str, wanted: str) -> bool:
    if not wanted.startswith(tuple("<>=!~")):
        return fnmatchcase(version, wanted)
    try:
        return SpecifierSet(wanted).contains(version, prereleases=True)
    except InvalidSpecifier:
        hint = "use a range such as '>=1,<2', or a pattern such as '*.dev*'"
        raise UsageError(f"{wanted!r} is not a range of versions", hint=hint) from None
