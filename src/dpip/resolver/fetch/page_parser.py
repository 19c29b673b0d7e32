"""Project pages in the form that the solver reads and the cache stores.

Pages are most of the data that a resolve reads, because they list every file ever uploaded. The
codecs of `simple/` decode them. Here the files are grouped by version, and those of a version stay
encoded until they are needed.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.base.http.errors import BadAnswer
from dpip.base.times import parse_time
from dpip.resolver import names
from dpip.resolver.search.facts import CandidateFile, ProjectPage
from dpip.simple.codecs import decode_files, decode_plain_files, join_url
from dpip.simple.filenames import release_of
from dpip.simple.model import DroppedFile  # noqa: TC001 - msgspec reads the annotation
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from packaging.version import Version

    from dpip.simple.codecs import PlainFile
    from dpip.simple.model import File


class FileRow(msgspec.Struct, frozen=True, array_like=True, gc=False, omit_defaults=True):
    """A file as it is cached. `upload_time` is parsed only if it is needed."""

    filename: str
    url: str
    sha256: str | None = None
    size: int | None = None
    requires_python: str = ""
    yanked: str | None = None
    upload_time: str | None = None
    metadata_sha256: str | None = None
    other_hashes: tuple[tuple[str, str], ...] = ()
    is_from_find_links: bool = False


def absolute_url(base: str, url: str) -> str:
    """Return a URL resolved against a base URL. An invalid URL is returned unchanged."""
    try:
        return join_url(base, url)
    except ValueError:
        return url


MAX_PAGE = 256 * 2**20
"""Maximum size of a decoded page in bytes. The largest real ones stay below 100 MB."""
_STANDARD_TYPES = (
    "text/html",
    "application/vnd.pypi.simple.v1+html",
    "application/vnd.pypi.simple.v1+json",
)


class ParsedPage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A project page. `files[i]` are the encoded rows of `versions[i]`, newest first."""

    name: str
    base: str
    """Base URL for relative URLs in the rows, without credentials."""
    index: str
    versions: list[str]
    files: list[msgspec.Raw]
    dropped: tuple[DroppedFile, ...] = ()
    status: str = "active"
    """The project's status (PEP 792), such as "quarantined"."""


class ListedFiles(NamedTuple):
    """What any page lists. `base` is the URL that relative links in the `rows` start from."""

    rows: list[FileRow]
    dropped: list[DroppedFile]
    base: str = ""
    status: str = "active"


encode = msgspec.msgpack.Encoder().encode
_decode_rows = msgspec.msgpack.Decoder(list[FileRow]).decode
decode = msgspec.msgpack.Decoder(ParsedPage).decode
"""Read a cached page. Raises msgspec.DecodeError."""


def is_standard(content_type: str) -> bool:
    """Return whether pip reads a page with this Content-Type. `parse` forgives others."""
    return content_type.lower().startswith(_STANDARD_TYPES)


def parse(body: bytes, content_type: str, name: str, url: str, index: str) -> ParsedPage:
    """Parse a page in JSON or HTML. Raises BadAnswer."""
    is_json = "json" in content_type.lower()
    if not is_json and body.lstrip()[:1] != b"<" and b"<a" not in body:
        raise BadAnswer(f"{url}: the project page is neither JSON nor HTML")
    listed = read_rows(body, url, is_json=is_json)
    page = group(listed.rows, name, listed.base, index, listed.dropped)
    return msgspec.structs.replace(page, status=listed.status)


def read_rows(body: bytes, url: str, *, is_json: bool) -> ListedFiles:
    """Return the files of the page at `url`. Raises BadAnswer."""
    try:
        if is_json and (plain := decode_plain_files(body)):
            return ListedFiles(_plain_rows(plain[0]), [], url, plain[1])
        if is_json:
            files, dropped, status = decode_files(body)
            return ListedFiles([row_of(file) for file in files], dropped, url, status)
        from dpip.simple.codecs import HtmlPage  # noqa: PLC0415 - rarely needed

        page = HtmlPage(body.decode("utf-8", "replace"))
    except UpstreamInvalid as error:
        raise BadAnswer(f"{url}: {error.message}") from None
    base = absolute_url(url, page.base or "")
    return ListedFiles([row_of(file) for file in page.files], page.dropped, base, page.status)


def _plain_rows(files: list[PlainFile]) -> list[FileRow]:
    """Return the same as `row_of`, without a call for each of a page's thousands of files."""
    return [
        FileRow(
            file.filename,
            file.url,
            file.hashes.sha256 if file.hashes else None,
            file.size,
            file.requires_python or "",
            "" if file.yanked is True else file.yanked or None,
            file.upload_time,
            "" if (known := file.core_metadata) is True else known.sha256 if known else None,
        )
        for file in files
    ]


def row_of(file: File) -> FileRow:
    """Return a file of a page as it is cached."""
    metadata, sha256 = file.core_metadata, file.sha256
    return FileRow(
        file.filename,
        file.url,
        sha256,
        file.size,
        file.requires_python or "",
        file.yanked,
        file.upload_time,
        None if metadata is None else metadata.get("sha256", ""),
        tuple(each for each in file.hashes.items() if each[0] != "sha256"),
    )


def project(page: ParsedPage) -> ProjectPage:
    """Return a page in the form that the solver reads."""
    return ProjectPage(page.name, tuple(page.versions), PageFiles(page), dropped=page.dropped)


class PageFiles(Sequence["tuple[CandidateFile, ...]"]):
    """The files of a page, decoded one version at a time."""

    def __init__(self, page: ParsedPage) -> None:
        self._page = page
        self._kept: dict[int, tuple[CandidateFile, ...]] = {}

    def __len__(self) -> int:
        return len(self._page.files)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PageFiles) and self._page == other._page

    def __hash__(self) -> int:
        return hash(self._page.name)

    def __getitem__(self, at: int) -> tuple[CandidateFile, ...]:  # type: ignore[override]
        """Return the files of one version. Slices are not supported."""
        if at not in self._kept:
            rows = _decode_rows(self._page.files[at])
            self._kept[at] = tuple(candidate(row, self._page) for row in rows)
        return self._kept[at]


def candidate(row: FileRow, page: ParsedPage) -> CandidateFile:
    """Return a row in the form that the solver reads."""
    return CandidateFile(
        filename=row.filename,
        url=absolute_url(page.base, row.url),
        kind="wheel" if row.filename.endswith(".whl") else "sdist",
        sha256=row.sha256,
        size=row.size,
        requires_python=row.requires_python,
        yanked=row.yanked,
        upload_time=parse_time(row.upload_time),
        metadata_sha256=row.metadata_sha256,
        index=page.index,
        other_hashes=row.other_hashes,
        is_from_find_links=row.is_from_find_links,
    )


def rows(page: ParsedPage) -> Iterator[FileRow]:
    """Yield all rows of a page."""
    for same in page.files:
        yield from _decode_rows(same)


def absolute(row: FileRow, base: str) -> FileRow:
    """Return the row with an absolute URL."""
    return msgspec.structs.replace(row, url=absolute_url(base, row.url))


def group(
    rows: Iterable[FileRow], name: str, base: str, index: str, dropped: Iterable[DroppedFile] = ()
) -> ParsedPage:
    """Group rows by version, newest first. Files with an invalid name are left out.

    Each version is parsed once, although it may have dozens of files.
    """
    by_text: dict[str, list[FileRow]] = {}
    for row in rows:
        # The tags of a wheel do not affect its version.
        key = row.filename.rsplit("-", 3)[0] + "/" if row.filename[-4:] == ".whl" else row.filename
        by_text.setdefault(key, []).append(row)
    by_version: dict[Version, list[FileRow]] = {}
    for same in by_text.values():
        if release := release_of(same[0].filename, name):
            by_version.setdefault(release[1], []).extend(same)
    newest_first = sorted(by_version, reverse=True)
    versions = [str(version) for version in newest_first]
    files = [msgspec.Raw(encode(by_version[version])) for version in newest_first]
    return ParsedPage(name, base, index, versions, files, tuple(of_project(dropped, name)))


def of_project(dropped: Iterable[DroppedFile], name: str) -> Iterator[DroppedFile]:
    """Yield those dropped files that an installer could take for a project, by their names."""
    for file in dropped:
        version = None
        if file.filename:
            if release := release_of(file.filename, name):
                version = release[1]
        else:
            with suppress(ValueError):
                version = names.version(file.version)
        if version is not None:
            yield msgspec.structs.replace(file, version=str(version))
