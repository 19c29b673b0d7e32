"""HTML encoding of project pages and the project list (PEP 503, with PEPs 592, 629, 714, 740, 792).

HTML pages of different servers have little in common except their links. So only links,
`base` and `meta` are read, by a scanner whose time is linear in the size of any input. The file
name is the last path component of a link, the hash its fragment.
"""

from __future__ import annotations

import re
from html import escape, unescape
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.http.urls import filename_in
from dpip.base.packages.hashes import InvalidHash, hashes_in_fragment, is_sha256
from dpip.simple.codecs.json_codec import absolute, check_version
from dpip.simple.model import (
    DroppedFile,
    File,
    Project,
    ProjectEntry,
    dropped_versions,
    is_valid_filename,
    versions_of,
)
from dpip.simple.names import normalize, version_in
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.simple.model import ChooseFiles

_DROPPED_VERSIONS = "dpip:dropped-versions"
"""The name of the `meta` element for `dropped_versions`, which are separated by spaces."""
_SERIAL = re.compile(r"\s*SERIAL\s+(\d{1,18})\s*")
_START = re.compile(r"<(?:!--|([A-Za-z][^\s/>]*+))")
# `|(?!)` matches nothing. Without it, Python before 3.11.5 misreads possessive groups.
_TAG_TAIL = re.compile(r"""((?:[^=>]++|=\s*+(?:"[^"]*+"|'[^']*+'|(?!["']))|(?!))*+)>""")
_ATTRIBUTE = re.compile(r"""([^\s"'>/=]+)(?:\s*+=\s*+(?:"([^"]*)"|'([^']*)'|([^\s>]+)))?""")
_LINK_TEXT = re.compile(r"[^<]*+(?:<(?!/?a\b)[^<]*+|(?!))*+", re.IGNORECASE)
_MARKUP = re.compile(r"<[^<>]*>")
_TEXT_ENDS = {
    "": re.compile("-->"),
    "script": re.compile("</script", re.IGNORECASE),
    "style": re.compile("</style", re.IGNORECASE),
}
"""What ends a comment, and the elements that contain no tags."""


class HtmlPage:
    """The files of a page with their URLs as written, its `base`, `meta` elements and serial."""

    def __init__(self, text: str) -> None:
        """Raises UpstreamInvalid if the page has an unsupported API version."""
        self.base: str | None = None
        self.meta: dict[str, str] = {}
        self.serial: int | None = None
        self.files: list[File] = []
        self.dropped: list[DroppedFile] = []
        for tag, inside, end in _tags(text):
            if tag == "a":
                self._add_link(_read_attributes(inside), text, end)
            elif tag == "base" and self.base is None:
                self.base = _read_attributes(inside).get("href")
            elif tag == "meta":
                values = _read_attributes(inside)
                self.meta[values.get("name", "")] = values.get("content", "")
            elif not tag and (serial := _SERIAL.fullmatch(inside)):
                self.serial = int(serial[1])
        check_version(self.meta.get("pypi:repository-version") or "1.0")
        self.dropped += map(DroppedFile, self.meta.get(_DROPPED_VERSIONS, "").split())

    @property
    def status(self) -> str:
        """The project's status (PEP 792)."""
        return self.meta.get("pypi:project-status") or "active"

    def _add_link(self, attributes: Mapping[str, str], text: str, end: int) -> None:
        url, _, fragment = attributes.get("href", "").strip().partition("#")
        filename = filename_in(url)
        if not filename.endswith(ARCHIVE_SUFFIXES) and (content := _LINK_TEXT.match(text, end)):
            # A link such as "/download?id=1" has the name only in its text.
            shown = _unescape(_MARKUP.sub("", content[0])).strip()
            filename = shown if shown.endswith(ARCHIVE_SUFFIXES) else filename
        if not (url and is_valid_filename(filename)):
            return
        try:
            self.files.append(_to_file(filename, url, fragment, attributes))
        except InvalidHash as error:
            self.dropped.append(DroppedFile(version_in(filename), filename, error.message))


def _tags(text: str) -> Iterator[tuple[str, str, int]]:
    """Yield name, inside and end of start tags, up to one that does not end. Comments are ""."""
    place = 0
    while start := _START.search(text, place):
        tag = (start[1] or "").lower()
        text_end = _TEXT_ENDS.get(tag)
        if tag and text_end and (tail := _TAG_TAIL.match(text, start.end())):
            # As for pip, `<script/>` has no content.
            text_end = None if tail[1].endswith("/") else text_end
        end = (text_end.search if text_end else _TAG_TAIL.match)(text, start.end())
        if end is None:
            return
        place = end.end()
        yield tag, text[start.end() : end.start()] if text_end else end[1], place


def _read_attributes(text: str) -> dict[str, str]:
    attributes = _ATTRIBUTE.findall(text)
    return {name.lower(): _unescape(one or two or bare) for name, two, one, bare in attributes}


def _unescape(text: str) -> str:
    try:
        return unescape(text)
    except ValueError:  # a character reference with thousands of digits
        return text


def decode_html_page(
    raw: bytes, *, name: str, base_url: str = "", charset: str = "utf-8"
) -> Project:
    """Decode an uncompressed project page. Relative URLs are resolved against `base_url`.

    The result gets `name`, because HTML pages have no field for it. `charset` is that of the
    Content-Type header. Raises UpstreamInvalid if the page is not text, or has an unsupported API
    version.
    """
    try:
        text = raw.decode(charset)
        text.encode()  # UTF-7 can have lone surrogates, which could not be stored or sent.
        page = HtmlPage(text)
    except (UnicodeError, LookupError) as error:
        raise UpstreamInvalid(f"the project page is not valid HTML: {error}") from None
    base = absolute(base_url, page.base) if page.base else base_url
    files = tuple(replace(file, url=absolute(base, file.url)) for file in page.files)
    return Project(
        name=name,
        files=files,
        versions=versions_of(files),
        status=page.status,
        status_reason=page.meta.get("pypi:project-status-reason"),
        last_serial=page.serial,
        dropped=tuple(page.dropped),
    )


def _to_file(filename: str, url: str, fragment: str, attributes: Mapping[str, str]) -> File:
    gpg = attributes.get("data-gpg-sig")
    return File(
        filename=filename,
        url=url,
        hashes=hashes_in_fragment(fragment),
        requires_python=attributes.get("data-requires-python") or None,
        upload_time=attributes.get("data-upload-time") or None,
        # `data-yanked` without a value means yanked without a reason.
        yanked=attributes.get("data-yanked"),
        core_metadata=_metadata(attributes),
        gpg_sig=None if gpg is None else gpg == "true",
        provenance=attributes.get("data-provenance") or None,
    )


def _metadata(attributes: Mapping[str, str]) -> dict[str, str] | None:
    for key in ("data-core-metadata", "data-dist-info-metadata"):
        if key in attributes:
            value = attributes[key].lower()
            return None if value == "false" else hashes_in_fragment(value)
    return None


def encode_html_page(project: Project) -> bytes:
    """Encode a project page as HTML 5, with one line for each file, which links to its URL."""
    name = escape(project.name)
    meta = [("pypi:repository-version", project.api_version)]
    if project.status != "active" or project.status_reason is not None:
        meta.append(("pypi:project-status", project.status))
    if project.status_reason is not None:
        meta.append(("pypi:project-status-reason", project.status_reason))
    if project.dropped:
        meta.append((_DROPPED_VERSIONS, " ".join(dropped_versions(project.dropped))))
    lines = [
        "<!DOCTYPE html>\n<html>\n  <head>",
        *(f'    <meta name="{key}" content="{escape(value)}">' for key, value in meta),
        f"    <title>Links for {name}</title>\n  </head>\n  <body>\n    <h1>Links for {name}</h1>",
        *(_anchor(file) for file in project.files),
        "  </body>\n</html>",
    ]
    if project.last_serial is not None:
        lines.append(f"<!--SERIAL {project.last_serial}-->")
    return "\n".join([*lines, ""]).encode()


def _anchor(file: File) -> str:
    attributes = "".join(
        f' {key}="{escape(value)}"' for key, value in _attributes(file) if value is not None
    )
    return f"    <a{attributes}>{escape(file.filename)}</a><br>"


def _attributes(file: File) -> Iterator[tuple[str, str | None]]:
    yield "href", file.url + _fragment(file.hashes)
    yield "data-requires-python", file.requires_python
    yield "data-yanked", file.yanked
    yield "data-upload-time", file.upload_time
    if file.core_metadata is not None:
        value = _fragment(file.core_metadata)[1:] or "true"
        yield "data-core-metadata", value
        yield "data-dist-info-metadata", value
    yield "data-gpg-sig", None if file.gpg_sig is None else str(file.gpg_sig).lower()
    yield "data-provenance", file.provenance


def _fragment(hashes: Mapping[str, str]) -> str:
    """Return the URL fragment with one hash, SHA-256 if known (PEP 503 allows only one)."""
    for algorithm in ("sha256", *sorted(hashes)):
        if algorithm in hashes:
            return f"#{algorithm}={hashes[algorithm]}"
    return ""


def encode_html_entry(entry: ProjectEntry) -> bytes:
    """Encode an entry of the project list. Its link is the normalized name."""
    return f'    <a href="{normalize(entry.name)}/">{escape(entry.name)}</a><br>\n'.encode()


_PLAIN_LINK = re.compile(
    rb'<a href="([^"<>]*+)"(?:\s++(?!href=)[a-z-]++="[^"<>]*+"|(?!))*+\s*+>[^<>]*+</a>'
)


class _Link(NamedTuple):
    filename: str
    sha256: str | None
    span: tuple[int, int]


def with_chosen_files(body: bytes, choose: ChooseFiles) -> bytes:
    """Return a page without the links to the archives that are not chosen. Unusual markup stays."""
    links = []
    for match in _PLAIN_LINK.finditer(body):
        if not match[1].isascii():
            continue  # Its meaning depends on the charset of the page.
        url = _unescape(match[1].decode())
        if (filename := filename_in(url)).endswith(ARCHIVE_SUFFIXES):
            sha256 = url.partition("#sha256=")[2] if url.count("#") == 1 else ""
            links.append(_Link(filename, sha256 if is_sha256(sha256) else None, match.span()))
    pieces, start = [], 0
    for link, is_chosen in zip(links, choose(links), strict=True):
        if not is_chosen:
            pieces.append(body[start : link.span[0]])
            start = link.span[1]
    return b"".join([*pieces, body[start:]])
