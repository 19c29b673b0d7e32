"""A release as its web page shows it, from the catalog and the stored archives."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from cachetools import LRUCache
from packaging.requirements import Requirement
from packaging.utils import canonicalize_version
from packaging.version import Version

from dpip.base.errors import DpipError
from dpip.cache.files.archive_metadata import (
    NotAnSdist,
    NotAWheel,
    read_pkg_info,
    read_wheel_metadata,
)
from dpip.simple.archive_metadata import parse_metadata
from dpip.simple.codecs import decode_json_page, file_key
from dpip.simple.names import normalize, version_in
from dpip.simple.provenance import Provenance
from dpip.simple.routing import project_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from packaging.metadata import RawMetadata

    from dpip.archives import StoredArchive
    from dpip.simple.model import File, Project
    from dpip.store.catalog.records import ArchiveRecord
    from dpip.store.stores import Stores

MAX_METADATA = 256 * 1024
"""Bytes of a release's metadata that are read. Most of them are its README."""
MAX_ITEMS = 300
"""Files and requirements that are shown for a release."""
MAX_SDIST = 8 * 2**20
"""Larger source distributions are not unpacked for the sake of a README."""
MAX_UNPACKED = 8 * 2**20
"""Bytes of metadata from archives that are kept in memory."""


class VersionRow(NamedTuple):
    """A version in the list of a project."""

    version: str
    date: str
    is_stored: bool
    is_yanked: bool
    filenames: frozenset[str]


class DependencyRow(NamedTuple):
    """A requirement of a release."""

    name: str
    specifier: str
    marker: str

    @property
    def is_optional(self) -> bool:
        """Whether only an extra needs it."""
        return "extra ==" in self.marker


@dataclass(frozen=True, slots=True)
class ReleaseView:
    """One version of a project. All texts come from its author or its index."""

    name: str
    source: str
    project: Project
    version: str
    versions: list[VersionRow]
    files: list[tuple[File, ArchiveRecord | None]]
    metadata: RawMetadata
    metadata_key: str
    """The key of the file that `metadata` describes; empty if there is none."""
    needs: list[DependencyRow]
    is_readme_cut: bool

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to show: no release, and no status that says why."""
        return not self.versions and self.project.status == "active"

    @property
    def requirement(self) -> str:
        """The argument for `pip install`; empty if pip cannot request this version."""
        try:
            return f"{self.name}=={Version(self.version)}"
        except ValueError:
            return ""

    @property
    def readme(self) -> str:
        """The source text of the description."""
        return self.metadata.get("description", "")

    @property
    def readme_type(self) -> str:
        """Its content type; the default is that of the core metadata specification."""
        return self.metadata.get("description_content_type", "text/x-rst")

    @property
    def warnings(self) -> list[str]:
        """What the index says against the release."""
        reasons = {file.yanked for file, _ in self.files if file.yanked is not None}
        warnings = [f"Yanked: {reason or 'no reason given'}" for reason in sorted(reasons)[:3]]
        if (project := self.project).status != "active":
            warnings.append(f"This project is {project.status}. {project.status_reason or ''}")
        return warnings

    @property
    def links(self) -> list[tuple[str, str]]:
        """Labels and URLs of the project's web sites."""
        urls = {"Homepage": self.metadata.get("home_page", "")}
        urls |= self.metadata.get("project_urls", {})
        return [link for link in urls.items() if link[1].startswith(("https://", "http://"))][:10]


class ReleaseReader:
    """Reads releases; all methods block. `may_describe` takes a source and a file key."""

    def __init__(self, stored: Stores, may_describe: Callable[[str, str], bool]) -> None:
        self._stored = stored
        self._catalog = stored.catalog
        self._may_describe = may_describe
        self._unpacked: LRUCache[tuple[str, str], bytes | None] = LRUCache(MAX_UNPACKED, _size)
        """Metadata by the SHA-256 and the name of a stored archive; None if that has none."""

    def read(self, name: str, version: str = "", *, lists_all: bool = True) -> ReleaseView | None:
        """Return a release, or None. Without a version, the newest one that is stored.

        Without `lists_all`, `versions` may have only that one, which saves looking up all files.
        """
        record, page = self._catalog.page_record(name), self._catalog.page(name)
        if record is None or page is None:
            return None
        project = decode_json_page(page.json)
        releases: dict[str, list[File]] = {}
        for file in project.files:
            releases.setdefault(version_in(file.filename) or "other", []).append(file)
        if version and version not in releases:
            # "1.0.0" is another spelling of "1.0".
            spellings = {canonicalize_version(number): number for number in releases}
            if not (version := spellings.get(canonicalize_version(version), "")):
                return None
        numbers = sorted(releases, key=_order, reverse=True)
        best = "" if lists_all or version else _first_choice(numbers, releases)
        if best and (stored := self._stored_keys(record.source, releases[best])):
            numbers = [best]
        else:
            stored = self._stored_keys(record.source, project.files)
        versions = [
            VersionRow(
                version=number,
                date=(releases[number][0].upload_time or "")[:10],
                is_stored=any(file_key(file) in stored for file in releases[number]),
                is_yanked=_is_yanked(releases[number]),
                filenames=frozenset(file.filename for file in releases[number]),
            )
            for number in numbers
        ]
        if versions and not version:
            version = max(versions, key=_preference).version
        files = sorted(
            releases.get(version, []), key=lambda f: (file_key(f) not in stored, not f.is_wheel)
        )[:MAX_ITEMS]
        archives = [
            (file, self._catalog.archive(file_key(file)) if file_key(file) in stored else None)
            for file in files
        ]
        described = [file for file in files if self._may_describe(record.source, file_key(file))]
        metadata_key, body = self._metadata(described)
        is_cut = len(body) > MAX_METADATA
        if is_cut:
            # At the end of a word, if there is one.
            end = max(body.rfind(space, 0, MAX_METADATA) for space in (b" ", b"\n"))
            body = body[: end if end > 0 else MAX_METADATA]
        metadata = parse_metadata(body.decode(errors="replace").encode())
        return ReleaseView(
            name=project_of(name),
            source=record.source,
            project=project,
            version=version,
            versions=versions,
            files=archives,
            metadata=metadata,
            metadata_key=metadata_key,
            needs=list(_needs(metadata)),
            is_readme_cut=is_cut,
        )

    def publishers(self, release: ReleaseView) -> dict[str, str]:
        """Return the publishers that the stored provenance claims, by file name."""
        publishers = {}
        for file, archive in release.files:
            record = self._catalog.file(archive.sha256, file.filename) if archive else None
            if record and (body := self._catalog.provenance(record)):
                for bundle in msgspec.json.decode(body, type=Provenance).attestation_bundles[:1]:
                    claims = map(bundle.publisher.get, ("kind", "repository", "workflow", "email"))
                    publishers[file.filename] = " ".join(str(claim) for claim in claims if claim)
        return publishers

    def _stored_keys(self, source: str, files: Iterable[File]) -> set[str]:
        stored = self._catalog.stored_keys(map(file_key, files))
        return {key for key in stored if self._may_describe(source, key)}

    def _metadata(self, files: list[File]) -> tuple[str, bytes]:
        for file in files:
            record = self._catalog.file(file_key(file), file.filename)
            if record and (body := self._catalog.metadata(record)):
                return record.key, body
        for file in files[:1]:
            archive = self._stored.contents.files.find(file_key(file), file.filename)
            # An archive in an object store would have to be downloaded.
            if archive is not None and archive.path is not None:
                with suppress(DpipError):
                    if (body := self._unpack_once(file, archive)) is not None:
                        return file_key(file), body
        return "", b""

    def _unpack_once(self, file: File, archive: StoredArchive) -> bytes | None:
        # A small archive with many members takes a second, and anybody may visit its page.
        key = archive.sha256, file.filename
        if key not in self._unpacked:
            self._unpacked[key] = _unpack(file, archive)
        return self._unpacked[key]


def all_versions(releases: Iterable[ReleaseView]) -> list[VersionRow]:
    """Return the versions of upstream's page and of the uploads beside it, the newest first."""
    rows: dict[str, VersionRow] = {}
    for row in (row for release in releases for row in release.versions):
        first = rows.setdefault(row.version, row)
        rows[row.version] = first._replace(filenames=first.filenames | row.filenames)
    return sorted(rows.values(), key=lambda row: _order(row.version), reverse=True)


def _unpack(file: File, archive: StoredArchive) -> bytes | None:
    """Return the start of an archive's metadata, or None. Raises if it cannot be read now."""
    # One more byte shows that there is more.
    with suppress(NotAWheel, NotAnSdist):
        if file.is_wheel:
            return read_wheel_metadata(file.filename, archive)[: MAX_METADATA + 1]
        if archive.size <= MAX_SDIST:
            return read_pkg_info(archive)[: MAX_METADATA + 1]
    return None


def _size(metadata: bytes | None) -> int:
    # An entry without metadata takes memory too.
    return 500 + len(metadata or b"")


def _order(version: str) -> Version:
    try:
        return Version(version)
    except ValueError:
        return Version("0.dev0")


def _is_yanked(files: Iterable[File]) -> bool:
    return all(file.yanked is not None for file in files)


def _first_choice(numbers: list[str], releases: dict[str, list[File]]) -> str:
    """Return the newest final, unyanked version, or "". If it is stored, it wins `_preference`."""
    final = (number for number in numbers if not _order(number).is_prerelease)
    return next((number for number in final if not _is_yanked(releases[number])), "")


def _preference(row: VersionRow) -> tuple[bool, ...]:
    return row.is_stored, not row.is_yanked, not _order(row.version).is_prerelease


def _needs(metadata: RawMetadata) -> Iterator[DependencyRow]:
    for line in metadata.get("requires_dist", [])[:MAX_ITEMS]:
        with suppress(ValueError, RecursionError):
            need = Requirement(line)
            # An escape sequence in a marker can be a surrogate, which UTF-8 cannot encode.
            if (marker := str(need.marker or "")).isprintable():
                yield DependencyRow(normalize(need.name), str(need.specifier), marker)
