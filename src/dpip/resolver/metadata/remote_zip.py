"""Remote zip archives: reads parts of a wheel by HTTP range requests (RFC 9110, section 14).

A zip archive is read from its end: end record, central directory, then a member (see
`ipfs/archive/zips.py`). For nine of ten wheels, one request for the last 32 KiB returns all three;
otherwise the missing parts are requested one by one. Because servers differ in their support for
ranges, there are three modes, tried in this order:

    SUFFIX    bytes=-32768     the answer's Content-Range gives the size
    ABSOLUTE  bytes=a-b        the size comes from the caller or from a one-byte range
    WHOLE     no range         the whole file is downloaded and kept

The next mode is tried if a response is not the requested range: status 200, 501 or 4xx, another
range, or a Content-Encoding, which shifts offsets. The mode that a host supports is noted in
`modes`, for the next file.
"""

from __future__ import annotations

import enum
import re
import tempfile
from typing import IO, TYPE_CHECKING

from dpip.base.http.errors import BadAnswer, HttpFailure
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import origin, without_credentials
from dpip.ipfs.archive.zips import TAIL

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.base.http.transport import Response

READ_AHEAD = 16 * 1024
"""Extra bytes to request before a central directory: METADATA often is directly before it."""
SMALL_FILE = 256 * 1024
"""If a server sends a whole file instead of a range, accept it up to this size in bytes."""

_CONTENT_RANGE = re.compile(r"bytes\s+(\d+)-(\d+)/(\d+|\*)", re.IGNORECASE)


class RangeMode(enum.IntEnum):
    """Kinds of range requests, best first."""

    SUFFIX = 0
    ABSOLUTE = 1
    WHOLE = 2


class RemoteFile:
    """A remote file, read in parts.

    `modes` has the first mode to try, by `host_of`. `size`, in bytes, saves a request if suffix
    ranges do not work. `spool` opens the file in which a whole download is stored, by default a
    temporary one. Raises HttpFailure, BadAnswer for an inconsistent response, and Unreachable.
    """

    def __init__(
        self,
        url: str,
        transport: Transport,
        modes: dict[str, RangeMode],
        *,
        size: int | None = None,
        spool: Callable[[], IO[bytes]] = tempfile.TemporaryFile,
    ) -> None:
        self.url = url
        self._transport = transport
        self._modes = modes
        self._spool = spool
        self._host = host_of(url)
        self._size = size
        self._validator: str | None = None
        self._parts: dict[int, bytes] = {}
        self._whole: IO[bytes] | None = None
        try:
            self._open()
        except BaseException:
            self.close()
            raise

    @property
    def size(self) -> int:
        """Size of the whole file in bytes."""
        assert self._size is not None
        return self._size

    @property
    def is_whole(self) -> bool:
        """Whether the server sent the whole file, which is now in the `spool` file."""
        return self._whole is not None

    def read(self, start: int, count: int) -> bytes:
        """Return up to `count` bytes from `start`, with at most one request."""
        stop = min(start + count, self.size)
        return self._bytes(start, stop) if start < stop else b""

    def close(self) -> None:
        """Close the spool file."""
        if self._whole is not None:
            self._whole.close()
        self._parts.clear()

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
        self._request_absolute(start, stop)

    # -- requests

    def _open(self) -> None:
        mode = self._modes.get(self._host, RangeMode.SUFFIX)
        if mode is RangeMode.SUFFIX and self._request_suffix():
            return
        if self._whole is None and mode is not RangeMode.WHOLE:
            self._request_end()
        if self._whole is None and not self._parts:
            self._request_whole()

    def _remember(self, mode: RangeMode) -> None:
        """Note that no mode before `mode` works with this host."""
        self._modes[self._host] = max(mode, self._modes.get(self._host, mode))

    def _send(self, byte_range: str | None) -> Response:
        headers = {"Accept-Encoding": "identity"}
        if byte_range is not None:
            headers["Range"] = f"bytes={byte_range}"
            if self._validator is not None:
                headers["If-Range"] = self._validator
        return self._transport.send(Request(self.url, headers))

    def _request_suffix(self) -> bool:
        """Request the end of the file; return whether that worked."""
        with self._send(f"-{TAIL}") as response:
            part = _partial(response, TAIL)
            if part is None:
                self._step_down(response, RangeMode.ABSOLUTE)
                return self._whole is not None
        first, data, total = part
        # A suffix range ends at the end of the file, so it gives the size even without a total.
        self._size = first + len(data) if total is None else total
        if len(data) != min(TAIL, self._size) or first + len(data) != self._size:
            self._remember(RangeMode.ABSOLUTE)
            return False
        self._validator = _strong(response.headers)
        self._add_part(first, data)
        return True

    def _request_end(self) -> None:
        """Request the end of the file by an absolute range, after its size if that is unknown."""
        if self._size is None:
            with self._send("0-0") as response:
                part = _partial(response, 1)
                if part is None:
                    self._step_down(response, RangeMode.WHOLE)
                else:
                    self._size = part[2]
        if self._size and self._whole is None:
            self._request_absolute(max(0, self._size - TAIL), self._size)

    def _request_absolute(self, start: int, stop: int) -> None:
        with self._send(f"{start}-{stop - 1}") as response:
            part = _partial(response, stop - start)
            if part is not None and part[0] == start and len(part[1]) == stop - start:
                self._add_part(start, part[1])
                self._validator = self._validator or _strong(response.headers)
                return
            self._step_down(response, RangeMode.WHOLE)
        if self._whole is None:
            self._request_whole()

    def _step_down(self, response: Response, mode: RangeMode) -> None:
        """Remember the failed mode. Keep a whole file that was sent instead, unless it is large."""
        status = response.status
        if status in {401, 403, 404, 410}:
            raise HttpFailure(without_credentials(response.url), status)
        if self._validator not in {None, _strong(response.headers)}:
            raise BadAnswer(
                f"{without_credentials(self.url)}: the file changed during the download"
            )
        if status != 416:  # 416 is about this file, not about the host
            self._remember(mode)
        if status != 200:
            return
        length = response.headers.get("content-length", "")
        if length.isdigit() and not _is_encoded(response.headers):
            self._size = int(length)
            claims = "bytes" in response.headers.get("accept-ranges", "").lower()
            if mode is RangeMode.ABSOLUTE and claims and self._size > SMALL_FILE:
                return
        self._remember(RangeMode.WHOLE)
        self._save_whole(response)

    def _request_whole(self) -> None:
        with self._send(None) as response:
            if response.status != 200:
                raise HttpFailure(without_credentials(response.url), response.status)
            self._save_whole(response)

    def _save_whole(self, response: Response) -> None:
        target = self._spool()
        size = 0
        for chunk in response.chunks():
            size += target.write(chunk)
        self._size, self._whole = size, target
        self._parts.clear()


def host_of(url: str) -> str:
    """Return the host of a URL as `name:port`."""
    return ":".join(map(str, origin(url)[1:]))


def _partial(response: Response, limit: int) -> tuple[int, bytes, int | None] | None:
    """Return (first, data, total or None) of a consistent 206 response, else None."""
    found = _CONTENT_RANGE.fullmatch(response.headers.get("content-range", "").strip())
    if response.status != 206 or found is None or _is_encoded(response.headers):
        return None
    first, last = int(found[1]), int(found[2])
    total = None if found[3] == "*" else int(found[3])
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
