"""Strict parser for HTTP/1.1 requests (RFC 9112).

A proxy in front of a node may read an invalid request differently, which allows request smuggling.
So everything that the grammar does not allow is refused. The functions do no I/O: callers keep the
rest of the data, and call again when more has arrived.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from ipaddress import IPv6Address
from typing import TYPE_CHECKING, Any, NamedTuple, cast
from urllib.parse import unquote

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.node.http.limits import Limits

METHODS = frozenset((b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"OPTIONS", b"PATCH"))
"""Allowed methods. CONNECT is for proxies, and TRACE could leak credentials."""

_CRLF = b"\r\n"
_HEAD_END = b"\r\n\r\n"
_VISIBLE = bytes(range(0x21, 0x7F))
_TEXT = b"\t " + _VISIBLE + bytes(range(0x80, 0x100))
"""Characters that a line may contain: no line breaks or control characters."""
_TOKEN = b"!#$%&'*+-.^_`|~0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_INTERPRETED = frozenset(
    (b"host", b"content-length", b"transfer-encoding", b"connection", b"expect")
)
"""Headers that the server itself interprets."""

# `|(?!)` matches nothing. Without it, Python before 3.11.5 misreads possessive groups.
_EMPTY_LINES = re.compile(rb"(?:\r\n|(?!))*+")
_VERSION = re.compile(rb"HTTP/[0-9]\.[0-9]")
_HOST = re.compile(
    rb"(?:\[([0-9A-Fa-f:.]+)\]|(?:[A-Za-z0-9\-._~!$&'()*+,;=]|%[0-9A-Fa-f]{2})+)(?::[0-9]{0,5})?"
)
_ABSOLUTE = re.compile(rb"(?i:https?)://([^/?]*)(/[^?]*)?(?:\?(.*))?")

_LONGEST_SIZE_LINE = 2**12
_SIZE_LINE = re.compile(
    rb"([0-9A-Fa-f]{1,15})"
    rb"(?:[ \t]*+;[ \t]*+[TOKEN]++"
    rb"(?:[ \t]*+=[ \t]*+(?:[TOKEN]++|"
    rb"\"(?:[^\"\\\0-\x08\x0a-\x1f\x7f]|\\[\t -~\x80-\xff]|(?!))*+\")|(?!))?+"
    rb"|(?!))*+\r\n".replace(b"TOKEN", re.escape(_TOKEN))
)
_SIZE_LINE_BEGINS = re.compile(
    rb"(?:[0-9A-Fa-f]{1,15}(?:[ \t]*+(?:;[^\0-\x08\x0a-\x1f\x7f]*+|(?!))?+)\r?)?"
)


class Refused(Exception):
    """An invalid request; `status` and `message` are those of the response."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


class ParsedRequest(NamedTuple):
    """The request line and headers of a request. `body` parses its body, if it has one."""

    scope: dict[str, Any]
    keep_alive: bool
    expects_continue: bool
    body: SizedBody | ChunkedBody | None


def read_head(data: bytes, limits: Limits) -> tuple[ParsedRequest, bytes] | None:
    """Return the request at the beginning of `data`, and the data after its headers.

    None means that the headers are incomplete. Raises Refused, also for incomplete headers that are
    already invalid: the client might wait for a response without sending more.
    """
    if data.startswith(b"\r"):
        # RFC 9112, 2.2: some clients send an empty line behind a body.
        data = data[cast("re.Match[bytes]", _EMPTY_LINES.match(data)).end() :]
    end = data.find(_HEAD_END)
    if (end if end >= 0 else len(data)) > limits.head:
        raise Refused(431, "the request's head is too large")
    if end < 0:
        _check_beginning(data)
        return None
    line, _, fields = data[:end].partition(_CRLF)
    method, target, version = _request_line(line)
    headers, interpreted = _fields(fields)
    path, query, authority = _split_target(method, target)
    _check_host(interpreted.get(b"host", []), version)
    if authority is not None:
        # RFC 9112, 3.2.2: with a whole URL as its target, the Host of a request is ignored.
        _check_host([authority], version)
        headers = [(b"host", authority), *(field for field in headers if field[0] != b"host")]
    text = path.decode("ascii")
    scope = {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.4"},
        "http_version": version,
        "method": method.decode("ascii"),
        "path": unquote(text) if "%" in text else text,
        "raw_path": path,
        "query_string": query,
        "root_path": "",
        "headers": headers,
    }
    body = _body(interpreted, version, limits)
    expected = interpreted.get(b"expect", [b""])[-1].lower() == b"100-continue"
    request = ParsedRequest(
        scope,
        keep_alive=_keep_alive(interpreted.get(b"connection", []), version),
        expects_continue=expected and body is not None and version == "1.1",
        body=body,
    )
    return request, data[end + 4 :]


def _check_beginning(data: bytes) -> None:
    """Raise Refused if incomplete headers are already invalid."""
    line, complete, _ = data.partition(_CRLF)
    if complete:
        _request_line(line)
    _lines(data.removesuffix(b"\r"))


def _lines(data: bytes) -> list[bytes]:
    """Split headers into lines. Raises Refused for control characters and bare CR or LF."""
    lines = data.split(_CRLF)
    if data.translate(None, _TEXT) != _CRLF * (len(lines) - 1):
        raise Refused(400, "a control character, or a line that does not end with CR LF")
    return lines


def _request_line(line: bytes) -> tuple[bytes, bytes, str]:
    """Return method, target and version."""
    method, _, rest = line.partition(b" ")
    target, _, version = rest.partition(b" ")
    if (
        not method
        or method.translate(None, _TOKEN)
        or target.translate(None, _VISIBLE)
        or not _VERSION.fullmatch(version)
    ):
        raise Refused(400, "this is not an HTTP/1.1 request")
    if version not in {b"HTTP/1.1", b"HTTP/1.0"}:
        raise Refused(505, "the versions spoken here are HTTP/1.1 and HTTP/1.0")
    if method not in METHODS:
        raise Refused(501, "no such method is known here")
    return method, target, version[5:].decode("ascii")


def _fields(data: bytes) -> tuple[list[tuple[bytes, bytes]], dict[bytes, list[bytes]]]:
    """Return all headers, and the values of the interpreted ones."""
    headers: list[tuple[bytes, bytes]] = []
    interpreted: dict[bytes, list[bytes]] = {}
    if not data:
        return headers, interpreted
    for line in _lines(data):
        name, colon, value = line.partition(b":")
        # This refuses a space before the colon too, and lines that continue the one before.
        if not colon or not name or name.translate(None, _TOKEN):
            raise Refused(400, "a header line without a valid name")
        name, value = name.lower(), value.strip(b" \t")
        headers.append((name, value))
        if name in _INTERPRETED:
            interpreted.setdefault(name, []).append(value)
    return headers, interpreted


def _split_target(method: bytes, target: bytes) -> tuple[bytes, bytes, bytes | None]:
    """Return path, query, and the host if the target has one.

    Characters that a URL should escape are let through, because browsers do not escape all of
    them. A fragment is refused: programs disagree on whether it belongs to the path.
    """
    if b"#" not in target:
        if target.startswith(b"/"):
            path, _, query = target.partition(b"?")
            return path, query, None
        if target == b"*" and method == b"OPTIONS":
            return target, b"", None
        absolute = _ABSOLUTE.fullmatch(target)
        if absolute is not None:
            authority, path, query = absolute.groups()
            return path or b"/", query or b"", authority
    raise Refused(400, "the request's target is neither a path nor a URL")


def _check_host(values: list[bytes], version: str) -> None:
    if not values and version == "1.0":
        return
    if len(values) != 1:
        raise Refused(400, "a request needs one Host header")
    found = _HOST.fullmatch(values[0])
    if found is not None:
        if found[1] is None:
            return
        try:
            IPv6Address(found[1].decode("ascii"))
        except ValueError:
            pass
        else:
            return
    raise Refused(400, "the Host header names no host")


def _keep_alive(values: list[bytes], version: str) -> bool:
    if not values:
        return version == "1.1"
    options = {option.strip(b" \t") for option in b",".join(values).lower().split(b",")}
    return b"close" not in options and (version == "1.1" or b"keep-alive" in options)


def _body(
    interpreted: dict[bytes, list[bytes]], version: str, limits: Limits
) -> SizedBody | ChunkedBody | None:
    codings, lengths = interpreted.get(b"transfer-encoding"), interpreted.get(b"content-length")
    if codings is not None:
        if lengths is not None or version == "1.0":
            raise Refused(400, "the length of the body is not certain")
        if len(codings) != 1 or codings[0].lower() != b"chunked":
            raise Refused(400, "the only transfer coding known here is chunked")
        return ChunkedBody(limits)
    if lengths is None:
        return None
    if len(lengths) != 1 or not lengths[0].isdigit():
        raise Refused(400, "Content-Length is one number")
    if len(lengths[0]) > 18 or int(lengths[0]) > limits.body:
        raise Refused(413, "the request's body is too large")
    return SizedBody(int(lengths[0])) if int(lengths[0]) else None


@dataclass(slots=True)
class SizedBody:
    """A body of `left` bytes."""

    left: int

    @property
    def complete(self) -> bool:
        """Whether the whole body was read."""
        return self.left == 0

    def take(self, data: bytes) -> tuple[bytes, bytes]:
        """Return the part of `data` that belongs to the body, and the rest."""
        content = data[: self.left]
        self.left -= len(content)
        return content, data[len(content) :]


class ChunkedBody:
    """A body in chunks, each with its size before it (RFC 9112, 7.1)."""

    def __init__(self, limits: Limits) -> None:
        self.complete = False
        self._limits = limits
        self._size = 0
        self._left = 0
        self._next: Callable[[ChunkedBody, bytes, int, list[bytes]], int]
        self._next = ChunkedBody._size_line

    def take(self, data: bytes) -> tuple[bytes, bytes]:
        """Return the content in `data`, and the unread rest: after the body, or incomplete.

        Raises Refused. What was not read has to come again, with more behind it.
        """
        content: list[bytes] = []
        at = 0
        while not self.complete and at < len(data):
            read = self._next(self, data, at, content)
            if not read:
                break
            at += read
        return b"".join(content), data[at:]

    # Each step returns how many bytes it has read; none means that it needs more of them.

    def _size_line(self, data: bytes, at: int, _content: list[bytes]) -> int:
        end = data.find(b"\n", at, at + _LONGEST_SIZE_LINE) + 1
        line = data[at : end or at + _LONGEST_SIZE_LINE]
        found = _SIZE_LINE.fullmatch(line)
        if found is None:
            if len(line) < _LONGEST_SIZE_LINE and _SIZE_LINE_BEGINS.fullmatch(line):
                return 0
            raise Refused(400, "a chunk of the body does not begin with its size")
        self._left = int(found[1], 16)
        self._size += self._left
        if self._size > self._limits.body:
            raise Refused(413, "the request's body is too large")
        self._next = ChunkedBody._chunk if self._left else ChunkedBody._trailer
        return len(line)

    def _chunk(self, data: bytes, at: int, content: list[bytes]) -> int:
        piece = data[at : at + self._left]
        content.append(piece)
        self._left -= len(piece)
        if not self._left:
            self._next = ChunkedBody._chunk_end
        return len(piece)

    def _chunk_end(self, data: bytes, at: int, _content: list[bytes]) -> int:
        end = data[at : at + 2]
        if end == _CRLF:
            self._next = ChunkedBody._size_line
            return 2
        if end != b"\r":
            raise Refused(400, "a chunk of the body is not as long as its size")
        return 0

    def _trailer(self, data: bytes, at: int, _content: list[bytes]) -> int:
        """Skip the trailers after the last chunk; no application uses them."""
        if data.startswith(_CRLF, at):
            self.complete = True
            return 2
        end = data.find(_HEAD_END, at)
        if (end if end >= 0 else len(data)) - at > self._limits.head:
            raise Refused(431, "the headers behind the request's body are too large")
        if end < 0:
            _lines(data[at:].removesuffix(b"\r"))
            return 0
        _, interpreted = _fields(data[at:end])
        if interpreted:
            raise Refused(400, "a header that belongs before the body stands behind it")
        self.complete = True
        return end + 4 - at
