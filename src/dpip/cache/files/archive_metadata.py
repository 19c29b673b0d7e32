"""Read core metadata from archives: METADATA of wheels, PKG-INFO of source distributions.

The METADATA of a wheel can be read over HTTP range requests, without downloading the wheel.

A small archive with very many members takes a second to parse, and tens of megabytes. So all
archives of a process wait in one queue. Those who want the same one share the work, callers store
the result, and a fault of the archive is remembered here. A full disk or a time-out is no fault of
the archive, and the next caller tries again.
"""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from cachetools import LRUCache

from dpip.archives import InvalidArchive
from dpip.base.threads.storage import STORAGE_THREADS
from dpip.simple.archive_metadata import read_source, read_wheel, wheel_metadata
from dpip.simple.repository import FileNotFound, FileUnreadable, UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from concurrent.futures import Future
    from pathlib import Path

    from dpip.archives import StoredArchive
    from dpip.archives.zips import Steps

    Read = Callable[[int, int], Awaitable[bytes]]
    """Return at most so many bytes from an offset: `read(offset, count)`."""


QUICK = 256 * 1024
"""Size up to which a zip directory is parsed in the event loop; larger ones in the queue."""
MAX_REMEMBERED = 10_000
_QUEUE = ThreadPoolExecutor(2, "parse")
"""More threads would only take the interpreter from the event loop. With two, one slow archive does
not hold up all others."""


class NotAWheel(UpstreamInvalid, FileNotFound):
    """The file is not a zip archive with one METADATA file, or is ambiguous.

    To clients its metadata file is "not found", because they would retry after any 5xx.
    """

    slug = "not-a-wheel"
    http_status = FileNotFound.http_status


async def read_remote_metadata(filename: str, size: int, read: Read) -> bytes:
    """Return the METADATA bytes of a wheel of `size` bytes, by range requests. Raises NotAWheel."""
    steps, data = wheel_metadata(filename, size), None
    try:
        while True:
            if data is None or len(data) <= QUICK:
                wanted, metadata = _next(steps, data)
            else:
                wanted, metadata = await asyncio.wrap_future(_QUEUE.submit(_next, steps, data))
            if wanted is None:
                return metadata
            data = await read(*wanted)
    except InvalidArchive as error:
        raise NotAWheel(f"{filename}: {error}") from None


def _next(steps: Steps[bytes], data: bytes | None) -> tuple[tuple[int, int] | None, bytes]:
    """Return which bytes are wanted next, or None and the result."""
    try:
        return (next(steps) if data is None else steps.send(data)), b""
    except StopIteration as done:
        return None, done.value


class NotAnSdist(UpstreamInvalid):
    """The file is not an archive with one PKG-INFO in its directory."""

    slug = "not-an-sdist"


async def read_stored_metadata(filename: str, archive: StoredArchive) -> bytes:
    """Return the METADATA of a stored wheel, or the PKG-INFO of a source distribution.

    Raises NotAWheel, NotAnSdist and FileUnreadable.
    """
    # A client that disconnects must not cancel the work for the others.
    parsed = await asyncio.shield(asyncio.wrap_future(_parse_metadata(filename, archive)))
    return _metadata_in(parsed, filename)


def read_wheel_metadata(filename: str, archive: StoredArchive) -> bytes:
    """Return the METADATA bytes of a stored wheel. Raises NotAWheel, FileUnreadable. Blocks."""
    return _metadata_in(_parse_metadata(filename, archive).result(), filename)


def read_pkg_info(archive: StoredArchive) -> bytes:
    """Return the PKG-INFO bytes of a source distribution. Blocks.

    Its dependencies are often incomplete; the other fields are reliable. Raises NotAnSdist and
    FileUnreadable.
    """
    return _metadata_in(_parse(archive, "PKG-INFO", _pkg_info).result(), archive.filename)


class _Parsed(NamedTuple):
    """What an archive has. Errors are text: a traceback would keep all members in memory."""

    body: bytes = b""
    fault: str = ""
    """Why the archive is invalid."""
    local_error: str = ""
    """Why it cannot be read at the moment, such as too many open files."""


_parses: LRUCache[tuple[str, str], Future[_Parsed]] = LRUCache(MAX_REMEMBERED)
"""The running and the remembered ones, by the archive's SHA-256 and what is asked of it."""
_parses_lock = threading.Lock()


def _parse_metadata(filename: str, archive: StoredArchive) -> Future[_Parsed]:
    if filename.endswith(".whl"):
        return _parse(archive, filename, partial(read_wheel, filename=filename))
    return _parse(archive, "PKG-INFO", _pkg_info)


def _pkg_info(path: Path) -> bytes:
    if (body := read_source(path).get("PKG-INFO")) is None:
        raise InvalidArchive("it has no PKG-INFO")
    return body


def _metadata_in(parsed: _Parsed, filename: str) -> bytes:
    if parsed.local_error:
        raise FileUnreadable(f"{filename} cannot be read: {parsed.local_error}")
    if parsed.fault and filename.endswith(".whl"):
        raise NotAWheel(f"{filename}: {parsed.fault}")
    if parsed.fault:
        raise NotAnSdist(f"{filename} cannot be read: {parsed.fault}")
    return parsed.body


def _parse(archive: StoredArchive, question: str, read: Callable[[Path], bytes]) -> Future[_Parsed]:
    """Queue `read` for an archive, unless the same question is in the queue or has an answer."""
    key = archive.sha256, question

    def run() -> _Parsed:
        is_remembered = False
        try:
            parsed = _read(archive, read)
            if parsed.fault:
                # A damaged copy says nothing about the archive with this hash.
                is_remembered = archive.hash_if_present() == archive.sha256
        except OSError as error:
            parsed = _Parsed(local_error=error.strerror or repr(error))
        finally:
            if not is_remembered:
                with _parses_lock:
                    _parses.pop(key, None)
        return parsed

    with _parses_lock:
        if key not in _parses:
            # A bucket that hangs must not hold up the queue, so other threads wait for its files.
            _parses[key] = (STORAGE_THREADS if archive.path is None else _QUEUE).submit(run)
        return _parses[key]


def _read(archive: StoredArchive, read: Callable[[Path], bytes]) -> _Parsed:
    try:
        with archive.as_file() as path:
            is_in_queue = archive.path is not None
            return _Parsed(read(path) if is_in_queue else _QUEUE.submit(read, path).result())
    except InvalidArchive as error:
        return _Parsed(fault=str(error))
