"""Filter rules of a mirror over names, projects, releases and files. Pure.

Each rule returns the files of a project that it *excludes*, with a reason for `dpip mirror status`.
Rules are independent of each other, except `LatestRule`, which only counts what the others left:
"the last two releases for Linux" means two releases with a file for Linux. Names are checked first,
before a page is fetched. When the configuration changes, the same rules are applied to the stored
pages.
"""

from __future__ import annotations

import fnmatch
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import (
    InvalidSdistFilename,
    InvalidWheelFilename,
    parse_sdist_filename,
    parse_wheel_filename,
)
from packaging.version import InvalidVersion, Version

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from packaging.tags import Tag

    from dpip.simple.model import File, Project


Excluded = dict[str, str]
"""File name to the reason why it is excluded."""


NO_TAGS: frozenset[Tag] = frozenset()


@dataclass(frozen=True, slots=True)
class ParsedFile:
    """A file with version and wheel tags from its name; `version` is None if that is invalid."""

    file: File
    version: Version | None
    tags: frozenset[Tag]


def parse(file: File) -> ParsedFile:
    """Return a file with version and wheel tags from its name; never raises."""
    try:
        if file.is_wheel:
            _, version, _, tags = parse_wheel_filename(file.filename)
            return ParsedFile(file, version, tags)
        return ParsedFile(file, parse_sdist_filename(file.filename)[1], NO_TAGS)
    except (InvalidWheelFilename, InvalidSdistFilename, InvalidVersion):
        return ParsedFile(file, None, NO_TAGS)


class Rule(Protocol):
    """A rule over the files of a project."""

    def excludes(self, project: Project, files: Sequence[ParsedFile], /) -> Excluded:
        """Return the files that this rule excludes, with reasons."""
        ...


@dataclass(frozen=True, slots=True)
class NameRule:
    """Which projects are mirrored: all, or the matches of `allow`, without `deny`.

    `allow` and `deny` contain normalized names and shell patterns.
    """

    allow: frozenset[str] = frozenset()
    deny: frozenset[str] = frozenset()

    def excludes(self, name: str) -> str | None:
        """Return why a project is excluded, or None."""
        if _matches(name, self.deny):
            return "denied by name"
        if not self.allow or _matches(name, self.allow):
            return None
        return "not on the list"

    @property
    def exact(self) -> frozenset[str] | None:
        """The allowed names if there are no patterns, which makes the project list unnecessary."""
        if not self.allow or any(set(name) & set("*?[") for name in self.allow):
            return None
        return self.allow


def _matches(name: str, patterns: frozenset[str]) -> bool:
    return name in patterns or any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


@dataclass(frozen=True, slots=True)
class FileRule:
    """A rule over single files: `test` returns the reason to exclude a file, or None."""

    test: Callable[[ParsedFile], str | None]

    def excludes(self, _project: Project, files: Sequence[ParsedFile], /) -> Excluded:
        """Return the files that fail the test."""
        judged = ((parsed.file.filename, self.test(parsed)) for parsed in files)
        return {filename: reason for filename, reason in judged if reason is not None}


@dataclass(frozen=True, slots=True)
class VersionRule:
    """Version ranges by normalized project name, such as `{"django": ">=4.2"}`."""

    ranges: Mapping[str, SpecifierSet]

    def excludes(self, project: Project, files: Sequence[ParsedFile], /) -> Excluded:
        """Exclude versions outside the project's range, and files without a version."""
        wanted = self.ranges.get(project.name)
        if wanted is None:
            return {}
        return {
            parsed.file.filename: f"outside {wanted}"
            for parsed in files
            if parsed.version is None or not wanted.contains(parsed.version, prereleases=True)
        }


@dataclass(frozen=True, slots=True)
class Required:
    """Releases of a project that a requirements file or a lock file asks for."""

    name: str
    """Normalized."""
    specifier: str = ""
    hashes: frozenset[str] = frozenset()
    """SHA-256 of the files, in hexadecimal; empty: any."""
    root: str = ""
    """The requirement to resolve for its dependencies; a lock file lists those itself."""


@dataclass(frozen=True, slots=True)
class RequiredRule:
    """Of the projects that files name, the releases that any of them asks for."""

    by_name: Mapping[str, Sequence[Required]]

    def excludes(self, project: Project, files: Sequence[ParsedFile], /) -> Excluded:
        """Exclude the files that meet no requirement."""
        listed = self.by_name.get(project.name, ())
        wanted = [(SpecifierSet(each.specifier), each.hashes) for each in listed]
        reason = f"outside {' or '.join(dict.fromkeys(str(each) for each, _ in wanted))}"
        excluded: Excluded = {}
        for parsed in files if wanted else ():
            version, sha256 = parsed.version, parsed.file.sha256
            allowed = [
                hashes
                for versions, hashes in wanted
                if not versions or (version and versions.contains(version, prereleases=True))
            ]
            if not allowed:
                excluded[parsed.file.filename] = reason
            elif sha256 and all(hashes and sha256 not in hashes for hashes in allowed):
                excluded[parsed.file.filename] = "not in the lock file"
        return excluded


@dataclass(frozen=True, slots=True)
class LatestRule:
    """The newest `count` releases.

    As for installers, pre-releases and yanked releases count only if there are no others.
    """

    count: int

    def excludes(self, _project: Project, files: Sequence[ParsedFile], /) -> Excluded:
        """Exclude all but the newest releases among `files`."""
        usable = [parsed for parsed in files if parsed.file.yanked is None] or files
        versions = sorted({p.version for p in usable if p.version is not None}, reverse=True)
        final = [version for version in versions if not version.is_prerelease]
        kept = set((final or versions)[: self.count])
        return {
            parsed.file.filename: f"not among the newest {self.count}"
            for parsed in files
            if parsed.version not in kept
        }


@dataclass(frozen=True, slots=True)
class Filters:
    """All rules of a mirror. `rules` are independent; `latest` is applied to what they leave."""

    names: NameRule = field(default_factory=NameRule)
    rules: tuple[Rule, ...] = ()
    latest: LatestRule | None = None

    def excludes(self, project: Project) -> Excluded:
        """Return every file of the project that is excluded, with a reason."""
        reason = self.names.excludes(project.name)
        if reason is not None:
            return {file.filename: reason for file in project.files}
        files = [parse(file) for file in project.files]
        excluded: Excluded = {}
        for rule in self.rules:
            excluded = {**rule.excludes(project, files), **excluded}
        if self.latest is not None:
            left = [parsed for parsed in files if parsed.file.filename not in excluded]
            excluded |= self.latest.excludes(project, left)
        return excluded


def no_prereleases(parsed: ParsedFile) -> str | None:
    """Exclude pre-releases and development releases."""
    is_pre = parsed.version is not None and parsed.version.is_prerelease
    return "a pre-release" if is_pre else None


def no_sdists(parsed: ParsedFile) -> str | None:
    """Exclude source distributions."""
    return None if parsed.file.is_wheel else "a source distribution"


def max_size(size: int) -> Callable[[ParsedFile], str | None]:
    """Exclude files larger than `size` bytes; files of unknown size are kept."""

    def test(parsed: ParsedFile) -> str | None:
        known = parsed.file.size
        return f"larger than {size} bytes" if known is not None and known > size else None

    return test


def for_platforms(patterns: Iterable[str]) -> Callable[[ParsedFile], str | None]:
    """Keep pure Python wheels, sdists, and wheels whose platform tag matches a shell pattern.

    linux, macos and windows stand for all their platform tags.
    """
    families = {"linux": ["*linux*"], "macos": ["macosx*"], "windows": ["win*"]}
    globs = [glob for pattern in patterns for glob in families.get(pattern, [pattern])]

    def test(parsed: ParsedFile) -> str | None:
        platforms = {tag.platform for tag in parsed.tags}
        if not platforms or "any" in platforms:
            return None
        if any(fnmatch.fnmatchcase(p, glob) for p in platforms for glob in globs):
            return None
        return "for another platform"

    return test


def for_pythons(versions: Iterable[str]) -> Callable[[ParsedFile], str | None]:
    """Keep files that can be installed on one of these CPython versions, such as "3.12"."""
    targets = [tuple(int(part) for part in version.split(".")[:2]) for version in versions]

    def test(parsed: ParsedFile) -> str | None:
        if any(_installable(parsed, major, minor) for major, minor in targets):
            return None
        return "for another Python"

    return test


def _installable(parsed: ParsedFile, major: int, minor: int) -> bool:
    if not _python_allows(parsed.file.requires_python, major, minor):
        return False
    return not parsed.tags or any(_tag_fits(tag, major, minor) for tag in parsed.tags)


def _python_allows(requires_python: str | None, major: int, minor: int) -> bool:
    """Return whether a patch release of a Python is allowed; an invalid bound allows all."""
    if not requires_python:
        return True
    try:
        wanted = SpecifierSet(requires_python)
    except InvalidSpecifier:
        return True
    return any(wanted.contains(f"{major}.{minor}.{patch}") for patch in (0, 99))


def _tag_fits(tag: Tag, major: int, minor: int) -> bool:
    """Return whether a wheel tag is compatible with CPython major.minor."""
    found = re.fullmatch(r"(py|cp)(\d)(\d*)", tag.interpreter)
    if found is None or int(found[2]) != major:
        return False
    tagged = int(found[3]) if found[3] else 0
    if found[1] == "py" or tag.abi == "abi3":
        return tagged <= minor
    return tagged == minor
