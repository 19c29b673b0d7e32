"""Parses the lock files of package tools. This module has the one reader of each format.

Each format has a schema, which names only the keys that dpip uses and ignores all others. So a file
that its own tool accepts is not refused. `packaging.pylock` is too strict for that: it enforces all
of PEP 751, and uv does not. It is asked only what pip would do with a lock (`select_as_pip`).

Each schema turns its packages into `LockedPackage`, which is the same for all formats.
`projects/files.py` returns all of them, and `read_locks.py` those that one environment needs.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, unquote

import msgspec
from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.files import toml
from dpip.base.packages.hashes import DIGITS, InvalidHash, checked_digest
from dpip.base.system.names import subdirectory_parts
from dpip.resolver.locations import check_fragment, is_web_url
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.tools import format_of

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterable, Iterator, Mapping

REMOTE = re.compile(r"[\w+.-]+://|[^/]+@")
"""The beginning of a URL, or of a repository such as `git@git.example:project`."""


class BadLockFile(UsageError):
    """A lock file of another tool is invalid, or in a version that dpip does not know."""

    slug = "bad-lock-file"


class LockedFile(msgspec.Struct, frozen=True):
    """A wheel or a source archive in a lock file. What the format does not record is empty."""

    filename: str
    """The name without percent-encoding, such as "lamp-1.0+cpu-py3-none-any.whl"."""
    url: str
    """The URL as it is written, so it may have credentials."""
    sha256: str
    """The hash in lower-case hexadecimal."""


class LockedRepository(msgspec.Struct, frozen=True):
    """The git repository of a locked package. Only its subdirectory has been checked."""

    url: str
    """The URL without the revision. It may have credentials."""
    commit: str
    """The locked commit; empty if the lock file has none."""
    subdirectory: str = ""
    """The folder of the project in the repository; empty for its root."""
    revision: str | None = None
    """The branch, tag or commit as required; empty for the default branch, None if unknown."""


class LockedPackage(msgspec.Struct, frozen=True):
    """A package of a lock file, in any format."""

    name: str
    """The normalized name (PEP 503)."""
    version: str
    """The version as it is written; empty if the lock file has none."""
    files: tuple[LockedFile, ...] = ()
    """The files of the package, for all platforms."""
    index: str = ""
    """URL of the index that the lock names, if it names one."""
    url: str = ""
    """The repository or the archive that the package comes from; empty if that is an index."""
    archive: str = ""
    """The URL or the path of its archive; empty for a package from an index or a repository."""
    repository: LockedRepository | None = None
    """Its repository and commit, if it comes from git."""
    subdirectory: str = ""
    """The folder of the project in its `archive`; empty for the root."""

    def check(self) -> None:
        """Raise ValueError if the name, a subdirectory or a hash in a URL is invalid."""
        if not is_valid_name(self.name):
            raise ValueError(f"{self.name[:100]!a} is not the name of a package")
        subdirectory_parts(self.subdirectory)
        if self.repository:
            subdirectory_parts(self.repository.subdirectory)
        for url in (self.url, *(file.url for file in self.files)):
            if "#" in url:
                check_fragment(url)

    @property
    def hashes(self) -> tuple[str, ...]:
        """The allowed hashes, as `sha256:…`. If there are none, any file is allowed."""
        return tuple(f"sha256:{file.sha256}" for file in self.files if file.sha256)

    @property
    def is_archive(self) -> bool:
        """Whether `url` is that of an archive on the web."""
        return is_web_url(self.archive)


class FileEntry(msgspec.Struct):
    """A wheel or a source archive as a lock file writes it.

    It has the keys of all formats: each uses some of `name`, `file` and `filename` for the name,
    and `hash` or `hashes`. `locked` gives the one form that dpip uses.
    """

    name: str = ""
    file: str = ""
    filename: str = ""
    url: str = ""
    path: str = ""
    hash: str = ""
    hashes: dict[str, str] = {}
    subdirectory: str = ""

    def __post_init__(self) -> None:
        """Put all usable hashes into `hashes`, in lower case. Raises InvalidHash."""
        claimed = dict(self.hashes)
        if self.hash:
            algorithm, colon, digest = self.hash.partition(":")
            if not (colon and algorithm.replace("_", "").isalnum()):
                raise InvalidHash("invalid hash: it must have the form ALGORITHM:DIGEST")
            claimed[algorithm] = digest
        # An empty digest is an error here. On a page (`checked_hashes`), it counts as no hash.
        self.hashes = {}
        for written, digest in claimed.items():
            algorithm = written.lower()
            if algorithm in DIGITS:
                self.hashes[algorithm] = checked_digest(algorithm, digest)

    def locked(self) -> LockedFile:
        """Return the file with its SHA-256, which is the only hash that an index page has."""
        url_without_query = self.url.partition("#")[0].partition("?")[0]
        path = unquote(url_without_query) or self.path
        filename = self.name or self.file or self.filename or path.rpartition("/")[2]
        return LockedFile(filename, self.url, self.hashes.get("sha256", ""))


def _locked_files(entries: Iterable[FileEntry | None]) -> tuple[LockedFile, ...]:
    return tuple(entry.locked() for entry in entries if entry is not None)


# uv.lock


class _UvSource(msgspec.Struct, frozen=True):
    registry: str = ""
    editable: str | None = None
    virtual: str | None = None
    directory: str | None = None
    git: str = ""
    url: str = ""
    path: str = ""
    subdirectory: str = ""

    @property
    def folder(self) -> str | None:
        """The folder of the package if it is a local project, or else None."""
        folders = (self.editable, self.virtual, self.directory)
        return next((folder for folder in folders if folder is not None), None)

    def repository(self) -> LockedRepository | None:
        """Return the parts of `git`, which is like `URL?subdirectory=lib&tag=v1#COMMIT`."""
        if not self.git:
            return None
        address, _, commit = self.git.partition("#")
        url, _, query = address.partition("?")
        fields = dict(parse_qsl(query))
        revision = fields.get("rev") or fields.get("tag") or fields.get("branch", "")
        return LockedRepository(url, commit, fields.get("subdirectory", ""), revision)


class UvDependency(msgspec.Struct):
    """An edge in the graph of uv.lock. It has a version and a source if the name is ambiguous."""

    name: str
    version: str = ""
    source: _UvSource | None = None
    extra: list[str] = []
    """The extras that are asked of the package."""
    extras: list[str] = []
    """The same as `extra`, in the table `[manifest]`. The edges there never have a version."""
    marker: str = ""


_UvGroups = dict[str, list[UvDependency]]


class _UvRequirement(msgspec.Struct):
    name: str
    extras: list[str] = []


class _UvMetadata(msgspec.Struct, rename="kebab"):
    """The requirements of a local project as they were when it was locked."""

    requires_dist: list[_UvRequirement] = []
    requires_dev: dict[str, list[_UvRequirement]] = {}

    def extras(self) -> Iterator[tuple[str, str]]:
        """Yield the (package, extra) pairs that the requirements ask for."""
        for requirements in (self.requires_dist, *self.requires_dev.values()):
            for requirement in requirements:
                yield from ((requirement.name, extra) for extra in requirement.extras)


class UvPackage(msgspec.Struct, rename="kebab"):
    """A package of uv.lock."""

    name: str
    version: str = ""
    source: _UvSource = msgspec.field(default_factory=_UvSource)
    resolution_markers: list[str] = []
    """The environments that get this version, if the lock has others too."""
    dependencies: list[UvDependency] = []
    optional_dependencies: _UvGroups = {}
    dev_dependencies: _UvGroups = {}
    sdist: FileEntry | None = None
    wheels: list[FileEntry] = []
    metadata: _UvMetadata = msgspec.field(default_factory=_UvMetadata)

    @property
    def key(self) -> Hashable:
        """What identifies the package. Two indexes may have other files of the same version."""
        return self.name, self.version, self.source

    def folder(self) -> str | None:
        """Return the folder of the package if it is a local project, or else None."""
        return self.source.folder

    def locked(self) -> LockedPackage:
        """Return the package in the form that all formats share."""
        source = self.source
        return LockedPackage(
            normalize(self.name),
            self.version,
            _locked_files([self.sdist, *self.wheels]),
            index=source.registry,
            url=source.git or source.url or source.path,
            archive=source.url or source.path,
            repository=source.repository(),
            subdirectory=source.subdirectory,
        )


class _UvManifest(msgspec.Struct, rename="kebab"):
    members: list[str] = []
    requirements: list[UvDependency] = []
    dependency_groups: _UvGroups = {}


class UvConflict(msgspec.Struct, frozen=True):
    """An extra or a group of a local project that cannot be installed with certain others."""

    package: str = ""
    extra: str = ""
    group: str = ""

    @property
    def in_markers(self) -> str:
        """The name under which the markers of the lock file have this extra or group."""
        kind = "extra" if self.extra else "group"
        return f"{kind}-{len(self.package)}-{self.package}-{self.extra or self.group}"


class UvLock(msgspec.Struct):
    """A uv.lock, or the lock file of a script."""

    version: int | None = None
    packages: list[UvPackage] = msgspec.field(default_factory=list, name="package")
    manifest: _UvManifest = msgspec.field(default_factory=_UvManifest)
    conflicts: list[list[UvConflict]] = []


# pylock.toml: https://packaging.python.org/en/latest/specifications/pylock-toml/


class _PylockVcs(msgspec.Struct, rename="kebab"):
    type: str = "git"
    url: str = ""
    path: str = ""
    requested_revision: str = ""
    commit_id: str = ""
    subdirectory: str = ""


class _PylockDirectory(msgspec.Struct):
    path: str = ""
    editable: bool = False
    subdirectory: str = ""


class PylockPackage(msgspec.Struct):
    """A package of pylock.toml."""

    name: str
    version: str = ""
    marker: str = ""
    index: str = ""
    sdist: FileEntry | None = None
    wheels: list[FileEntry] = []
    archive: FileEntry | None = None
    vcs: _PylockVcs | None = None
    directory: _PylockDirectory = msgspec.field(default_factory=_PylockDirectory)

    def folder(self) -> str | None:
        """Return the folder of the package if it is a local project, or else None."""
        return self.directory.path or None

    def _links_folder(self) -> str | None:
        """Return the folder of --find-links that has the files, if they all have only a path."""
        files = self.file_entries()
        have_only_paths = all(file.path and not file.url for file in files)
        if self.archive or not files or not have_only_paths:
            return None
        return files[0].path.rpartition("/")[0] or "."

    def file_entries(self) -> list[FileEntry]:
        """Return the files of the package as they are written."""
        return [file for file in (self.archive, self.sdist, *self.wheels) if file is not None]

    def locked(self) -> LockedPackage:
        """Return the package in the form that all formats share."""
        archive = self.archive or FileEntry()
        archive_location = archive.url or archive.path
        repository = None
        if (vcs := self.vcs) and vcs.type == "git":
            repository = LockedRepository(
                vcs.url or vcs.path, vcs.commit_id, vcs.subdirectory, vcs.requested_revision or None
            )
        return LockedPackage(
            normalize(self.name),
            self.version,
            _locked_files(self.file_entries()),
            index=self.index or self._links_folder() or "",
            url=self.vcs.url if self.vcs else archive_location,
            archive=archive_location,
            repository=repository,
            subdirectory=archive.subdirectory,
        )


class Pylock(msgspec.Struct, rename="kebab"):
    """A pylock.toml."""

    lock_version: str = ""
    requires_python: str = ""
    environments: list[str] = []
    packages: list[PylockPackage] = []
    extras: list[str] = []
    dependency_groups: list[str] = []
    default_groups: list[str] = []


# poetry.lock


class _OldMetadata(msgspec.Struct):
    """Old versions of poetry and pdm list the files of all packages in `[metadata.files]`."""

    files: dict[str, list[FileEntry]] = {}


class _PoetrySource(msgspec.Struct):
    type: str = "legacy"
    """An index has the type "legacy"."""
    url: str = ""
    reference: str | None = None
    resolved_reference: str = ""
    subdirectory: str = ""


class PoetryPackage(msgspec.Struct):
    """A package of poetry.lock."""

    name: str
    version: str = ""
    marker: str = ""
    markers: str | dict[str, str] = ""
    """One marker for the package, or one for each group. The oldest files have `marker`."""
    groups: list[str] = []
    """The groups that need the package. Only poetry 2 and later write these and `markers`."""
    optional: bool = False
    """Whether only extras of the project need the package."""
    files: list[FileEntry] = []
    source: _PoetrySource = msgspec.field(default_factory=_PoetrySource)
    dependencies: dict[str, Any] = {}

    def folder(self) -> str | None:
        """Return the folder of the package if it is a local project, or else None."""
        return self.source.url if self.source.type == "directory" else None

    def locked(self) -> LockedPackage:
        """Return the package in the form that all formats share."""
        source = self.source
        package = LockedPackage(normalize(self.name), self.version, _locked_files(self.files))
        match source.type:
            case "legacy":
                return replace(package, index=source.url)
            case "url" | "file":
                return replace(
                    package, url=source.url, archive=source.url, subdirectory=source.subdirectory
                )
            case "git":
                git = LockedRepository(
                    source.url, source.resolved_reference, source.subdirectory, source.reference
                )
                return replace(package, url=source.url, repository=git)
        return replace(package, url=source.url)


class PoetryLock(msgspec.Struct):
    """A poetry.lock."""

    packages: list[PoetryPackage] = msgspec.field(default_factory=list, name="package")
    metadata: _OldMetadata = msgspec.field(default_factory=_OldMetadata)

    def __post_init__(self) -> None:
        for package in self.packages:
            # `pop` gives each list to one package only. Otherwise a small lock that repeats a name
            # could become a huge result.
            package.files += self.metadata.files.pop(package.name, [])


# pdm.lock


class PdmPackage(msgspec.Struct):
    """A package of pdm.lock. It is listed once more for the `extras` that were asked of it."""

    name: str
    version: str = ""
    marker: str = ""
    extras: list[str] = []
    groups: list[str] = []
    files: list[FileEntry] = []
    url: str = ""
    path: str = ""
    git: str = ""
    ref: str = ""
    revision: str = ""
    subdirectory: str = ""

    def folder(self) -> str | None:
        """Return the folder of the package if it is a local project, or else None."""
        return self.path if self.path and not self.files else None

    def locked(self) -> LockedPackage:
        """Return the package in the form that all formats share."""
        repository = LockedRepository(self.git, self.revision, self.subdirectory, self.ref)
        archive = self.url or (self.path if self.files else "")
        return LockedPackage(
            normalize(self.name),
            self.version,
            _locked_files(self.files),
            url=self.git or archive,
            archive=archive,
            repository=repository if self.git else None,
            subdirectory="" if self.git else self.subdirectory,
        )


class PdmLock(msgspec.Struct):
    """A pdm.lock."""

    packages: list[PdmPackage] = msgspec.field(default_factory=list, name="package")
    metadata: _OldMetadata = msgspec.field(default_factory=_OldMetadata)

    def __post_init__(self) -> None:
        for package in self.packages:
            package.files += self.metadata.files.pop(f"{package.name} {package.version}", [])


# Pipfile.lock


class PipenvPackage(msgspec.Struct):
    """A package of Pipfile.lock. `_parse_pipenv` fills in `name`, `category` and `index_url`."""

    name: str = ""
    version: str = ""
    marker: str | None = msgspec.field(default=None, name="markers")
    hashes: list[str] = []
    index: str | None = None
    index_url: str = ""
    category: str = ""
    file: str = ""
    path: str = ""
    git: str = ""
    ref: str = ""
    subdirectory: str = ""

    def folder(self) -> str | None:
        """Return the folder of the package if it is a local project, or else None."""
        return self.path or None

    def locked(self) -> LockedPackage:
        """Return the package in the form that all formats share."""
        repository = LockedRepository(self.git.removeprefix("git+"), self.ref, self.subdirectory)
        return LockedPackage(
            normalize(self.name),
            self.version.lstrip("="),
            _locked_files(FileEntry(hash=digest) for digest in self.hashes),
            index=self.index_url,
            url=self.git or self.file,
            archive=self.file,
            repository=repository if self.git else None,
            subdirectory="" if self.git else self.subdirectory,
        )


class _PipenvSource(msgspec.Struct):
    name: str = ""
    url: str = ""


class _PipenvMeta(msgspec.Struct):
    sources: list[_PipenvSource] = []


class PipenvLock(msgspec.Struct):
    """A Pipfile.lock, with the packages of all its categories."""

    packages: list[PipenvPackage]


def _parse_pipenv(text: str) -> PipenvLock:
    """Parse a Pipfile.lock, and give each package its name, its category and its index."""
    tables = msgspec.convert(json.loads(text), dict[str, Any])
    meta = msgspec.convert(tables.pop("_meta", {}), _PipenvMeta)
    # Besides "default" and "develop", a project may have categories of its own.
    categories = msgspec.convert(tables, dict[str, dict[str, PipenvPackage]])
    # A source that is a variable in place of a URL gets "", like an index that is not named.
    urls = {source.name: source.url if REMOTE.match(source.url) else "" for source in meta.sources}
    default_url = next(iter(urls.values()), "")
    packages = []
    for category, by_name in categories.items():
        for name, package in by_name.items():
            index_url = urls.get(package.index or "", default_url)
            packages.append(replace(package, name=name, category=category, index_url=index_url))
    return PipenvLock(packages)


# All formats


def parse_pylock(text: str) -> Pylock:
    """Parse a pylock.toml, whatever its name is. Raises ValueError."""
    try:
        lock = msgspec.convert(toml.parse(text), Pylock)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None
    for package in lock.packages:
        package.locked().check()
    return lock


class SelectedPackage(msgspec.Struct, frozen=True):
    """A package that pip installs from a pylock.toml."""

    name: str
    """The normalized name (PEP 503)."""
    version: str
    """The version; empty if the lock file has none."""
    file: FileEntry | None = None
    """Its wheel or source archive; None for a folder, a repository or an archive by URL."""
    size: int | None = None
    """The size of `file` in bytes, if the lock file has it."""


def select_as_pip(
    text: str, markers: Mapping[str, str], tags: Iterable[str]
) -> list[SelectedPackage]:
    """Return the packages of a pylock.toml that pip installs in an environment.

    pip leaves it to `packaging.pylock` whether a lock is valid and which entries apply. So this
    asks the same library, and raises ValueError for a lock that pip refuses. That is an
    InvalidHash if pip would notice the error only after its download, and UnsafePath for a
    subdirectory that leads outside.

    `markers` has the values of the environment markers (PEP 508). `tags` are the supported wheel
    tags, such as "py3-none-any", the best one first.
    """
    from packaging import pylock  # noqa: PLC0415 - slow, rarely needed
    from packaging.tags import Tag  # noqa: PLC0415 - the same

    try:
        lock = pylock.Pylock.from_dict(toml.parse_as_pip(text))
        compatible = [Tag(*tag.split("-")) for tag in tags]
        chosen = list(lock.select(environment=markers, tags=compatible))  # type: ignore[arg-type]
    except (pylock.PylockValidationError, pylock.PylockSelectError) as error:
        raise ValueError(str(error)) from None
    selected = []
    for package, file in chosen:
        entry, size = None, None
        if isinstance(file, pylock.PackageWheel | pylock.PackageSdist):
            url, path = file.url or "", file.path or ""
            size = file.size
            entry = FileEntry(name=file.filename, url=url, path=path, hashes=dict(file.hashes))
        else:
            # Neither result is needed: these two calls only raise an error for an invalid value.
            subdirectory_parts(file.subdirectory or "")
            if isinstance(file, pylock.PackageArchive):
                FileEntry(hashes=dict(file.hashes))
        selected.append(SelectedPackage(package.name, str(package.version or ""), entry, size))
    return selected


AnyLock = UvLock | Pylock | PoetryLock | PdmLock | PipenvLock


def parse(filename: str, text: str) -> AnyLock:
    """Parse and check a lock file by the schema that its name stands for. Raises BadLockFile."""
    try:
        return _parse(format_of(filename), text)
    except (ValueError, msgspec.MsgspecError, RecursionError) as error:
        raise BadLockFile(f"{filename} is invalid: {str(error) or 'nested too deeply'}") from None


def _parse(lock_format: str, text: str) -> AnyLock:
    """Parse and check a lock file by its `Tool.lock_format`; "" for a name that no tool has."""
    lock: AnyLock
    match lock_format:
        case "uv":
            lock = msgspec.convert(toml.parse(text), UvLock)
        case "poetry":
            lock = msgspec.convert(toml.parse(text), PoetryLock)
        case "pdm":
            lock = msgspec.convert(toml.parse(text), PdmLock)
        case "pipenv":
            lock = _parse_pipenv(text)
        case "pylock" | "":
            return parse_pylock(text)
        case other:
            raise NotImplementedError(
                f"a tool names the lock format {other!r}, which has no schema"
            )
    for package in lock.packages:
        package.locked().check()
    return lock
