"""Remote zip archives: reads parts of a wheel by HTTP range requests (RFC 9110, section 14).

A zip archive is read from its end: end record, central directory, then a member (see
`archives/zips.py`). For nine of ten wheels, one request for the last 32 KiB returns all three;
otherwise the missing parts are requested one by one. Because servers differ in their support for
ranges, there are three modes, tried in this order:

    SUFFIX    bytes=-32768     the answer's Content-Range gives the size
    ABSOLUTE  bytes=a-b        the size comes from the caller or from a one-byte range
    WHOLE     no range         the caller downloads the whole file

The next mode is tried if a response is not the requested range: status 200, 501 or 4xx, another
range, or a Content-Encoding, which shifts offsets. The mode that a host supports is noted in
`modes`, for the next file.
"""

from __future__ import annotations

import enum
import re
from typing import IO, TYPE_CHECKING

from dpip.archives.zips import TAIL
from dpip.base.http.errors import BadAnswer, HttpFailure
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import origin_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from dpip.base.http.transport import Response

READ_AHEAD = 16 * 1024
"""Extra bytes to request before a central directory: METADATA often is directly before it."""

_CONTENT_RANGE = re.compile(r"bytes\s+(\d+)-(\d+)/(\d+|\*)", re.IGNORECASE)
Part = tuple[int, bytes, int | None]
"""Its first position, its bytes, and the size of the whole file if the server tells it."""


class RangeMode(enum.IntEnum):
    """Kinds of range requests, best first."""

    SUFFIX = 0
    ABSOLUTE = 1
    WHOLE = 2


class RemoteFile:
    """A remote file, read in parts.

    `modes` has the first mode to try, by `host_of`. `download` returns the path of the whole file,
    if ranges do not work. `size`, in bytes, saves a request if suffix ranges do not. Raises
    HttpFailure, BadAnswer for an inconsistent response, Unreachable, and the errors of `download`.
    """

    def __init__(
        self,
        url: str,
        transport: Transport,
        modes: dict[str, RangeMode],
        download: Callable[[], Path],
        size: int | None = None,
    ) -> None:
        self.url = url
        self._transport = transport
        self._modes = modes
        self._download = download
        self._host = host_of(url)
        self._size = size
        self._validator: str | None = None
        self._parts: dict[int, bytes] = {}
        self._whole: IO[bytes] | None = None
        if self._mode() is RangeMode.SUFFIX:
            self._request_suffix()
        if not self._parts and self._mode() is not RangeMode.WHOLE:
            self._request_end()
        if not self._parts:
            self._open_whole()

    @property
    def size(self) -> int:
        """Size of the whole file in bytes."""
        assert self._size is not None
        return self._size

    @property
    def is_whole(self) -> bool:
        """Whether the whole file was downloaded."""
        return self._whole is not None

    def read(self, start: int, count: int) -> bytes:
        """Return up to `count` bytes from `start`, with at most one request."""
        stop = min(start + count, self.size)
        return self._bytes(start, stop) if start < stop else b""

    def close(self) -> None:
        """Close the whole file, if it was downloaded."""
        if self._whole is not None:
            self._whole.close()

    # -- parts in memory

    def _bytes(self, start: int, stop: int) -> bytes:
        if self._whole is not None:
            self._whole.seek(start)
            return self._whole.read(stop - start)
        cached = self._find(start, stop)
        if cached is None:
            self._fetch(start, stop)
            return self._bytes(start, stop)
        return cached

    def _find(self, start: int, stop: int) -> bytes | None:
        for at, part in self._parts.items():
            if at <= start and stop <= at + len(part):
                return part[start - at : stop - at]
        return None

    def _add_part(self, start: int, data: bytes) -> None:
        """Add a part, joined with the one that follows it."""
        after = self._parts.pop(start + len(data), None)
        self._parts[start] = data if after is None else data + after

    def _fetch(self, start: int, stop: int) -> None:
        """Request the bytes from `start` to `stop`, without those in a cached part at the end."""
        for at, part in self._parts.items():
            if start < at < stop <= at + len(part):
                stop = at
                if at + len(part) == self.size:
                    start = max(0, start - READ_AHEAD)
        if not self._request_absolute(start, stop):
            self._open_whole()

    def _open_whole(self) -> None:
        path = self._download()
        self._size, self._whole = path.stat().st_size, path.open("rb")

    # -- requests

    def _mode(self) -> RangeMode:
        return self._modes.get(self._host, RangeMode.SUFFIX)

    def _give_up(self, failed: RangeMode) -> None:
        """Note that a mode does not work with this host."""
        self._modes[self._host] = max(RangeMode(failed + 1), self._mode())

    def _request_suffix(self) -> None:
        """Request the end of the file, without knowing its size."""
        part = self._request(RangeMode.SUFFIX, f"-{TAIL}", TAIL)
        if part is None:
            return
        first, data, total = part
        # A suffix range ends at the end of the file, so it gives the size even without a total.
        self._size = first + len(data) if total is None else total
        if len(data) == min(TAIL, self._size) and first + len(data) == self._size:
            self._add_part(first, data)
        else:
            self._give_up(RangeMode.SUFFIX)

    def _request_end(self) -> None:
        """Request the end of the file by an absolute range, after its size if that is unknown."""
        if self._size is None and (part := self._request(RangeMode.ABSOLUTE, "0-0", 1)):
            self._size = part[2]
        if self._size:
            self._request_absolute(max(0, self._size - TAIL), self._size)

    def _request_absolute(self, start: int, stop: int) -> bool:
        """Request a part of the file; return whether that worked."""
        part = self._request(RangeMode.ABSOLUTE, f"{start}-{stop - 1}", stop - start)
        if part is None:
            return False
        first, data, _ = part
        if first != start or len(data) != stop - start:
            self._give_up(RangeMode.ABSOLUTE)
            return False
        self._add_part(start, data)
        return True

    def _request(self, mode: RangeMode, byte_range: str, limit: int) -> Part | None:
        """Request a range. If the response is none, note what it tells, and leave it unread."""
        sent = {"Accept-Encoding": "identity", "Range": f"bytes={byte_range}"}
        if self._validator is not None:
            sent["If-Range"] = self._validator
        with self._transport.send(Request(self.url, sent)) as response:
            status, headers, part = response.status, response.headers, _partial(response, limit)
        if part is not None:
            self._validator = self._validator or _strong(headers)
            return part
        if status in {401, 403, 404, 410}:
            raise HttpFailure(response.url, status)
        if self._validator not in {None, _strong(headers)}:
            raise BadAnswer(f"{self.url}: the file changed during the download")
        if status == 200 and "bytes" not in headers.get("accept-ranges", "").lower():
            self._give_up(RangeMode.ABSOLUTE)
        elif status != 416:  # 416 is about this file, not about the host
            self._give_up(mode)
        return None


def host_of(url: str) -> str:
    """Return the host of a URL as `name:port`."""
    server = origin_of(url)
    return f"{server.host}:{server.port}"


def _partial(response: Response, limit: int) -> Part | None:
    """Return the content of a consistent 206 response, else None."""
    match = _CONTENT_RANGE.fullmatch(response.headers.get("content-range", "").strip())
    if response.status != 206 or match is None or _is_encoded(response.headers):
        return None
    first, last = int(match[1]), int(match[2])
    total = None if match[3] == "*" else int(match[3])
    if not 0 < last - first + 1 <= limit or (total is not None and last >= total):
        return None
    try:
        data = response.read(limit)
    except BadAnswer:  # more bytes than the range has
        return None
    return (first, data, total) if len(data) == last - first + 1 else None


def _is_encoded(headers: Mapping[str, str]) -> bool:
    return headers.get("content-encoding", "identity").lower() not in {"", "identity"}


def _strong(headers: Mapping[str, str]) -> str | None:
    etag = headers.get("etag", "")
    return etag if etag.startswith('"') else None
