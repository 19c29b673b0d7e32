"""One HTTP request to a node, on a connection that is open already.

Commands ask the node before each install, and importing `http.client` would take a tenth of the
time that dpip adds to it. Nothing more than this is needed: the node always states the length of a
body or sends it in chunks (RFC 9112, sections 6 and 7), and never redirects.
"""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator, Mapping
    from typing import BinaryIO

MAX_HEAD = 2**16
"""Bytes of the status line and the headers. A stranger may listen on the port of a node."""
PIECE = 2**16


class NodeResponse:
    """A status, and a body that is read on demand.

    Raises OSError, and ValueError for a response that is invalid or incomplete.
    """

    def __init__(self, stream: BinaryIO) -> None:
        self._stream = stream
        head = b""
        while (line := stream.readline(MAX_HEAD - len(head))) != b"\r\n":
            if not line:
                raise ValueError("the response is incomplete, or not HTTP")
            head += line.lower()
        if not (head.startswith(b"http/1.") and head[9:12].isdigit()):
            raise ValueError("the response is not HTTP")
        self.status = int(head[9:12])
        length = head.partition(b"\ncontent-length:")[2].partition(b"\r")[0].strip()
        self._length = int(length) if length.isdigit() else None

    def json(self) -> Any:
        """Return the body as one JSON value."""
        return json.loads(b"".join(self._body()))

    def json_lines(self) -> Iterator[Any]:
        """Yield the JSON value on each line of the body, as soon as it has arrived."""
        rest = b""
        for piece in self._body():
            *lines, rest = (rest + piece).split(b"\n")
            yield from map(json.loads, lines)

    def _body(self) -> Iterator[bytes]:
        if self._length is not None:
            yield from self._read(self._length)
            return
        # If the node ends before the last chunk, the line is empty, and `int` raises the error.
        while size := int(self._stream.readline(PIECE), 16):
            yield from self._read(size)
            self._stream.readline(PIECE)

    def _read(self, count: int) -> Iterator[bytes]:
        while count > 0:
            if not (piece := self._stream.read(min(count, PIECE))):
                raise ValueError("the response is incomplete")
            count -= len(piece)
            yield piece


@contextlib.contextmanager
def request(
    connection: socket.socket,
    url: str,
    path: str,
    headers: Mapping[str, str],
    body: str | None = None,
) -> Iterator[NodeResponse]:
    """Send a GET to the node at `url`, or with a `body` a POST. The connection is closed after.

    Raises OSError and ValueError.
    """
    content = (body or "").encode()
    lines = [f"{'GET' if body is None else 'POST'} {path} HTTP/1.1"]
    fields = {"Host": urlsplit(url).netloc, "Content-Length": len(content), **headers}
    lines += [f"{name}: {value}" for name, value in fields.items()]
    with connection, connection.makefile("rb") as stream:
        connection.sendall("\r\n".join([*lines, "", ""]).encode("latin-1") + content)
        yield NodeResponse(stream)
