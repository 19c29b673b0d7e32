"""HTTP client for Kubo's RPC API: POST requests, parameters in the query, JSON lines as responses.

Synchronous and thread-safe. Kubo answers most errors with status 500 and `{"Message": …}`, so the
message determines the exception.
"""

from __future__ import annotations

import base64
import http.client
import io
import json
import secrets
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any
from urllib.parse import urlencode

from ..errors import IpfsError, NotFound, Unavailable
from ..remote.connections import ConnectionPool, HttpRequest

MAX_ERROR_BODY = 64 * 2**10
NOT_FOUND_SIGNS = (
    "could not find",
    "not found",
    "does not exist",
    "not pinned",
    "no link named",
    "could not resolve name",
)


class RpcError(IpfsError):
    """The daemon refused a request."""


class Unauthorized(RpcError):
    """The daemon rejected the credentials (`API.Authorizations` in its configuration)."""


Upload = Callable[[], Iterable[bytes]]
"""Returns the chunks of a file. It is called for each attempt."""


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

    def read(
        self,
        command: str,
        *args: object,
        upload: Upload | None = None,
        timeout: float = 0,
        **options: str | bool,
    ) -> bytes:
        """Run a command as `ipfs` would, and return its output. `upload` is its input file.

        In the names of options, `_` stands for `-`. Raises Unavailable if the daemon is not
        reachable or the connection breaks.
        """
        params = [("arg", str(arg)) for arg in args]
        for name, value in options.items():
            text = value if isinstance(value, str) else json.dumps(value)
            params.append((name.replace("_", "-"), text))
        headers, body = dict(self._headers), None
        if upload is not None:
            # The author of a package chooses its bytes, and must not be able to guess this.
            boundary = secrets.token_hex(16)
            headers["Content-Type"] = f"multipart/form-data; boundary={boundary}"
            body = partial(multipart, upload, boundary)
        request = HttpRequest("POST", f"/api/v0/{command}?{urlencode(params)}", headers, body)
        try:
            with self._connections.exchange(request, timeout=timeout) as response:
                if response.status != 200:
                    raise _refusal(response)
                if message := response.headers.get("X-Stream-Error"):
                    raise _to_exception(message, 500)
                return response.read()
        except TimeoutError:
            raise Unavailable(f"timeout waiting for Kubo ({command})") from None
        except (OSError, http.client.HTTPException) as error:
            why = str(error) or type(error).__name__
            raise Unavailable(f"cannot reach Kubo ({command}): {why}") from None

    def lines(self, command: str, *args: object, **options: Any) -> Iterator[dict[str, Any]]:
        """Like `read`, but yield the JSON objects of the output, one per line."""
        output = self.read(command, *args, **options)
        return (_decode(line) for line in io.BytesIO(output) if line.strip())

    def call(self, command: str, *args: object, **options: Any) -> dict[str, Any]:
        """Like `read`, but return the last JSON object of the output; {} if there is none."""
        lines = list(self.lines(command, *args, **options))
        return lines[-1] if lines else {}


def multipart(upload: Upload, boundary: str) -> Iterator[bytes]:
    """Yield a multipart body with one file."""
    yield (
        f"--{boundary}\r\n"
        'Content-Disposition: form-data; name="file"; filename="file"\r\n'
        "Content-Type: application/octet-stream\r\n\r\n"
    ).encode()
    yield from (chunk for chunk in upload() if chunk)
    yield f"\r\n--{boundary}--\r\n".encode()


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
        return Unauthorized(f"the IPFS daemon rejected the credentials: {message}")
    if any(sign in message for sign in NOT_FOUND_SIGNS):
        return NotFound(message)
    if status in {429, 502, 503, 504} or "context deadline exceeded" in message:
        return Unavailable(message)
    return RpcError(message)
