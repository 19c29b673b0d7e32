"""HTTP range requests (RFC 9110, section 14). Only the first range of a request is used."""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import TYPE_CHECKING

from ..errors import InvalidArgument
from .answer import GatewayResponse, error_response

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from .request import GatewayRequest

_RANGE = re.compile(r"\s*bytes\s*=\s*(?:(\d{1,18})-(\d{0,18})|-(\d{1,18}))\s*(,|\Z)", re.ASCII)


def ranged(
    request: GatewayRequest,
    headers: dict[str, str],
    size: int,
    read: Callable[[int, int], bytes | Iterator[bytes]],
) -> GatewayResponse:
    """Return content of `size` bytes, or the requested range. `read` gets its start and stop.

    Raises InvalidArgument for an invalid range.
    """
    status, start, stop = HTTPStatus.OK, 0, size
    headers["accept-ranges"] = "bytes"
    if request.header("range") and request.header("if-range") in {"", headers["etag"]}:
        start, stop = parse_range(request.header("range"), size)
        if start < stop:
            status = HTTPStatus.PARTIAL_CONTENT
            headers["content-range"] = f"bytes {start}-{stop - 1}/{size}"
        elif size:
            refused = error_response(
                HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE, "range not satisfiable"
            )
            refused.headers["content-range"] = f"bytes */{size}"
            return refused
    body = b"" if request.method == "HEAD" else read(start, stop)
    return GatewayResponse(status, headers, body, stop - start)


def parse_range(header: str, size: int) -> tuple[int, int]:
    """Return start and stop of a range, cut at `size`. Raises InvalidArgument."""
    match = _RANGE.match(header)
    if match is None or (match[2] and int(match[2]) < int(match[1])):
        raise InvalidArgument(f"invalid range request: {header[:100]!r}")
    first, last, suffix, _ = match.groups()
    if suffix:
        return max(0, size - int(suffix)), size
    return min(int(first), size), min(int(last) + 1, size) if last else size
