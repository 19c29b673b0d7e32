"""Facts: the index pages and package metadata that the solver reads.

The solver is synchronous and does no I/O. When a fact is missing it stops and returns a
`FactRequest`: the facts that it needs now, and those that it will probably need next. The caller
fetches them, in any order, and runs the solver again:

    solve → FactRequest → fetch → solve → … → Solution | Impossible

The solver's decisions depend on the facts only, not on the order in which they arrive. For this
to hold, a `Facts` must return the same fact for the same argument during a whole run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, Protocol

import msgspec

from dpip.base.packages.hashes import ALL_DIGITS, checked_digest

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.base.errors import DpipError
    from dpip.simple.model import DroppedFile

FileKind = Literal["wheel", "sdist"]


class CandidateFile(msgspec.Struct, frozen=True):
    """A file of a release, as listed on an index page (PEP 503, 592, 658, 691, 700).

    Making one raises InvalidHash unless all its hashes are valid, see `base/packages/hashes.py`.
    """

    filename: str
    """The name of the file without a folder, such as "lamp-1.0.tar.gz"."""
    url: str
    """The absolute URL from which it is downloaded."""
    kind: FileKind
    """Such as "wheel" or "sdist"."""
    sha256: str | None = None
    """The SHA-256 of the file in hexadecimal; None if the index does not say."""
    size: int | None = None
    """Bytes."""
    requires_python: str = ""
    """The supported Python versions, such as ">=3.9"; empty for all."""
    yanked: str | None = None
    """The reason, which may be empty; None if the file is not yanked."""
    upload_time: float | None = None
    """Seconds since the epoch, UTC."""
    metadata_sha256: str | None = None
    """None if the index offers no metadata file, empty if it gives no hash for it."""
    index: str = ""
    """Base URL of the index that listed it."""
    other_hashes: tuple[tuple[str, str], ...] = ()
    """The algorithms and digests that are listed besides a SHA-256."""
    is_from_find_links: bool = False
    """Whether `--find-links` has listed it. Then the `index` has listed only the project."""

    def __post_init__(self) -> None:
        if self.sha256:
            msgspec.structs.force_setattr(self, "sha256", checked_digest("sha256", self.sha256))
        if self.metadata_sha256:
            digest = checked_digest("sha256", self.metadata_sha256)
            msgspec.structs.force_setattr(self, "metadata_sha256", digest)
        if self.other_hashes:
            others = tuple(
                (name, checked_digest(name, each, ALL_DIGITS)) for name, each in self.other_hashes
            )
            msgspec.structs.force_setattr(self, "other_hashes", others)


class ProjectPage(msgspec.Struct, frozen=True):
    """The versions and files of a project.

    `files[i]` are the files of `versions[i]`, possibly decoded on access. Files with an invalid
    name are left out.
    """

    name: str
    """Normalized (PEP 503)."""
    versions: tuple[str, ...]
    """Normalized (PEP 440), newest first, without duplicates."""
    files: Sequence[tuple[CandidateFile, ...]]
    """One tuple for each of the `versions`, in the same order."""
    index_ranks: dict[str, int] | None = None
    """For a page that is merged from several indexes: versions on an index with a lower number are
    tried first, and each version comes from one index. None if indexes do not matter."""
    dropped: tuple[DroppedFile, ...] = ()
    """The files that are listed with an invalid hash. Their versions are valid and normalized."""
    is_index_by_index: bool = False
    """Whether all versions of an index are tried before the next index, even its pre-releases. A
    version then comes from the first index that lists it, even if it is unusable there."""


class Requirement(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """A dependency specifier (PEP 508), parsed."""

    name: str
    """Normalized."""
    specifier: str = ""
    """PEP 440, comma separated, without spaces."""
    extras: tuple[str, ...] = ()
    """Normalized and sorted."""
    marker: str = ""
    """An environment marker (PEP 508), such as `os_name == "nt"`; empty is always true."""
    url: str = ""
    """The URL after `@` in a direct reference; otherwise empty."""

    def __str__(self) -> str:
        extras = f"[{','.join(self.extras)}]" if self.extras else ""
        where = f" @ {self.url}" if self.url else self.specifier
        return f"{self.name}{extras}{where}{f' ; {self.marker}' if self.marker else ''}"


class Dependencies(msgspec.Struct, frozen=True, array_like=True):
    """The dependency fields of a file's core metadata.

    The cache has these fields and those of `Requirement` by position, so a change needs a new
    `SCHEMA` (`base/files/cache_directory.py`).
    """

    name: str
    """The normalized name of the project (PEP 503)."""
    version: str
    """The normalized version (PEP 440)."""
    requires: tuple[Requirement, ...] = ()
    """Requires-Dist, for all extras and environments."""
    extras: tuple[str, ...] = ()
    """Provides-Extra, normalized."""
    requires_python: str = ""
    """The supported Python versions, such as ">=3.9"; empty for all."""
    repaired: tuple[str, ...] = ()
    """Invalid requirements, each as written and as it was read."""


class PackageSource(msgspec.Struct, frozen=True):
    """Where a project says that a package comes from: one of `url`, `index` and `problem`."""

    name: str
    """Normalized; may be a shell pattern."""
    origin: str
    """Where it is written, such as "pyproject.toml, line 12"."""
    url: str = ""
    """As in a direct reference."""
    index: str = ""
    """The URL of the only index that is asked for it."""
    problem: str = ""
    """Why dpip cannot follow it. That is an error only if the package is needed."""
    written: str = ""
    """`url` or `index` for other machines, if that differs: see `resolver/locations.py`."""
    marker: str = ""
    """The environments in which this source applies (PEP 508); empty for all."""
    editable: bool = False
    """Whether it is installed in editable mode, as with `-e`."""
    only_dependencies: bool = False
    """What it requires is installed, but not the project itself."""
    is_from_repository: bool = False
    """Whether a git dependency has named it, and not one of the user's own files."""

    @property
    def place(self) -> str:
        """The URL or the index."""
        return self.url or self.index


class DirectReference(msgspec.Struct, frozen=True):
    """The package found at a URL, a path or a repository."""

    url: str
    """That of the requirement."""
    file: CandidateFile
    """The archive; for a directory or a repository, its URL without a hash."""
    dependencies: Dependencies
    """Its name, version and requirements, from its metadata."""
    sources: tuple[PackageSource, ...] = ()
    """Those that a directory or a repository names for its own requirements."""
    editable: bool = False
    """Whether it is installed in editable mode, as with `-e`."""
    written: str = ""
    """Its URL or path as the user wrote it: perhaps relative, or with variables."""
    only_dependencies: bool = False
    """What it requires is installed, but not the project itself."""

    @property
    def name(self) -> str:
        """The normalized name of the project."""
        return self.dependencies.name


def page_key(name: str, index: str) -> str:
    """Return what stands in place of a project's name, to ask for its page on one index.

    `name` is normalized. `index` is a URL, or "" for the default indexes.
    """
    return f"{name} {index}" if index else name


def split_page_key(key: str) -> tuple[str, str]:
    """Return the name in a page key, and its index; "" stands for the default indexes."""
    name, _, index = key.partition(" ")
    return name, index


Cause = Literal[
    "not-found", "offline", "refused", "broken", "invalid", "build-failed", "needs-build"
]
"""Why a fact is unavailable. "invalid" is final: the metadata was read and has an error.

"needs-build" is for a direct reference whose build would be needed while builds are turned off.
"""


class UnavailableFact(msgspec.Struct, frozen=True):
    """A fact that cannot be fetched in this run. Without an `error`, the solver goes on."""

    cause: Cause
    """The kind of failure, by which an explanation chooses its words."""
    detail: str = ""
    """One line for the error message, such as the error of the last source that was tried."""
    is_forbidden: bool = False
    """Whether an index has hidden the project or file, as with 403, without asking for a login."""
    error: DpipError | None = None
    """Ends the search if it needs this release, and can read no other file of it."""
    names_project: bool = False
    """Whether `detail` is a whole clause about the project, such as "lamp is not stored"."""


NOT_ON_INDEX = UnavailableFact("refused", "the index that is its source does not have it")
"""In place of the page for a `page_key`, if the index says that it has no such project."""


class Facts(Protocol):
    """The facts fetched so far. A method returns None for a fact that was not fetched yet."""

    def project(self, name: str) -> ProjectPage | UnavailableFact | None:
        """Return the page of a normalized project name, or of a `page_key`.

        None means that it has not been fetched yet.
        """
        ...

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact | None:
        """Return the dependencies of a listed file."""
        ...

    def direct(self, url: str) -> DirectReference | UnavailableFact | None:
        """Return the package at the absolute URL of an archive, a folder or a repository."""
        ...


class FollowUp(Protocol):
    """Predicts what the solver will need after a fact that has just arrived."""

    def next_file(self, key: str, /) -> CandidateFile | None:
        """Return the file whose metadata will be needed after the page of a name or `page_key`."""
        ...

    def next_projects(self, record: Dependencies | UnavailableFact, /) -> Iterable[str]:
        """Return the pages that will be needed after the metadata of a file."""
        ...


class FactRequest(msgspec.Struct, frozen=True):
    """Facts that the solver needs, in order of need and without duplicates.

    All but the `guesses` and `ahead` must be known, if only as UnavailableFact, before the solver
    can continue. `ahead` are files that it may need later, which are not worth waiting for.
    """

    projects: tuple[str, ...] = ()
    """The normalized names or page keys whose pages are needed."""
    metadata: tuple[CandidateFile, ...] = ()
    """The files whose dependencies are needed."""
    direct: tuple[Requirement, ...] = ()
    """The direct references that have to be read: each URL, with its name if that is known."""
    ahead: tuple[CandidateFile, ...] = ()
    follow_up: FollowUp | None = None
    """Predicts further requests from each fact that arrives. Its use is optional."""
    guesses: frozenset[str] = frozenset()
    """The `projects`, and the URLs of `metadata`, that are only predicted. These may fail."""

    def __bool__(self) -> bool:
        return bool(self.projects or self.metadata or self.direct)


def is_pin(requirement: Requirement) -> bool:
    """Return whether a requirement has `==` or `===` without a wildcard.

    Other bounds may stand beside the pin, as in `>=1,==1.2`.
    """
    parts = requirement.specifier.split(",")
    return any(part.startswith("==") and not part.endswith("*") for part in parts)
