"""The files on a page, with what downloads have shown about them.

A file without a SHA-256 is first known by a key that is derived from its URL. Its download
determines the hash; from then on the node's pages have it. The same applies to the size, and to the
metadata of a wheel if the index gives no hash for it.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace

from dpip.base.packages.hashes import is_sha256
from dpip.simple.codecs import file_key
from dpip.simple.filenames import are_safe_filenames, is_safe_filename
from dpip.simple.names import project_from_filename
from dpip.store.catalog.digest_paths import DIGEST_KEY, DigestPath, split_claim

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.simple.model import File, Project

OWN_INDEX = ""
"""In place of a URL: the index that the node serves, in which each name has one source."""
PUBLIC_URLS = "urls:public"
"""In place of a URL: an index without pages, for files at public URLs. Nodes share these."""
OWNER_URLS = "urls:owner"
"""The same for all other files that are known by their URL. They are for the owner alone."""
FOUND_ON_DISK = "urls:unknown"
"""The same for the archives that a new catalog has found, and for those of git repositories.
Rules find them by their project."""
UNVERIFIED = "#unverified"
"""Added to the URL of an index whose certificate is not checked: anybody may have answered."""
UNREADABLE = ""
"""Stored instead of a metadata hash if the metadata of a wheel cannot be read reliably."""
PREFIX_LENGTH = 15
"""Hexadecimal digits of a key that fit in an integer of SQLite."""


BY_URL = (PUBLIC_URLS, OWNER_URLS, OWNER_URLS + UNVERIFIED, FOUND_ON_DISK)
"""The indexes without pages."""


class FileRecord(NamedTuple):
    """A file on a page. `key` is its SHA-256, or derived from its URL if the index gives no hash.

    `sha256` is None until the index gives it or the file was downloaded. `sidecar`: the index
    offers a metadata file (PEP 658); `metadata_sha256` is its hash if known. `provenance` is the
    URL of its attestations (PEP 740). `other_hashes` are words such as `md5=DIGEST`.
    """

    key: str
    filename: str
    project: str
    url: str
    sha256: str | None = None
    size: int | None = None
    metadata_sha256: str | None = None
    sidecar: bool = False
    provenance: str | None = None
    other_hashes: str = ""
    index_url: str = OWN_INDEX

    @property
    def is_shareable(self) -> bool:
        """Whether other nodes may hear of it, unless its project is private."""
        return self.index_url in {OWN_INDEX, PUBLIC_URLS}

    @property
    def is_from_ipfs(self) -> bool:
        """Whether a snapshot or a followed index has added it to its page."""
        return self.url.startswith("ipfs://")

    @property
    def digest_path(self) -> DigestPath | None:
        """What its URL says about a shareable file, if that has a BLAKE2b digest."""
        return DigestPath.of(self.url) if self.is_shareable else None

    @property
    def required_blake2b(self) -> str:
        """The digest that its content must have besides any SHA-256, or an empty string.

        Without a page, the SHA-256 is only a caller's word, and a peer or a bucket may have such a
        file. So the digest in the URL has to be right too, unless that URL sends a large file.
        """
        if self.is_from_ipfs:
            return split_claim(self.url)[1]
        path = self.digest_path
        return path.blake2b if path is not None and self.index_url in BY_URL else ""

    @property
    def is_known_by_digest(self) -> bool:
        """Whether the digest in its URL stands in for its SHA-256."""
        return self.key.startswith(DIGEST_KEY)

    @property
    def is_verifiable(self) -> bool:
        """Whether a strong hash shows if bytes are this file, whoever has sent them."""
        return self.sha256 is not None or self.is_known_by_digest

    def matches(self, sha256: str, blake2b: str) -> bool:
        """Return whether content with these hashes is proved to be this file."""
        if self.is_known_by_digest:
            return DigestPath(blake2b, self.filename).key == self.key
        return sha256 == self.sha256


def records_in(rows: Iterable[Sequence[Any]]) -> list[FileRecord]:
    """Return the records in rows of the table `files`, without those that have an invalid hash.

    A home may have stored such a row before pages were checked for them.
    """
    records = []
    for row in rows:
        record = FileRecord(*row)
        hashes = filter(None, (record.sha256, record.metadata_sha256))
        if all(map(is_sha256, hashes)):
            records.append(record)
    return records


def to_records(
    project: Project, filename: str | None = None, index_url: str = OWN_INDEX
) -> Iterator[FileRecord]:
    """Yield the files of a page, or those with one name. File URLs must be absolute."""
    for file in project.files:
        if filename is None or file.filename == filename:
            yield to_record(project.name, file, index_url)


def to_record(project: str, file: File, index_url: str = OWN_INDEX) -> FileRecord:
    """Return the record of a file on the page of a project."""
    others = sorted(f"{name}={digest}" for name, digest in file.hashes.items() if name != "sha256")
    return FileRecord(
        key=file_key(file),
        filename=file.filename,
        project=project,
        url=file.url,
        sha256=file.sha256,
        size=file.size if (file.size or 0) < 2**63 else None,
        metadata_sha256=UNREADABLE if file.unreadable else (file.core_metadata or {}).get("sha256"),
        sidecar=file.core_metadata is not None,
        provenance=file.provenance,
        other_hashes=" ".join(others),
        index_url=index_url,
    )


def record_on_disk(sha256: str, filename: str) -> FileRecord:
    """Return the record of a stored archive that has no URL."""
    project = project_from_filename(filename) or ""
    return FileRecord(
        key=sha256,
        filename=filename,
        project=project,
        url="",
        sha256=sha256,
        index_url=FOUND_ON_DISK,
    )


def key_prefix(key: str) -> int:
    """Return the start of a key as a number; -1 for text that is no key."""
    try:
        return int(key.removeprefix("url-")[:PREFIX_LENGTH], 16)
    except ValueError:
        return -1


def with_known_facts(project: Project, known: Iterable[FileRecord]) -> Project:
    """Return a page with what the `known` records add, and without files with unsafe names."""
    files = project.files
    if not are_safe_filenames([file.filename for file in files]):
        files = tuple(file for file in files if is_safe_filename(file.filename))
    by_name: dict[str, dict[str, FileRecord]] = {}
    for record in known:
        by_name.setdefault(record.filename, {})[record.key] = record
    if by_name:
        files = tuple(
            _completed(file, by_name[file.filename]) if file.filename in by_name else file
            for file in files
        )
    return dataclasses.replace(project, files=files)


def _completed(file: File, known: dict[str, FileRecord]) -> File:
    record = known.get(file_key(file))
    if record is None:
        return file
    if record.sha256 is not None:
        hashes = {**file.hashes, "sha256": record.sha256}
        file = replace(file, hashes=hashes, size=file.size or record.size)
    # Clients may have asked for the metadata by either key.
    metadata = known.get(record.sha256 or "", record).metadata_sha256
    metadata = record.metadata_sha256 if metadata is None else metadata
    if file.core_metadata or metadata is None:
        return file
    if metadata == UNREADABLE:
        return replace(file, unreadable=file.core_metadata is None)
    return replace(file, core_metadata={"sha256": metadata})
