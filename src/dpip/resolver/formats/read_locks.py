"""Reads the lock files of package tools: what an install from them needs in one environment.

The formats agree on names, versions and hashes, but not on what an environment needs: pylock.toml,
pdm.lock, Pipfile.lock and recent versions of poetry.lock give each package a marker. uv.lock has a
graph of dependencies with markers, which is followed here. All extras and groups are included.
"""

from __future__ import annotations

import json
import re
import tomllib
from itertools import filterfalse
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.resolver.formats.lock_summary import format_of
from dpip.resolver.locations import is_web_url
from dpip.resolver.markers.parser import InvalidMarker
from dpip.resolver.names import normalize
from dpip.simple.model import is_valid_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.resolver.markers.environment import Target


_REMOTE = re.compile(r"[\w+.-]+://|[^/]+@")
"""The beginning of a URL, or of a repository such as `git@git.example:project`."""


class BadLockFile(UsageError):
    """A lock file of another tool is invalid, or in a version that dpip does not know."""

    slug = "bad-lock-file"


class LockedPackage(msgspec.Struct, frozen=True):
    """A package of a lock file that an environment needs."""

    name: str
    """Normalized."""
    version: str
    hashes: tuple[str, ...] = ()
    """Allowed hashes, as `sha256:…`; empty: any file is allowed."""
    index: str = ""
    """URL of the index that the lock names, if it names one."""
    url: str = ""
    """Repository or archive that it comes from instead of an index."""
    is_archive: bool = False
    """Whether `url` is that of an archive on the web."""


class Lock(msgspec.Struct, frozen=True):
    """The packages that an environment needs, and local projects that an install builds."""

    packages: tuple[LockedPackage, ...]
    folders: tuple[str, ...] = ()
    """Relative to the lock file."""
    others: tuple[LockedPackage, ...] = ()
    """Packages for other environments, if the tool reads their metadata when it locks again."""
    virtual: tuple[str, ...] = ()
    """Those of the `folders` of which only the dependencies are installed."""
    source_archives: tuple[str, ...] = ()
    """Names of packages that are built from an archive on this machine."""
    extras: frozenset[tuple[str, str]] = frozenset()
    """Of uv.lock and pdm.lock: the (package, extra) pairs that were asked for, normalized."""


def read(filename: str, text: str, target: Target | None) -> Lock:
    """Read a lock file, whose name says its format (`is_lock`). Raises BadLockFile.

    Without a target, the packages are those of all environments.
    """
    try:
        match format_of(filename):
            case "uv":
                lock = _read_uv(tomllib.loads(text), target)
            case "pipenv":
                lock = _read_pipenv(json.loads(text), target)
            case _:
                lock = _read_marked(tomllib.loads(text), target)
    except (ValueError, msgspec.MsgspecError, RecursionError) as error:
        raise BadLockFile(f"{filename} is invalid: {str(error) or 'nested too deeply'}") from None
    for package in (*lock.packages, *lock.others):
        if not is_valid_name(package.name):
            raise BadLockFile(f"{filename}: {package.name!r} is not the name of a package")
    packages, others = (
        tuple(filterfalse(_is_local, each)) for each in (lock.packages, lock.others)
    )
    local = filter(_is_local, lock.packages)
    archives = tuple(each.name for each in local if each.url and not each.url.endswith(".whl"))
    return replace(lock, packages=packages, others=others, source_archives=archives)


def _is_local(package: LockedPackage) -> bool:
    """Return whether a package is an archive on this machine, so that nothing has to be fetched."""
    place = package.url or package.index
    return place.startswith("file:") or (place != "" and not _REMOTE.match(place))


class _File(msgspec.Struct):
    hash: str = ""
    hashes: dict[str, str] = {}


def _hashes_of(files: Iterable[_File | None]) -> tuple[str, ...]:
    given = filter(None, files)
    return _hashes(x for file in given for x in (file.hash, f"sha256:{file.hashes.get('sha256')}"))


def _hashes(written: Iterable[str]) -> tuple[str, ...]:
    """Return the SHA-256 hashes, which are the only ones that an index page has."""
    return tuple(each.lower() for each in written if re.fullmatch("sha256:[0-9a-fA-F]{64}", each))


def _applies(marker: str, target: Target | None) -> bool:
    """Return whether a marker is true with any extra. An unknown marker is taken for true."""
    if target is None:
        return True
    extras = re.findall(r"extra\s*==\s*['\"]([^'\"]+)", marker)
    try:
        return any(target.matches(marker, extra) for extra in ("", *extras))
    except InvalidMarker:
        return True


# uv


class _UvSource(msgspec.Struct):
    registry: str = ""
    editable: str | None = None
    virtual: str | None = None
    directory: str | None = None
    git: str = ""
    url: str = ""
    path: str = ""

    @property
    def folder(self) -> str | None:
        """The local project, if it is one."""
        return next(
            (each for each in (self.editable, self.virtual, self.directory) if each is not None),
            None,
        )


class _UvDependency(msgspec.Struct):
    name: str
    version: str = ""
    extra: list[str] = []
    marker: str = ""


_UvGroups = dict[str, list[_UvDependency]]


class _UvRequirement(msgspec.Struct):
    name: str
    extras: list[str] = []


class _UvMetadata(msgspec.Struct, rename="kebab"):
    """The requirements of a local project as they were when it was locked."""

    requires_dist: list[_UvRequirement] = []
    requires_dev: dict[str, list[_UvRequirement]] = {}

    def extras(self) -> Iterator[tuple[str, str]]:
        for group in (self.requires_dist, *self.requires_dev.values()):
            yield from ((each.name, extra) for each in group for extra in each.extras)


class _UvPackage(msgspec.Struct, rename="kebab"):
    name: str
    version: str = ""
    source: _UvSource = msgspec.field(default_factory=_UvSource)
    dependencies: list[_UvDependency] = []
    optional_dependencies: _UvGroups = {}
    dev_dependencies: _UvGroups = {}
    sdist: _File | None = None
    wheels: list[_File] = []
    metadata: _UvMetadata = msgspec.field(default_factory=_UvMetadata)


class _UvManifest(msgspec.Struct, rename="kebab"):
    requirements: list[_UvDependency] = []
    dependency_groups: _UvGroups = {}


class _UvLock(msgspec.Struct):
    version: int
    package: list[_UvPackage] = []
    manifest: _UvManifest = msgspec.field(default_factory=_UvManifest)


def _read_uv(parsed: Any, target: Target | None) -> Lock:
    lock = msgspec.convert(parsed, _UvLock)
    if lock.version != 1:
        raise ValueError(f"unknown version {lock.version}")
    by_name: dict[str, list[_UvPackage]] = {}
    for package in lock.package:
        by_name.setdefault(package.name, []).append(package)
    needed: dict[tuple[str, str], _UvPackage] = {}
    seen: set[tuple[str, str, str]] = set()
    # The projects themselves; a locked script has requirements instead.
    local = [package for package in lock.package if package.source.folder is not None]
    waiting = [
        _UvDependency(each.name, each.version, [*each.optional_dependencies]) for each in local
    ]
    waiting += lock.manifest.requirements
    for group in (lock.manifest.dependency_groups, *(each.dev_dependencies for each in local)):
        waiting += (each for dependencies in group.values() for each in dependencies)
    while waiting:
        wanted = waiting.pop()
        if not _applies(wanted.marker, target):
            continue
        for package in by_name.get(wanted.name, ()):
            if wanted.version not in {"", package.version}:
                continue
            needed[package.name, package.version] = package
            for extra in ("", *wanted.extra):
                if (key := (package.name, package.version, extra)) not in seen:
                    seen.add(key)
                    more = package.optional_dependencies.get(extra, [])
                    waiting += more if extra else package.dependencies
    packages = (each for each in needed.values() if each.source.folder is None)
    return Lock(
        tuple(map(_uv_package, packages)),
        tuple(folder for each in local if (folder := each.source.folder) is not None),
        tuple(
            _uv_package(each) for each in lock.package if (each.name, each.version) not in needed
        ),
        tuple(each.source.virtual for each in local if each.source.virtual is not None),
        extras=frozenset(pair for each in local for pair in each.metadata.extras()),
    )


def _uv_package(package: _UvPackage) -> LockedPackage:
    source = package.source
    return LockedPackage(
        normalize(package.name),
        package.version,
        _hashes_of([*package.wheels, package.sdist]),
        source.registry,
        source.git or source.url or source.path,
        is_archive=is_web_url(source.url),
    )


# Formats whose packages have markers


class _Package(msgspec.Struct):
    """A package of poetry.lock, pdm.lock or pylock.toml, whose fields do not contradict."""

    name: str
    version: str = ""
    marker: str = ""
    markers: str | dict[str, str] = ""
    """Of poetry: for the package, or for each group."""
    files: list[_File] = []
    wheels: list[_File] = []
    sdist: _File | None = None
    index: str = ""
    source: dict[str, str] = {}
    dependencies: Any = None
    extras: list[str] | dict[str, Any] = []
    """Of pdm: the list of those that were asked for. Poetry has a table of all that exist."""
    vcs: dict[str, Any] = {}
    archive: dict[str, Any] = {}
    directory: dict[str, Any] = {}
    git: str = ""
    url: str = ""
    path: str = ""

    def applies(self, target: Target | None) -> bool:
        """Return whether an environment needs the package."""
        markers = self.marker or self.markers
        by_group = markers.values() if isinstance(markers, dict) else [markers]
        return any(_applies(marker, target) for marker in by_group)

    def folder(self) -> str | None:
        """Return the directory of a local project."""
        if self.source.get("type") == "directory":
            return self.source.get("url")
        return self.directory.get("path") or (self.path if self.path and not self.files else None)

    def locked(self) -> LockedPackage:
        """Return the package without what concerns the environment."""
        files = [*self.files, *self.wheels, self.sdist, msgspec.convert(self.archive, _File)]
        of_index = self.source.get("type", "legacy") == "legacy"
        url = self.git or self.url or str(self.vcs.get("url") or self.archive.get("url") or "")
        archive = self.url or str(self.archive.get("url", ""))
        if self.source.get("type") == "url":
            archive = self.source.get("url", "")
        return LockedPackage(
            normalize(self.name),
            self.version,
            _hashes_of(files),
            self.index or (self.source.get("url", "") if of_index else ""),
            url if of_index else self.source.get("url", ""),
            is_archive=is_web_url(archive),
        )


class _Packages(msgspec.Struct, rename="kebab"):
    package: list[_Package] = []
    packages: list[_Package] = []
    extras: Any = None
    dependency_groups: Any = None


def _read_marked(parsed: Any, target: Target | None) -> Lock:
    """Read poetry.lock, pdm.lock or pylock.toml."""
    lock = msgspec.convert(parsed, _Packages)
    # pylock.toml has markers such as `"dev" in dependency_groups`, which search this text.
    named = {"extras": str(lock.extras), "dependency_groups": str(lock.dependency_groups)}
    if target is not None:
        target = replace(target, variables={**target.variables, **named})
    listed = [*lock.package, *lock.packages]
    excluded = _excluded_by_dependents(listed, target)
    needed = [
        each for each in listed if each.applies(target) and normalize(each.name) not in excluded
    ]
    folders = tuple(folder for each in needed if (folder := each.folder()) is not None)
    packages = _unique(each.locked() for each in needed if each.folder() is None)
    # Nothing is added to a pylock.toml, which has `packages` instead.
    everything = _unique(each.locked() for each in lock.package if each.folder() is None)
    extras = frozenset(
        (normalize(each.name), normalize(extra))
        for each in needed
        if isinstance(each.extras, list)
        for extra in each.extras
    )
    others = tuple(filterfalse(set(packages).__contains__, everything))
    return Lock(packages, folders, others, extras=extras)


def _excluded_by_dependents(packages: list[_Package], target: Target | None) -> set[str]:
    """Return packages of poetry.lock that others need in other environments only.

    Before version 2, poetry wrote no markers for packages.
    """
    wanted: dict[str, bool] = {}
    for package in packages:
        if package.markers or not isinstance(package.dependencies, dict):
            continue
        for name, written in package.dependencies.items():
            for each in written if isinstance(written, list) else [written]:
                marker = each.get("markers", "") if isinstance(each, dict) else ""
                applies = not isinstance(marker, str) or _applies(marker, target)
                wanted[normalize(name)] = wanted.get(normalize(name), False) or applies
    return {name for name, is_wanted in wanted.items() if not is_wanted}


def _unique(packages: Iterable[LockedPackage]) -> tuple[LockedPackage, ...]:
    """Drop repetitions: pdm lists a package once more for its extras."""
    return tuple(dict.fromkeys(packages))


# pipenv


class _PipenvPackage(msgspec.Struct):
    version: str = ""
    hashes: list[str] = []
    markers: str = ""
    git: str = ""
    file: str = ""
    path: str = ""
    index: str = ""


class _PipenvSource(msgspec.Struct):
    name: str = ""
    url: str = ""


class _PipenvMeta(msgspec.Struct):
    sources: list[_PipenvSource] = []


def _read_pipenv(parsed: Any, target: Target | None) -> Lock:
    tables = msgspec.convert(parsed, dict[str, Any])
    meta = msgspec.convert(tables.pop("_meta", {}), _PipenvMeta)
    # Besides "default" and "develop", a project may have categories of its own.
    categories = msgspec.convert([*tables.values()], list[dict[str, _PipenvPackage]])
    listed = [item for category in categories for item in category.items()]
    needed = [(name, each) for name, each in listed if _applies(each.markers, target)]
    # A source may also be a variable.
    urls = {each.name: each.url if _REMOTE.match(each.url) else "" for each in meta.sources}
    default = next(iter(urls.values()), "")
    return Lock(
        _unique(
            LockedPackage(
                normalize(name),
                each.version.lstrip("="),
                _hashes(each.hashes),
                index=urls.get(each.index, default),
                url=each.git or each.file,
                is_archive=is_web_url(each.file),
            )
            for name, each in needed
            if not each.path
        ),
        tuple(each.path for _, each in needed if each.path),
    )
