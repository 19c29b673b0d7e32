"""Reads the files in a tar file, which may be compressed, with limits against bombs."""

from __future__ import annotations

from typing import TYPE_CHECKING, BinaryIO, NamedTuple

from dpip.archives import tars, zips
from dpip.archives.errors import InvalidArchive
from dpip.archives.inflate import Budget, DecompressedStream

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class TarContent(NamedTuple):
    """A regular file in a tar file. `size` is what its header says.

    `read` returns at most so many of its next bytes, until the next file is requested.
    """

    name: str
    size: int
    read: Callable[[int], bytes]


def read_tar(file: BinaryIO, max_unpacked: int) -> Iterator[TarContent]:
    """Yield the regular files. A name that occurs twice is yielded twice.

    `file` is read once from its current position, so read each member before you take the next. It
    may have at most `max_unpacked` bytes when it is decompressed.

    Raises:
        InvalidArchive: It is damaged, or exceeds a limit.
    """
    plain, left = DecompressedStream(file.read, Budget(max_unpacked)), 0

    def read(count: int) -> bytes:
        nonlocal left
        data = plain.read(min(count, left))
        left -= len(data)
        return data

    for count in range(zips.MAX_MEMBERS):
        if not (head := tars.read_head(plain.read)):
            if count == 0:
                raise InvalidArchive("not a tar or zip file")
            return
        tars.require_one_name(head)
        left = size = tars.content_size(head)
        if tars.is_file(head):
            yield TarContent(tars.head_name(head), size, read)
        padding = -size % tars.BLOCK
        plain.skip(left + padding)
    raise InvalidArchive(f"the archive has more than {zips.MAX_MEMBERS:,} files")
