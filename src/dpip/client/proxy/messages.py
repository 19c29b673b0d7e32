"""Reads and writes HTTP messages for dpip's proxy.

h11 parses the *head* of a message: its first line and its headers. Bodies are passed on unchanged.
"""

from __future__ import annotations

import re
import time
from typing import TYPE_CHECKING, NamedTuple

import h11

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterable

Header = tuple[str, str]
MAX_HEAD = 2**17
CONNECTED = b"HTTP/1.1 200 Connection established\r\n\r\n"


class ProxiedRequest:
    """A client's request. `body` is only the part of the body that arrived with the head."""

    def __init__(self, head: h11.Request, parser: h11.Connection) -> None:
        self.method, self.target = head.method.decode(), head.target.decode()
        self.body = parser.trailing_data[0]
        self.is_complete = False
        """Whether the client has sent all of the body."""
        self._head = head
        self._parser = parser
        self._parse_body()

    @classmethod
    def read(cls, client: socket.socket, timeout: float | None = None) -> ProxiedRequest | None:
        """Return the next request; None if the client has closed the connection.

        `timeout` is in seconds, for the whole head. Raises OSError and ValueError.
        """
        parser, began = h11.Connection(h11.SERVER, MAX_HEAD), time.monotonic()
        while (event := _next_event(parser)) is h11.NEED_DATA:
            if timeout is not None:
                client.settimeout(max(0.001, began + timeout - time.monotonic()))
            parser.receive_data(client.recv(MAX_HEAD))
        client.settimeout(None)
        return cls(event, parser) if isinstance(event, h11.Request) else None

    @property
    def only_reads(self) -> bool:
        """Whether this is a GET or HEAD without a body, which may be sent twice."""
        return self.method in {"GET", "HEAD"} and self.is_complete and not self.body

    @property
    def is_from_git(self) -> bool:
        """Whether the client is git, or calls itself so."""
        return self.header(b"user-agent").startswith(b"git/")

    def header(self, name: bytes) -> bytes:
        """Return the value of a header by its name in lower case; empty if it is missing."""
        return next((value for key, value in self._head.headers if key == name), b"")

    def note_body(self, piece: bytes) -> None:
        """Take note of a further piece of the body. Raises ValueError."""
        self._parser.receive_data(piece)
        self._parse_body()

    def encode(self, target: str, drops: Callable[[bytes], bool], added: Iterable[Header]) -> bytes:
        """Return the request's bytes with another target, and with the headers in `added`.

        A header is left out if `drops` returns true for its name in lower case.
        """
        head = self._head
        fields = head.headers.raw_items()
        kept = [(name, value) for name, value in fields if not drops(name.lower())]
        lines = [b"%b %b HTTP/%b" % (head.method, target.encode(), head.http_version)]
        lines += [b"%b: %b" % field for field in kept]
        lines += [f"{name}: {value}".encode("latin-1") for name, value in added]
        return b"\r\n".join([*lines, b"", self.body])

    def _parse_body(self) -> None:
        """Find out whether the body has ended. Its data is skipped: the caller passes that on."""
        event = _next_event(self._parser)
        while isinstance(event, h11.Data):
            event = _next_event(self._parser)
        self.is_complete = isinstance(event, h11.EndOfMessage)
        if self.is_complete and self._parser.trailing_data[0]:
            # A pipelined request would be passed on to this request's server without any check.
            raise ValueError("a request was sent before the last one had a response")


def _next_event(parser: h11.Connection) -> object:
    try:
        return parser.next_event()
    except h11.ProtocolError as error:
        raise ValueError(f"invalid request: {error}") from None


class ResponseStart(NamedTuple):
    """The beginning of a response. `data` has all bytes that were read, with those of the head.

    `status` is 0 if the head is not valid: it is up to the tool what to make of that.
    """

    status: int
    headers: dict[str, str]
    data: bytes

    @classmethod
    def read(cls, server: socket.socket, size: int) -> ResponseStart:
        """Receive pieces of at most `size` bytes until the head is complete."""
        parser, data = h11.Connection(h11.CLIENT, MAX_HEAD), b""
        while piece := server.recv(size):
            data += piece
            parser.receive_data(piece)
            try:
                if isinstance(head := parser.next_event(), h11.Response):
                    headers = {key.decode(): value.decode("latin-1") for key, value in head.headers}
                    return cls(head.status_code, headers, data)
            except h11.ProtocolError:
                break
        return cls(0, {}, data)


def own_response(status: int, reason: str, *headers: str) -> bytes:
    """Return a response of the proxy itself, after which it closes the connection."""
    line = f"HTTP/1.1 {status} {re.sub('[^ -~]+', ' ', reason)[:300]}"
    return "\r\n".join([line, *headers, "Content-Length: 0", "Connection: close", "", ""]).encode()
