"""Which files of a project a mirror keeps. Pure.

A file that is *excluded* has a reason, for `dpip mirror status`. The rules are independent of each
other, except `latest`, which only counts what the others left: "the last two releases for Linux"
means two releases with a file for Linux. It counts for each *target*, a pair of a Python and a
platform, by itself. When the configuration changes, the same rules are applied to the stored pages.
`scope.py` decides which projects are mirrored at all.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import product, starmap
from typing import TYPE_CHECKING

from packaging.specifiers import SpecifierSet
from packaging.tags import Tag

from dpip.base.packages.python_versions import NamedPython
from dpip.base.packages.requires_python import RequiresPython
from dpip.features.mirror.rules.platforms import takes_platform_tag, with_usual_machines
from dpip.simple.filenames import release_of
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from packaging.version import Version

    from dpip.simple.model import File, Project

Excluded = dict[str, str]
"""File name to the reason why it is excluded."""


@dataclass(frozen=True, slots=True)
class _ParsedFile:
    """A file with version and wheel tags from its name; `version` is None if that is invalid."""

    file: File
    version: Version | None = None
    tags: frozenset[Tag] = frozenset()

    def is_in(self, versions: SpecifierSet) -> bool:
        """Return whether the file has a version in a range."""
        return self.version is not None and versions.contains(self.version, prereleases=True)


def _parse(file: File) -> _ParsedFile:
    release, wheel = release_of(file.filename), wheel_name(file.filename)
    if release is None:
        return _ParsedFile(file)
    if wheel is None:
        return _ParsedFile(file, release[1])
    tags = starmap(Tag, wheel.tags())
    return _ParsedFile(file, release[1], frozenset(tags))


@dataclass(frozen=True, slots=True)
class Required:
    """Releases of a project that a requirements file or a lock file asks for."""

    name: str
    """Normalized."""
    specifier: SpecifierSet = field(default_factory=SpecifierSet)
    hashes: frozenset[str] = frozenset()
    """SHA-256 of the files, in hexadecimal; empty: any."""
    root: str = ""
    """The requirement to resolve for its dependencies; a lock file lists those itself."""


@dataclass(frozen=True, slots=True)
class Filters:
    """The rules about files, named as in mirror.toml. One that is None excludes nothing."""

    versions: Mapping[str, SpecifierSet] = field(default_factory=dict)
    """Version ranges by normalized project name, such as `{"django": ">=4.2"}`."""
    required: Mapping[str, Sequence[Required]] = field(default_factory=dict)
    """Of the projects that files name, the releases that any of them asks for."""
    prereleases: bool = True
    sdists: bool = True
    max_size: int | None = None
    """In bytes. Files of unknown size are kept."""
    platforms: Sequence[str] | None = None
    """Machines, systems and patterns of platform tags: see `platforms.py`."""
    pythons: Sequence[str] | None = None
    """Versions of CPython, such as "3.12"."""
    latest: int | None = None

    def excludes(self, project: Project) -> Excluded:
        """Return every file of the project that is excluded, with a reason."""
        excluded: Excluded = {}
        left: list[_ParsedFile] = []
        for parsed in map(_parse, project.files):
            if reason := self._reason(project.name, parsed):
                excluded[parsed.file.filename] = reason
            else:
                left.append(parsed)
        if self.latest is not None:
            newest: set[Version] = set()
            for of_target in self._by_target(left):
                newest |= _newest(of_target, self.latest)
            older = (parsed.file.filename for parsed in left if parsed.version not in newest)
            excluded |= dict.fromkeys(older, f"not among the newest {self.latest}")
        return excluded

    @property
    def targets(self) -> list[tuple[str | None, str | None]]:
        """Each Python with each platform. None stands for any, if the rules name none."""
        pythons: Sequence[str | None] = self.pythons or ()
        platforms: Sequence[str | None] = with_usual_machines(self.platforms or ())
        return list(product(pythons or [None], platforms or [None]))

    def files_by_target(self, files: Iterable[File]) -> Iterator[list[File]]:
        """Yield for each target the files that it can install."""
        for of_target in self._by_target([_parse(file) for file in files]):
            yield [parsed.file for parsed in of_target]

    def _by_target(self, files: Sequence[_ParsedFile]) -> Iterator[list[_ParsedFile]]:
        for python, platform in self.targets:
            yield [
                parsed
                for parsed in files
                if (python is None or _is_for_python(parsed, python))
                and (platform is None or _is_for_platform(parsed, [platform]))
            ]

    def _reason(self, project: str, parsed: _ParsedFile) -> str | None:
        """Return why a file is excluded, whatever the other files are; None if it is not."""
        file, versions = parsed.file, self.versions.get(project)
        if versions is not None and not parsed.is_in(versions):
            return f"outside {versions}"
        if not self.prereleases and parsed.version is not None and parsed.version.is_prerelease:
            return "a pre-release"
        if not self.sdists and not file.is_wheel:
            return "a source distribution"
        if self.max_size is not None and (file.size or 0) > self.max_size:
            return f"larger than {self.max_size} bytes"
        if self.platforms is not None and not _is_for_platform(parsed, self.platforms):
            return "for another platform"
        if self.pythons is not None and not any(
            _is_for_python(parsed, one) for one in self.pythons
        ):
            return "for another Python"
        if project in self.required:
            return _why_not_required(parsed, self.required[project])
        return None


def _why_not_required(parsed: _ParsedFile, required: Sequence[Required]) -> str | None:
    """Return why a file meets none of the requirements for its project, or None."""
    # Without a specifier, a requirement also takes a file whose version cannot be read.
    matching = [each for each in required if not each.specifier or parsed.is_in(each.specifier)]
    if not matching:
        return f"outside {' or '.join(dict.fromkeys(str(each.specifier) for each in required))}"
    sha256 = parsed.file.sha256
    if sha256 and all(each.hashes and sha256 not in each.hashes for each in matching):
        return "not in the lock file"
    return None


def _newest(files: Sequence[_ParsedFile], count: int) -> set[Version]:
    """Return the newest releases among some files.

    As for installers, pre-releases and yanked releases count only if there are no others.
    """
    usable = [parsed for parsed in files if parsed.file.yanked is None] or files
    versions = sorted({p.version for p in usable if p.version is not None}, reverse=True)
    final = [version for version in versions if not version.is_prerelease]
    return set((final or versions)[:count])


def _is_for_platform(parsed: _ParsedFile, wanted: Iterable[str]) -> bool:
    """Return True for pure Python wheels, sdists, and wheels for one of the platforms."""
    platforms = {tag.platform for tag in parsed.tags}
    if not platforms or "any" in platforms:
        return True
    return any(takes_platform_tag(name, tag) for name in wanted for tag in platforms)


def _is_for_python(parsed: _ParsedFile, python: str) -> bool:
    if not _pip_admits(parsed.file.requires_python, python):
        return False
    named = NamedPython.parse(python)
    return not parsed.tags or any(_tag_fits(tag, named.major, named.minor) for tag in parsed.tags)


@lru_cache(maxsize=4096)
def _pip_admits(requires_python: str | None, python: str) -> bool:
    return RequiresPython.parse(requires_python).admits_any_patch_as_pip(python)


def _tag_fits(tag: Tag, major: int, minor: int) -> bool:
    """Return whether a wheel tag is compatible with CPython major.minor."""
    match = re.fullmatch(r"(py|cp)(\d)(\d*)", tag.interpreter)
    if match is None or int(match[2]) != major:
        return False
    tagged = int(match[3]) if match[3] else 0
    if match[1] == "py" or tag.abi in {"abi3", "abi3t"}:
        return tagged <= minor
    return tagged == minor
