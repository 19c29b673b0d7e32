"""HTTP client for Kubo's RPC API: POST requests, parameters in the query, JSON lines as responses.

Synchronous and thread-safe. Kubo answers most errors with status 500 and `{"Message": …}`, so the
message determines the exception.
"""

from __future__ import annotations

import base64
import io
import json
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from urllib3.fields import RequestField
from urllib3.filepost import choose_boundary

from dpip.base.http.pool import NETWORK_ERRORS, describe, root_cause

from ..errors import IpfsError, NotFound, Unavailable
from ..remote.connections import ConnectionPool, HttpRequest

if TYPE_CHECKING:
    from urllib3 import BaseHTTPResponse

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
        """Run a command as `ipfs` would, and return its output.

        In the names of options, `_` stands for `-`. Raises Unavailable if the daemon is not
        reachable or the connection breaks.

        Args:
            command: The path of the command below `/api/v0/`, such as "block/get".
            *args: Its positional arguments, which are converted to strings.
            upload: Returns the chunks of the input file.
            timeout: Seconds to wait for the daemon; 0 for the client's default.
        """
        params = [("arg", str(arg)) for arg in args]
        for name, value in options.items():
            text = value if isinstance(value, str) else json.dumps(value)
            params.append((name.replace("_", "-"), text))
        headers = dict(self._headers)
        body = None
        if upload is not None:
            body = MultipartFile(upload)
            headers["Content-Type"] = body.content_type
        request = HttpRequest("POST", f"/api/v0/{command}?{urlencode(params)}", headers, body)
        try:
            with self._connections.exchange(request, timeout=timeout) as response:
                if response.status != 200:
                    raise _refusal(response)
                if message := response.headers.get("X-Stream-Error"):
                    raise _to_exception(message, 500)
                return response.read()
        except NETWORK_ERRORS as error:
            if isinstance(root_cause(error), TimeoutError):
                raise Unavailable(f"timeout waiting for Kubo ({command})") from None
            raise Unavailable(f"cannot reach Kubo ({command}): {describe(error)}") from None

    def lines(self, command: str, *args: object, **options: Any) -> Iterator[dict[str, Any]]:
        """Like `read`, but yield the JSON objects of the output, one per line."""
        output = self.read(command, *args, **options)
        return (_decode(line) for line in io.BytesIO(output) if line.strip())

    def call(self, command: str, *args: object, **options: Any) -> dict[str, Any]:
        """Like `read`, but return the last JSON object of the output; {} if there is none."""
        lines = list(self.lines(command, *args, **options))
        return lines[-1] if lines else {}


class MultipartFile:
    """A multipart body with one file, which is streamed: an upload may have gigabytes.

    `urllib3.encode_multipart_formdata` would hold all of it in memory.
    """

    def __init__(self, upload: Upload) -> None:
        self._upload = upload
        # The author of a package chooses its bytes, and must not be able to guess the boundary.
        self._boundary = choose_boundary()
        self.content_type = f"multipart/form-data; boundary={self._boundary}"

    def __iter__(self) -> Iterator[bytes]:
        field = RequestField("file", b"", filename="file")
        field.make_multipart(content_type="application/octet-stream")
        yield f"--{self._boundary}\r\n{field.render_headers()}".encode()
        yield from self._upload()
        yield f"\r\n--{self._boundary}--\r\n".encode()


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


def _refusal(response: BaseHTTPResponse) -> IpfsError:
    body = response.read(MAX_ERROR_BODY)
    try:
        message = str(json.loads(body)["Message"])
    except (ValueError, KeyError, TypeError):
        message = body.decode("utf-8", "replace").strip() or response.reason or ""
    return _to_exception(message, response.status)


def _to_exception(message: str, status: int) -> IpfsError:
    if status in {401, 403}:
        return Unauthorized(f"the IPFS daemon rejected the credentials: {message}")
    if any(sign in message for sign in NOT_FOUND_SIGNS):
        return NotFound(message)
    if status in {429, 502, 503, 504} or "context deadline exceeded" in message:
        return Unavailable(message)
    return RpcError(message)
