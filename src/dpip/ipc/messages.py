"""One HTTP request to a node, on a connection that is open already.

The caller opens the connection, because the node has to prove its identity on it before a token is
sent (`base/http/node_proof.py`). `http.client` gets that socket for a single request, so it never
opens another one. It also limits the number and the size of the headers, which matters because a
stranger may listen on the port of a node.
"""

from __future__ import annotations

import contextlib
import json
from http.client import HTTPConnection, HTTPException, HTTPResponse, IncompleteRead
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip.base import debug_log

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator, Mapping

_READ_SIZE = 2**16


def read_json(response: HTTPResponse) -> Any:
    """Return the body of a response as one JSON value."""
    return json.loads(b"".join(_body(response)))


def read_json_lines(response: HTTPResponse) -> Iterator[Any]:
    """Yield the JSON value on each line of the body, as soon as it has arrived."""
    rest = b""
    for piece in _body(response):
        *lines, rest = (rest + piece).split(b"\n")
        yield from map(json.loads, lines)


def _body(response: HTTPResponse) -> Iterator[bytes]:
    # `readline` would take a connection that breaks between two chunks for the end of the body, and
    # `read` may allocate as much memory as Content-Length claims.
    while piece := response.read1(_READ_SIZE):
        yield piece
    if response.length:
        raise IncompleteRead(b"", response.length)


@contextlib.contextmanager
def request(
    connection: socket.socket,
    url: str,
    path: str,
    headers: Mapping[str, str],
    body: str | None = None,
) -> Iterator[HTTPResponse]:
    """Send a GET to the node at `url`, or a POST if there is a `body`, and yield the response.

    The connection is closed at the end of the block. Raises OSError, and ValueError for a response
    that is invalid or incomplete, also if that turns out while the block reads it.
    """
    try:
        with connection:
            client = HTTPConnection(urlsplit(url).netloc)
            client.sock = connection
            method = "GET" if body is None else "POST"
            with debug_log.TimedRequest(method, url + path, debug_log.TO_NODE) as logged:
                client.request(method, path, None if body is None else body.encode(), headers)
                response = client.getresponse()
                logged.status = response.status
            with response:
                yield response
    except HTTPException as error:
        raise ValueError("the response is incomplete, or not HTTP") from error
