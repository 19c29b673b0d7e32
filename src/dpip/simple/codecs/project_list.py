"""Streaming of the project list, which has hundreds of thousands of entries, in constant memory.

A JSON list is split where an entry may end (`},`), and a piece is accepted only if it is valid
JSON. If the split is inside a string or nested value, it is not, and the reader waits for more
data. The rest of the document is decoded without the entries, so that a truncated list is detected.
An HTML list is passed to the parser in pieces; its end cannot be checked, because HTML pages
without end tags are valid.
"""

from __future__ import annotations

import codecs
import re
from html.parser import HTMLParser
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit

import msgspec

from dpip.simple.codecs import html_codec, json_codec
from dpip.simple.model import API_VERSION, ProjectEntry, is_valid_name
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterable, Sequence

MAX_PENDING = 4 * 2**20
"""Maximum size of an incomplete entry in bytes, far more than any has."""

PIECE = 64 * 2**10
"""Size of the pieces of an encoded list in bytes."""


class _Row(msgspec.Struct, omit_defaults=True):
    name: str
    last_serial: int | str | None = msgspec.field(name="_last-serial", default=None)


class _Root(msgspec.Struct):
    projects: list[_Row]
    meta: json_codec.Meta = msgspec.field(default_factory=json_codec.Meta)


_rows = msgspec.json.Decoder(list[_Row])
_root = msgspec.json.Decoder(_Root)
_ROWS_BEGIN = re.compile(rb'"projects"\s*:\s*\[')


class JsonListReader:
    """Incremental decoder for JSON (PEP 691). Its methods raise UpstreamInvalid."""

    def __init__(self) -> None:
        self._pending = b""
        self._begun = False

    def feed(self, data: bytes) -> Sequence[ProjectEntry]:
        """Return the entries that this data completes."""
        self._pending += data
        if not self._begun and not self._find_rows():
            return self._wait()
        cut = self._pending.rfind(b"},") + 1
        if cut == 0:
            return self._wait()
        try:
            rows = _rows.decode(b"[%b]" % self._pending[:cut])
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return self._wait()
        self._pending = self._pending[cut + 1 :]
        return _entries(rows)

    def finish(self) -> Sequence[ProjectEntry]:
        """Return the last entries, after the whole document was checked."""
        begin = b'{"projects":[' if self._begun else b""
        try:
            root = _root.decode(begin + self._pending)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise UpstreamInvalid(f"the project list is truncated or not JSON: {error}") from None
        json_codec.check_version(root.meta.api_version)
        return _entries(root.projects)

    def _find_rows(self) -> bool:
        for match in _ROWS_BEGIN.finditer(self._pending):
            try:
                head = _root.decode(self._pending[: match.end()] + b"]}")
            except (msgspec.MsgspecError, UnicodeDecodeError):
                continue
            json_codec.check_version(head.meta.api_version)
            self._pending = self._pending[match.end() :]
            self._begun = True
            return True
        return False

    def _wait(self) -> Sequence[ProjectEntry]:
        if len(self._pending) > MAX_PENDING:
            raise UpstreamInvalid("the project list has an invalid entry")
        return ()


def _entries(rows: Sequence[_Row]) -> Sequence[ProjectEntry]:
    return [
        ProjectEntry(row.name, json_codec.serial_of(row.last_serial))
        for row in rows
        if is_valid_name(row.name)
    ]


class HtmlListReader(HTMLParser):
    """The same for HTML (PEP 503). The name is the last path component of a link."""

    def __init__(self) -> None:
        super().__init__(convert_charrefs=True)
        self._decode = codecs.getincrementaldecoder("utf-8")().decode
        self._entries: list[ProjectEntry] = []

    def handle_starttag(self, tag: str, attrs: Sequence[tuple[str, str | None]]) -> None:
        """Add the project that a link points to."""
        if tag != "a":
            return
        try:
            path = urlsplit((dict(attrs).get("href") or "").strip()).path
        except ValueError:
            return
        name = unquote(path.rstrip("/").rpartition("/")[2])
        if is_valid_name(name):
            self._entries.append(ProjectEntry(name))

    # The method of the base class returns None.
    def feed(self, data: bytes) -> Sequence[ProjectEntry]:  # type: ignore[override]
        """Return the entries that this data completes. `data` may end anywhere."""
        return self._take(data, final=False)

    def finish(self) -> Sequence[ProjectEntry]:
        """Return the last entries."""
        return self._take(b"", final=True)

    def _take(self, data: bytes, *, final: bool) -> Sequence[ProjectEntry]:
        try:
            super().feed(self._decode(data, final))
        except (UnicodeDecodeError, AssertionError) as error:
            raise UpstreamInvalid(f"the project list is not valid HTML: {error}") from None
        if len(self.rawdata) > MAX_PENDING:
            raise UpstreamInvalid("the project list has an invalid entry")
        entries, self._entries = self._entries, []
        return entries


async def encode_json(entries: AsyncIterable[ProjectEntry]) -> AsyncGenerator[bytes, None]:
    """Yield the project list as JSON (PEP 691), in pieces of about PIECE bytes."""
    pending = bytearray(b'{"meta":{"api-version":"%b"},"projects":[' % API_VERSION.encode())
    separator = b""
    async for entry in entries:
        pending += separator + msgspec.json.encode(_Row(entry.name, entry.last_serial))
        separator = b","
        if len(pending) >= PIECE:
            yield bytes(pending)
            pending.clear()
    yield bytes(pending + b"]}")


async def encode_html(entries: AsyncIterable[ProjectEntry]) -> AsyncGenerator[bytes, None]:
    """Yield the project list as HTML (PEP 503), in pieces of about PIECE bytes."""
    pending = bytearray(
        b'<!DOCTYPE html>\n<html>\n  <head>\n    <meta name="pypi:repository-version" '
        b'content="%b">\n    <title>Simple index</title>\n  </head>\n  <body>\n'
        % API_VERSION.encode()
    )
    async for entry in entries:
        pending += html_codec.encode_html_entry(entry)
        if len(pending) >= PIECE:
            yield bytes(pending)
            pending.clear()
    yield bytes(pending + b"  </body>\n</html>\n")
