"""The response of an index to a request for a project page, as it was received."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import msgspec

from dpip.simple import html_codec, json_codec
from dpip.simple.model import MEDIA_PREFIX
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from dpip.simple.model import Project

HEADERS = (
    "cache-control", "content-type", "etag", "last-modified", "location", "retry-after", "warning",
    "www-authenticate", "x-pypi-last-serial",
)  # fmt: skip
"""The headers that mean something to a package tool."""
_JSON = frozenset({f"{MEDIA_PREFIX}v1+json", "application/json"})
_HTML = frozenset({f"{MEDIA_PREFIX}v1+html", "text/html", "application/xhtml+xml"})
_CHARSET = re.compile(r"""charset=["']?((?:utf|iso|windows|cp|latin)[\w-]{1,20})""", re.IGNORECASE)
"""Not every codec of Python is an encoding of text, or takes linear time."""
_MAX_AGE = re.compile(r"(?<![\w-])max-age=(\d{1,9})")


@dataclass(frozen=True, slots=True)
class Validators:
    """ETag and Last-Modified headers of a response, and its `PageResponse.sender`."""

    etag: str | None = None
    last_modified: str | None = None
    sender: str = ""


class PageResponse(msgspec.Struct, frozen=True):
    """Status, `HEADERS` and decompressed body of the response from `url`.

    An index may answer differently if the request accepts JSON, or has a login.
    """

    url: str
    status: int
    headers: dict[str, str]
    body: bytes = b""
    accepts_json: bool = True
    has_login: bool = False
    cookies: tuple[str, ...] = ()
    """The Set-Cookie headers. They are for one client, and are never stored."""
    sender: str = ""
    """Who claims that the index has sent this; empty if that is certain. See `senders.py`."""

    @property
    def content_type(self) -> str:
        """The media type, without parameters."""
        return self.headers.get("content-type", "").partition(";")[0].strip().lower()

    @property
    def is_json(self) -> bool:
        """Whether the body is JSON (PEP 691). Raises UpstreamInvalid unless it is that or HTML."""
        if self.content_type not in _JSON | _HTML:
            raise UpstreamInvalid(f"{self.url} sent {self.content_type!r} instead of an index page")
        return self.content_type in _JSON

    @property
    def is_stale(self) -> bool:
        """Whether the server is a cache, such as another node, that could not ask its index."""
        return self.headers.get("warning", "").startswith("110")

    @property
    def max_age(self) -> int:
        """Seconds for which the index allows caches to use the response (RFC 9111)."""
        directives = self.headers.get("cache-control", "").lower()
        found = _MAX_AGE.search(directives)
        return int(found[1]) if found and "no-" not in directives else 0

    def with_files_named(self, filename: str) -> PageResponse:
        """Return the response without the files whose URL lacks a name; it decodes much faster.

        This may miss a file whose URL is quoted in an unusual way. Raises UpstreamInvalid.
        """
        codec = json_codec if self.is_json else html_codec
        return msgspec.structs.replace(self, body=codec.with_urls_containing(self.body, filename))

    def decode(self, name: str) -> Project:
        """Return the page of the project `name`, with absolute URLs. Raises UpstreamInvalid."""
        if not self.body.strip():
            raise UpstreamInvalid(f"{self.url} sent an empty page")
        if self.is_json:
            project = replace(json_codec.decode_project(self.body, base_url=self.url), name=name)
        else:
            named = _CHARSET.search(self.headers["content-type"])
            project = html_codec.decode_project(
                self.body, name=name, base_url=self.url, charset=named[1] if named else "utf-8"
            )
        if project.last_serial is None:
            serial = json_codec.serial_of(self.headers.get("x-pypi-last-serial"))
            return replace(project, last_serial=serial)
        return project
