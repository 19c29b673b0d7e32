"""Data model of the Simple repository API: projects, their pages and files.

Standards, in reading order: PEP 503 (pages and names), 592 (yanked), 629 (version), 658 and 714
(metadata files), 691 (JSON), 700 (versions, sizes, upload times), 740 (attestations), 792 (project
status), 752 (namespaces). The model corresponds to version 1.5 of the API. A missing value means
that the index does not provide it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Protocol

import msgspec

from dpip.base.packages.hashes import checked_hashes
from dpip.simple.names import NAME_PATTERN, normalize, version_in

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    ChooseFiles = Callable[[Sequence["FileLink"]], Iterable[bool]]
    """Says for each link of a page whether its file is wanted."""

MEDIA_PREFIX = "application/vnd.pypi.simple."
"""Start of the media types of pages (PEP 691)."""
API_VERSION = "1.4"
VERSION_WITH_NAMESPACES = "1.5"
VERSION_WITHOUT_SIZES = "1.0"
MAX_NAME_LENGTH = 255

_VALID_NAME = re.compile(NAME_PATTERN)
_VALID_FILENAME = re.compile(r"[^\x00-\x1f\x7f/\\:]+")
_NOT_IN_FILENAMES = bytes(range(0x20)) + b"\x7f/\\:"
_VERSION_CHARACTERS = re.compile(r"[A-Za-z0-9._+!]{1,100}")


def is_valid_name(name: str) -> bool:
    """Return whether `name` is a valid project name (PEP 508)."""
    return len(name) <= MAX_NAME_LENGTH and _VALID_NAME.fullmatch(name) is not None


def is_valid_filename(filename: str) -> bool:
    """Return whether `filename` is a single path component without control characters."""
    return (
        len(filename) <= MAX_NAME_LENGTH
        and not filename.startswith(".")
        and _VALID_FILENAME.fullmatch(filename) is not None
    )


def are_valid_filenames(names: Sequence[str]) -> bool:
    """Return whether all names are valid. For thousands, this takes a fraction of the time.

    `names` are without percent-encoding.
    """
    joined = "".join(names).encode("utf-8", "replace")
    return (
        all(names)
        and max(map(len, names), default=0) <= MAX_NAME_LENGTH
        and "/." not in "/".join(["", *names])
        and joined.translate(None, _NOT_IN_FILENAMES) == joined
    )


def versions_of(files: Iterable[File]) -> tuple[str, ...]:
    """Return the versions in the names of `files`, for indexes that do not list versions.

    Other names than those of wheels and sdists are ignored.
    """
    versions = (version_in(file.filename) for file in files)
    return tuple(dict.fromkeys(filter(None, versions)))


class File(msgspec.Struct, frozen=True, gc=False):
    """A distribution file of a project. Copy it with `msgspec.structs.replace`.

    A page may have thousands: an object is made in a tenth of the time of a dataclass.

    `url` is absolute or relative to the page. `yanked` is None, or the reason, which may be empty
    (PEP 592). `core_metadata` is None if there is no metadata file, otherwise its hashes, which may
    be empty (PEP 714). `size` is in bytes and `upload_time` in ISO 8601 and UTC (PEP 700).
    `provenance` is a URL (PEP 740). `unreadable` marks a wheel whose metadata cannot be read
    reliably; it is not part of the API.

    Making one raises InvalidHash unless all its hashes are valid, see `base/packages/hashes.py`.
    """

    filename: str
    """The name of the file without a folder, such as "lamp-1.0.tar.gz"."""
    url: str
    hashes: dict[str, str] = {}
    """Lower-case hexadecimal digests by algorithm, such as "sha256"; may be empty."""
    requires_python: str | None = None
    """The supported Python versions, such as ">=3.9"; None if the index does not say."""
    size: int | None = None
    upload_time: str | None = None
    yanked: str | None = None
    core_metadata: dict[str, str] | None = None
    gpg_sig: bool | None = None
    """Whether a signature is at the URL plus ".asc"; None if the index does not say."""
    provenance: str | None = None
    unreadable: bool = False

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "hashes", checked_hashes(self.hashes))
        if self.core_metadata:
            msgspec.structs.force_setattr(self, "core_metadata", checked_hashes(self.core_metadata))

    @property
    def sha256(self) -> str | None:
        """Lower-case hexadecimal SHA-256, if known."""
        return self.hashes.get("sha256")

    @property
    def is_wheel(self) -> bool:
        """Whether the file name is that of a wheel."""
        return self.filename.endswith(".whl")


class FileLink(Protocol):
    """What can be read of a file without decoding its entry on a page."""

    @property
    def filename(self) -> str:
        """The name of the file, without percent-encoding."""
        ...

    @property
    def sha256(self) -> str | None:
        """The SHA-256 of the file in lower case; None unless it is certain."""
        ...


class DroppedFile(msgspec.Struct, frozen=True):
    """A file that an index lists with an invalid hash. dpip never uses it, but pip might try to.

    A node leaves it out of the pages that it writes, and names only its version there. A client of
    that node can then still tell that a release is incomplete.
    """

    version: str
    """The version in its name, as it is written; empty if there is none."""
    filename: str = ""
    """Empty if a node has dropped the file."""
    reason: str = "invalid hash"
    """What is wrong, for the user."""


def dropped_versions(dropped: Iterable[DroppedFile]) -> list[str]:
    """Return what a page says about its dropped files: their versions, each once.

    Any file whose version has unusual characters is passed over.
    """
    versions = dict.fromkeys(file.version for file in dropped)
    return [version for version in versions if _VERSION_CHARACTERS.fullmatch(version)]


@dataclass(frozen=True, slots=True)
class Namespace:
    """A reserved prefix of project names (PEP 752). `owned`: its owner owns the project, too."""

    name: str
    """The prefix, such as "acme" for "acme-tool"."""
    owned: bool


@dataclass(frozen=True, slots=True)
class Project:
    """A project page.

    `status` and `status_reason` are those of PEP 792; the default is "active". `versions` has all
    versions, including those without files (PEP 700). `last_serial` is the index's serial of the
    page, or None. `namespaces` are those that the name is in, None if the index does not support
    them (PEP 752).
    """

    name: str
    """The name of the project, which an index may not have normalized."""
    files: tuple[File, ...] = ()
    """The files of all versions, in the order of the page."""
    versions: tuple[str, ...] = ()
    status: str = "active"
    status_reason: str | None = None
    last_serial: int | None = None
    namespaces: tuple[Namespace, ...] | None = None
    dropped: tuple[DroppedFile, ...] = ()
    """What the index lists besides `files`, but with an invalid hash."""

    @property
    def api_version(self) -> str:
        """API version of this page. Later versions than 1.0 require all sizes (PEP 700)."""
        known = all(file.size is not None for file in self.files)
        if not known:
            return VERSION_WITHOUT_SIZES
        return API_VERSION if self.namespaces is None else VERSION_WITH_NAMESPACES


def with_files(project: Project, files: Iterable[File]) -> Project:
    """Return a page with some of its files, and only their versions.

    Its name, status and serial are kept.
    """
    kept = tuple(files)
    return replace(project, files=kept, versions=versions_of(kept))


def files_of_index(page: Project) -> list[File]:
    """Return the files of `page`, without those that a snapshot or a followed index has added."""
    return [file for file in page.files if not file.url.startswith("ipfs://")]


def keep_yanked(page: Project, other: Project) -> Project:
    """Return `page` with those files yanked, too, that are yanked on another copy of it.

    Copies with the same serial may differ, because caches in front of an index return old pages.
    Files are matched by name.
    """
    # The serial says nothing about a file that a snapshot or a followed index has added.
    of_index = files_of_index(other)
    reasons = {file.filename: file.yanked for file in of_index if file.yanked is not None}
    files = (
        msgspec.structs.replace(file, yanked=reasons[file.filename])
        if file.yanked is None and file.filename in reasons
        else file
        for file in page.files
    )
    return replace(page, files=tuple(files)) if reasons else page


@dataclass(frozen=True, slots=True)
class ProjectEntry:
    """An entry of the project list. `name` may not be normalized."""

    name: str
    last_serial: int | None = None
    """The index's number for the last change of the project; None if it has none."""

    @property
    def key(self) -> str:
        """The normalized name."""
        return normalize(self.name)
