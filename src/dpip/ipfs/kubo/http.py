"""HTTP client for Kubo's RPC API: POST requests, parameters in the query, JSON lines as responses.

Synchronous and thread-safe. Kubo answers most errors with status 500 and `{"Message": …}`, so the
message determines the exception.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import urlencode

from ..errors import IpfsError, NotFound, Unavailable
from ..remote.connections import ConnectionPool, HttpRequest

MAX_ERROR_BODY = 64 * 2**10
READ_SIZE = 256 * 2**10
NOT_FOUND_SIGNS = (
    "could not find",
    "not found",
    "does not exist",
    "not pinned",
    "no link named",
    "could not resolve name",
)


class RpcError(IpfsError):
    """The daemon refused a request. `status` is the HTTP status."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


class Unauthorized(RpcError):
    """The daemon rejected the credentials (`API.Authorizations` in its configuration)."""


@dataclass(frozen=True, slots=True)
class FilePart:
    """A file in a multipart body. `chunks` is called for each attempt."""

    chunks: Callable[[], Iterable[bytes]]
    name: str = "file"


Params = Iterable[tuple[str, str]]
BOUNDARY = "dpip-7c1f0a5b9e3d4f62"


class RpcClient:
    """Client for the RPC API of one daemon.

    `url` is the base URL, such as http://127.0.0.1:5001. `authorization` is a bearer token or
    `user:password`. `timeout` limits each wait for the network, in seconds; long calls pass their
    own.
    """

    def __init__(self, url: str, *, authorization: str | None = None, timeout: float = 30) -> None:
        self._connections = ConnectionPool(url, timeout=timeout)
        self._headers = _authorization(authorization)

    def close(self) -> None:
        """Close idle connections."""
        self._connections.close()

    def call(
        self, command: str, params: Params = (), part: FilePart | None = None, *, timeout: float = 0
    ) -> dict[str, Any]:
        """Return the JSON object of the response ({} if it is empty)."""
        lines = list(self.lines(command, params, part, timeout=timeout))
        return lines[-1] if lines else {}

    def lines(
        self, command: str, params: Params = (), part: FilePart | None = None, *, timeout: float = 0
    ) -> Generator[dict[str, Any], None, None]:
        """Yield the JSON objects of the response, one per line."""
        pending = b""
        answered = self.chunks(command, params, part, timeout=timeout, eager=True)
        with contextlib.closing(answered) as chunks:
            for chunk in chunks:
                *complete, pending = (pending + chunk).split(b"\n")
                yield from (_decode(line) for line in complete if line.strip())
        if pending.strip():
            yield _decode(pending)

    def chunks(
        self, command: str, params: Params = (), part: FilePart | None = None, *,
        timeout: float = 0, eager: bool = False,
    ) -> Generator[bytes, None, None]:  # fmt: skip
        """Yield the response in large pieces, or with `eager` as soon as data arrives.

        Raises Unavailable if the daemon is not reachable or the connection breaks.
        """
        headers, body = dict(self._headers), None
        if part is not None:
            headers["Content-Type"] = f"multipart/form-data; boundary={BOUNDARY}"
            body = partial(multipart, part)
        target = f"/api/v0/{command}?{urlencode(list(params))}"
        request = HttpRequest("POST", target, headers, body)
        with (
            _mapped(command),
            self._connections.exchange(request, timeout=timeout) as response,
        ):
            if response.status != 200:
                raise _refusal(response)
            read = response.read1 if eager else response.read
            while chunk := read(READ_SIZE):
                yield chunk
            _check_trailer(response)


def multipart(part: FilePart) -> Iterator[bytes]:
    """Yield a multipart body with one file."""
    yield (
        f"--{BOUNDARY}\r\n"
        f'Content-Disposition: form-data; name="file"; filename="{part.name}"\r\n'
        "Content-Type: application/octet-stream\r\n\r\n"
    ).encode()
    yield from (chunk for chunk in part.chunks() if chunk)
    yield f"\r\n--{BOUNDARY}--\r\n".encode()


def _authorization(secret: str | None) -> dict[str, str]:
    if not secret:
        return {}
    if ":" in secret:
        return {"Authorization": "Basic " + base64.b64encode(secret.encode()).decode()}
    return {"Authorization": f"Bearer {secret}"}


def _decode(line: bytes) -> dict[str, Any]:
    try:
        value = json.loads(line)
    except ValueError:
        value = None
    if not isinstance(value, dict):
        raise Unavailable("the response of the IPFS daemon is not JSON")
    if value.get("Type") == "error" and "Message" in value:
        raise _to_exception(str(value["Message"]), 500)
    return value


def _refusal(response: http.client.HTTPResponse) -> IpfsError:
    body = response.read(MAX_ERROR_BODY)
    try:
        message = str(json.loads(body)["Message"])
    except (ValueError, KeyError, TypeError):
        message = body.decode("utf-8", "replace").strip() or response.reason
    return _to_exception(message, response.status)


def _to_exception(message: str, status: int) -> IpfsError:
    if status in {401, 403}:
        return Unauthorized(f"the IPFS daemon rejected the credentials: {message}", status)
    if any(sign in message for sign in NOT_FOUND_SIGNS):
        return NotFound(message)
    if status in {429, 502, 503, 504} or "context deadline exceeded" in message:
        return Unavailable(message)
    return RpcError(message, status)


def _check_trailer(response: http.client.HTTPResponse) -> None:
    """Raise the error that Kubo sends after an incomplete body."""
    message = response.headers.get("X-Stream-Error")
    if message:
        raise _to_exception(message, 500)


@contextlib.contextmanager
def _mapped(command: str) -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        raise Unavailable(f"timeout waiting for Kubo ({command})") from None
    except (OSError, http.client.HTTPException) as error:
        raise Unavailable(
            f"cannot reach Kubo ({command}): {error or type(error).__name__}"
        ) from None
