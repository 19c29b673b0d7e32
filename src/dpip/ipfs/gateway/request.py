"""Parsed gateway requests and content paths."""

from __future__ import annotations

import urllib.parse
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..errors import InvalidPath

if TYPE_CHECKING:
    from starlette.requests import Request

GO_SAFE = "$&+=:@"
"""Characters that are not percent-encoded in a path segment, besides letters and digits."""


@dataclass(frozen=True, slots=True)
class GatewayRequest:
    """A parsed HTTP request. `path` is decoded, `raw_path` is not."""

    method: str
    path: str
    raw_path: str
    query_suffix: str
    """The query as it was sent, with its question mark; empty without one."""
    query: dict[str, str]
    headers: dict[str, str]

    @classmethod
    def parse(cls, request: Request) -> GatewayRequest:
        """Parse a request."""
        text = request["raw_path"].decode("latin-1")
        raw_query = request["query_string"].decode("latin-1")
        pairs = urllib.parse.parse_qsl(raw_query, keep_blank_values=True)
        merged: dict[str, str] = {}
        for raw_name, raw_value in request["headers"]:
            name, value = raw_name.decode("latin-1"), raw_value.decode("latin-1")
            merged[name] = f"{merged[name]}, {value}" if name in merged else value
        path = urllib.parse.unquote(text, errors="surrogateescape")
        suffix = f"?{raw_query}" if raw_query else ""
        return cls(request.method, path, text, suffix, dict(reversed(pairs)), merged)

    def header(self, name: str) -> str:
        """Return a header, or an empty string. Repeated headers are joined by commas."""
        return self.headers.get(name, "")


@dataclass(frozen=True, slots=True)
class ContentPath:
    """A decoded path: `/ipfs/<root>/<segments…>` or `/ipns/…`.

    `root` is a CID, an IPNS name or a domain, not yet validated.
    """

    namespace: str
    root: str
    segments: tuple[str, ...]

    @classmethod
    def parse(cls, path: str) -> ContentPath:
        """Parse a percent-decoded path, and resolve `.` and `..`. Raises InvalidPath."""
        parts = path.split("/")
        if len(parts) < 3 or parts[0] or parts[1] not in {"ipfs", "ipns"} or not parts[2]:
            raise InvalidPath(f"{path!r} is not /ipfs/<cid> or /ipns/<name>")
        segments: list[str] = []
        for part in parts[3:]:
            if part == ".." and not segments:
                raise InvalidPath(f"{path!r} leaves its root")
            if part == "..":
                segments.pop()
            elif part not in {"", "."}:
                segments.append(part)
        return cls(parts[1], parts[2], tuple(segments))

    @property
    def mutable(self) -> bool:
        """Whether the path can point to other content later."""
        return self.namespace == "ipns"

    def __str__(self) -> str:
        return "/".join(("", self.namespace, self.root, *self.segments))


def quote_path(path: str, safe: str = "/" + GO_SAFE) -> str:
    """Percent-encode a path for a URL or header."""
    return urllib.parse.quote(path, safe=safe, errors="surrogateescape")
