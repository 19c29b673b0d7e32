"""The proof that a connection leads to the home's own node, before the owner's token is sent.

Any user of a machine can listen on a port as soon as the node has left it. So the first request on
each connection is `GET /proof?NONCE`, without a secret. The node answers with its process ID and an
HMAC under the owner's token. That covers both ends of the connection, so a listener that forwards
the question to the real node gets an answer that is of no use.
"""

from __future__ import annotations

import hmac
import os
import re
import time
from base64 import b64decode
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import socket
    from collections.abc import Sequence

OWNER_PREFIX = "dpip-owner-"
"""The beginning of the owner's token."""
PROOF = "dpip-proof"
"""Header of the answer: the process ID and the HMAC, separated by a space."""
TIMEOUT = 30.0
"""Seconds to wait for the answer on a socket without a time-out."""
_MAX_ANSWER = 4096
_ANSWER = re.compile(rb"\r\n%b: (\d{1,10}) ([0-9a-f]{64})\r\n" % PROOF.encode(), re.IGNORECASE)


class NotOurNode(ConnectionError):
    """The other end of a connection has not proved to be the node of this home."""


def proof(token: str, nonce: str, pid: int, client: Sequence[Any], server: Sequence[Any]) -> str:
    """Return the HMAC for a connection between two socket addresses."""
    subject = ascii((nonce, pid, *client[:2], *server[:2]))
    return hmac.digest(token.encode(), subject.encode(), "sha256").hex()


def require_proof(connection: socket.socket, token: str) -> int:
    """Have the other end prove that it knows the owner's token; return its process ID.

    Raises NotOurNode, and other kinds of OSError.
    """
    nonce, timeout = os.urandom(16).hex(), connection.gettimeout()
    deadline, answer = time.monotonic() + (timeout or TIMEOUT), b""
    ends = connection.getsockname(), connection.getpeername()
    connection.sendall(f"GET /proof?{nonce} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    while b"\r\n\r\n" not in answer and len(answer) < _MAX_ANSWER:
        connection.settimeout(max(0.001, deadline - time.monotonic()))
        if not (piece := connection.recv(_MAX_ANSWER)):
            break
        answer += piece
    connection.settimeout(timeout)
    match = _ANSWER.search(answer)
    if not match or not hmac.compare_digest(
        match[2].decode(), proof(token, nonce, int(match[1]), *ends)
    ):
        raise NotOurNode("the process on this port is not the node of this data directory")
    return int(match[1])


def owner_token_in(authorization: str) -> str:
    """Return the owner's token if the value of an Authorization header has it, else ""."""
    scheme, _, secret = authorization.partition(" ")
    if scheme == "Basic":
        with suppress(ValueError):
            secret = b64decode(secret).decode().partition(":")[2]
    return secret if secret.startswith(OWNER_PREFIX) else ""
