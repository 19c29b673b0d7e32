"""Read core metadata from archives: METADATA of wheels, PKG-INFO of source distributions.

The METADATA of a wheel can be read over HTTP range requests, without downloading the wheel.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.ipfs.errors import InvalidArchive
from dpip.simple.archive_metadata import read_source, read_wheel, wheel_metadata
from dpip.simple.repository import FileNotFound, FileUnreadable, UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.ipfs.archive import StoredArchive
    from dpip.ipfs.archive.zips import Steps

    Read = Callable[[int, int], Awaitable[bytes]]
    """Return at most so many bytes from an offset: `read(offset, count)`."""


QUICK = 256 * 1024
"""Size up to which a zip directory is parsed in the event loop; larger ones in a thread."""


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
                wanted, metadata = await asyncio.to_thread(_next, steps, data)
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


def read_wheel_metadata(filename: str, archive: StoredArchive) -> bytes:
    """Return the METADATA bytes of a stored wheel. Raises NotAWheel, FileUnreadable. Blocks."""
    try:
        with archive.as_file() as path:
            return read_wheel(path, filename)
    except InvalidArchive as error:
        raise NotAWheel(f"{filename}: {error}") from None
    except OSError as error:
        # A local error such as too many open files: the wheel may be valid.
        raise FileUnreadable(f"{filename} cannot be read: {error.strerror or error}") from None


class NotAnSdist(UpstreamInvalid):
    """The file is not an archive with one PKG-INFO in its directory."""

    slug = "not-an-sdist"


def read_pkg_info(archive: StoredArchive) -> bytes:
    """Return the PKG-INFO bytes of a source distribution. Blocks.

    Its dependencies are often incomplete; the other fields are reliable. Raises NotAnSdist and
    FileUnreadable.
    """
    name = archive.filename
    try:
        with archive.as_file() as path:
            return read_source(path)["PKG-INFO"]
    except KeyError:
        raise NotAnSdist(f"{name} has no PKG-INFO") from None
    except InvalidArchive as error:
        raise NotAnSdist(f"{name} cannot be read: {error}") from None
    except OSError as error:
        raise FileUnreadable(f"{name} cannot be read: {error.strerror or error}") from None
