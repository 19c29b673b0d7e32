"""JSON encoding of project pages and the project list (PEP 691, with PEPs 700, 714, 740, 752, 792).

The decoder reads only the necessary fields, and rejects a page if any of them has the wrong type.
Files with unsafe names are ignored, and those with an invalid hash are listed apart as dropped.
"""

from __future__ import annotations

import re
from itertools import compress
from typing import TYPE_CHECKING

import msgspec

from dpip.base.packages.hashes import InvalidHash, hashes_in_fragment
from dpip.simple.codecs.urls import are_absolute_urls, join_url
from dpip.simple.model import (
    DroppedFile,
    File,
    Namespace,
    Project,
    are_valid_filenames,
    dropped_versions,
    is_valid_filename,
    versions_of,
)
from dpip.simple.names import version_in
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from types import ModuleType

    from dpip.simple.model import ChooseFiles

MAX_SERIAL_DIGITS = 18
"""Maximum number of digits in a serial, which then fits in a signed 64-bit integer."""
DROPPED_VERSIONS = "_dpip-dropped-versions"
"""The key for `dropped_versions`. PEP 691 leaves keys with an underscore to each server."""
_SUPPORTED_VERSION = re.compile(r"1\.\d+")


class Meta(msgspec.Struct):
    """The field `meta` of JSON responses."""

    api_version: str = msgspec.field(name="api-version", default="1.0")
    last_serial: int | str | None = msgspec.field(name="_last-serial", default=None)
    """Not standardized: indexes send a number, a string with a number, or nothing."""


def serial_of(value: int | str | None) -> int | None:
    """Return a serial as a number, or None if it is invalid."""
    if not isinstance(value, str):
        return value
    is_number = value.isascii() and value.isdigit() and len(value) <= MAX_SERIAL_DIGITS
    return int(value) if is_number else None


class _File(msgspec.Struct, rename="kebab", gc=False):
    filename: str
    url: str
    hashes: dict[str, str] | None = None
    requires_python: str | None = None
    size: int | None = None
    upload_time: str | None = None
    yanked: bool | str | None = None
    core_metadata: bool | dict[str, str] | None = None
    dist_info_metadata: bool | dict[str, str] | None = None
    data_dist_info_metadata: bool | dict[str, str] | None = None
    """A misspelling that some indexes send."""
    gpg_sig: bool | None = None
    provenance: str | None = None


class _SentFile(msgspec.Struct, rename="kebab", omit_defaults=True, gc=False):
    """A file as it is encoded. Only fields with a default may be missing."""

    filename: str
    url: str
    hashes: dict[str, str]
    requires_python: str | None
    yanked: bool | str
    core_metadata: bool | dict[str, str]
    size: int | None = None
    upload_time: str | None = None
    gpg_sig: bool | None = None
    provenance: str | None = None


class _Status(msgspec.Struct):
    status: str = "active"
    reason: str | None = None


class _Project(msgspec.Struct):
    name: str | None = None
    meta: Meta = msgspec.field(default_factory=Meta)
    files: list[_File] | msgspec.UnsetType = msgspec.UNSET
    versions: list[str] | None = None
    status: _Status = msgspec.field(name="project-status", default_factory=_Status)
    namespaces: tuple[Namespace, ...] | msgspec.UnsetType | None = msgspec.UNSET
    dropped_versions: list[str] = msgspec.field(name=DROPPED_VERSIONS, default_factory=list)


class OnlySha256(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """The hashes of a `PlainFile`."""

    sha256: str


class PlainFile(_File, rename="kebab", gc=False):
    """A file as nearly all are: with a SHA-256 alone. Such a file needs no dictionaries."""

    hashes: OnlySha256 | None = None  # type: ignore[assignment]
    core_metadata: bool | OnlySha256 | None = None  # type: ignore[assignment]


class _PlainProject(_Project):
    files: list[PlainFile] = []  # type: ignore[assignment]


_decoder = msgspec.json.Decoder(_Project)
_plain_decoder = msgspec.json.Decoder(_PlainProject)
_encoder = msgspec.json.Encoder()


def decode_json_page(raw: bytes, *, base_url: str = "") -> Project:
    """Decode an uncompressed project page (PEP 691).

    Relative URLs are resolved against `base_url`, from which the page came after redirects. Raises
    UpstreamInvalid if it is not a project page of API version 1.
    """
    page = _decode(raw)
    if page.name is None:
        raise UpstreamInvalid("the project page has no field `name`")
    rows = _usable(page.files or [])
    if not are_absolute_urls([row.url for row in rows]):
        for row in rows:
            row.url = absolute(base_url, row.url)
    for row in rows:
        if row.provenance:
            row.provenance = absolute(base_url, row.provenance)
    files, dropped = _to_files(rows, page)
    return Project(
        name=page.name,
        files=tuple(files),
        versions=versions_of(files) if page.versions is None else tuple(page.versions),
        status=page.status.status,
        status_reason=page.status.reason,
        last_serial=serial_of(page.meta.last_serial),
        # null means that the name is in no namespace.
        namespaces=None if page.namespaces is msgspec.UNSET else page.namespaces or (),
        dropped=tuple(dropped),
    )


def decode_files(raw: bytes) -> tuple[list[File], list[DroppedFile], str]:
    """Decode only a page's files, those that are dropped, and the project's status (PEP 792).

    The URLs stay as they are written. Raises UpstreamInvalid.
    """
    page = _decode(raw)
    if page.files is msgspec.UNSET:
        raise UpstreamInvalid("the project page has no field `files`")
    return *_to_files(_usable(page.files), page), page.status.status


def decode_plain_files(raw: bytes) -> tuple[list[PlainFile], str] | None:
    """Return the files and the status that `decode_files` would, in half of its time.

    The files are checked all at once. Returns None if any is invalid or unusual.
    """
    try:
        page = _plain_decoder.decode(raw)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None
    check_version(page.meta.api_version)
    files = page.files
    digests = [each.hashes.sha256 if each.hashes else "" for each in files]
    digests += [x.core_metadata.sha256 for x in files if isinstance(x.core_metadata, OnlySha256)]
    is_plain = (
        set(map(len, digests)) == {64}
        and not "".join(digests).encode(errors="replace").translate(None, b"0123456789abcdef")
        and are_valid_filenames([each.filename for each in files])
        and not page.dropped_versions
        and not any(
            "#" in x.url
            or (x.size or 0) < 0
            or (
                x.core_metadata is None
                and (x.dist_info_metadata, x.data_dist_info_metadata) != (None, None)
            )
            for x in files
        )
    )
    return (files, page.status.status) if is_plain else None


def _decode(raw: bytes) -> _Project:
    try:
        page = _decoder.decode(raw)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise UpstreamInvalid(f"the project page is not valid JSON: {error}") from None
    check_version(page.meta.api_version)
    return page


def _usable(rows: list[_File]) -> list[_File]:
    if not are_valid_filenames([row.filename for row in rows]):
        rows = [row for row in rows if is_valid_filename(row.filename)]
    return [row for row in rows if row.size is None or row.size >= 0]


def decode_file(row: object) -> File:
    """Validate and decode a parsed file object of a project page. Raises UpstreamInvalid."""
    try:
        item = msgspec.convert(row, _File)
    except msgspec.ValidationError as error:
        raise UpstreamInvalid(f"invalid file entry on a project page: {error}") from None
    if not is_valid_filename(item.filename) or (item.size or 0) < 0:
        raise UpstreamInvalid(f"invalid name or size of a file: {item.filename[:100]!r}")
    item.url = absolute("", item.url)
    item.provenance = item.provenance and absolute("", item.provenance)
    try:
        return _to_file(item)
    except InvalidHash as error:
        raise UpstreamInvalid(f"{item.filename[:100]!r}: {error.message}") from None


def check_version(version: str) -> None:
    """Raise UpstreamInvalid if dpip does not support this API version (PEP 629)."""
    if not _SUPPORTED_VERSION.fullmatch(version):
        raise UpstreamInvalid(
            f"the index uses version {version!r} of the Simple API, dpip supports 1.x"
        )


def _to_files(rows: list[_File], page: _Project) -> tuple[list[File], list[DroppedFile]]:
    files = []
    dropped = [DroppedFile(version) for version in page.dropped_versions]
    for row in rows:
        try:
            files.append(_to_file(row))
        except InvalidHash as error:
            dropped.append(DroppedFile(version_in(row.filename), row.filename, error.message))
    return files, dropped


def _to_file(row: _File) -> File:
    metadata = row.core_metadata
    if metadata is None:
        metadata = row.dist_info_metadata
    if metadata is None:
        metadata = row.data_dist_info_metadata
    hashes = row.hashes or {}
    if "#" in row.url:
        # pip also checks a hash in the URL of a JSON page.
        hashes = hashes | hashes_in_fragment(row.url.partition("#")[2])
    return File(
        row.filename,
        row.url,
        hashes,
        row.requires_python,
        row.size,
        row.upload_time,
        # PEP 691: a true boolean or a non-empty string means yanked.
        "" if row.yanked is True else row.yanked or None,
        {} if metadata is True else None if metadata is False else metadata,
        row.gpg_sig,
        row.provenance,
    )


def absolute(base_url: str, url: str) -> str:
    """Resolve `url` against `base_url`. Raises UpstreamInvalid if it is malformed."""
    try:
        return join_url(base_url, url)
    except ValueError:
        raise UpstreamInvalid(
            f"the index lists a file with an invalid URL: {url[:200]!r}"
        ) from None


def encode_json_page(
    project: Project,
    served_at: Sequence[str] | None = None,
    *,
    extensions: Mapping[str, object] | None = None,
) -> bytes:
    """Encode a project page. The API version depends on whether all sizes are known (PEP 700).

    `served_at` are the URLs of the files on a node, in order; None keeps their own. On a node, all
    readable wheels have a metadata file (PEP 658), because the node can read it from the wheel.
    `extensions` are further keys, which must begin with an underscore (PEP 691).
    """
    rows = list(map(_sent, project.files))
    if served_at is not None:
        for row, file, url in zip(rows, project.files, served_at, strict=True):
            row.url = url
            if row.core_metadata is False and not file.unreadable:
                row.core_metadata = file.filename[-4:] == ".whl"
    meta: dict[str, object] = {"api-version": project.api_version}
    if project.last_serial is not None:
        meta["_last-serial"] = project.last_serial
    status: dict[str, str] = {"status": project.status}
    if project.status_reason is not None:
        status["reason"] = project.status_reason
    page: dict[str, object] = {
        "meta": meta,
        "name": project.name,
        "project-status": status,
        "versions": list(project.versions),
        "files": rows,
    }
    if project.namespaces is not None:
        page["namespaces"] = project.namespaces or None
    if project.dropped:
        page[DROPPED_VERSIONS] = dropped_versions(project.dropped)
    page.update(extensions or {})
    return _encoder.encode(page)


def encode_file(file: File) -> dict[str, object]:
    """Encode a file object of a project page, with its URL as it is."""
    row: dict[str, object] = msgspec.to_builtins(_sent(file))
    return row


def _sent(file: File) -> _SentFile:
    return _SentFile(
        file.filename,
        file.url,
        file.hashes,
        file.requires_python,
        file.yanked is not None and (file.yanked or True),
        # An empty mapping means that there is a metadata file with an unknown hash (PEP 714).
        False if file.core_metadata is None else file.core_metadata or True,
        file.size,
        file.upload_time,
        file.gpg_sig,
        file.provenance,
    )


class _Link(msgspec.Struct, gc=False):
    filename: str = ""
    hashes: dict[str, str] | None = None

    @property
    def sha256(self) -> str | None:
        hashes = self.hashes
        # One of several hashes may be spelt "SHA256", and count in place of this one.
        if not hashes or (len(hashes) > 1 and not all(map(str.islower, hashes))):
            return None
        return hashes.get("sha256", "").lower() or None


def with_chosen_files(body: bytes, choose: ChooseFiles, codec: ModuleType = msgspec.json) -> bytes:
    """Return a page with only some of its files. An invalid page stays as it is.

    With the `codec` msgspec.msgpack, the page is a stored `Project`, which has the same keys.
    """
    try:
        page = codec.decode(body, type=dict[str, msgspec.Raw])
        files = codec.decode(page["files"], type=list[msgspec.Raw])
        links = codec.decode(page["files"], type=list[_Link])
    except (ValueError, KeyError, RecursionError, msgspec.DecodeError):
        return body
    chosen: bytes = codec.encode({**page, "files": list(compress(files, choose(links)))})
    return chosen
