"""Reads chosen files from a tar file, which may be compressed, with limits against bombs."""

from __future__ import annotations

from typing import TYPE_CHECKING, BinaryIO, NamedTuple

from ..errors import InvalidArchive
from . import tars, zips
from .inflate import Budget, DecompressedStream

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class TarFileStart(NamedTuple):
    """A regular file in a tar file. `content` is its start, and `size` what its header says."""

    name: str
    content: bytes
    size: int


def read_tar(
    file: BinaryIO, max_unpacked: int, is_wanted: Callable[[str], bool], max_content: int
) -> Iterator[TarFileStart]:
    """Yield the regular files whose name is wanted, each with at most `max_content` bytes.

    Reads the archive to its end, so a name that occurs twice is yielded twice. Raises
    InvalidArchive, also if it has more than `max_unpacked` bytes when decompressed.
    """
    plain = DecompressedStream(file.read, Budget(max_unpacked))
    for count in range(zips.MAX_MEMBERS):
        head = tars.read_head(plain.read)
        if not head:
            if count == 0:
                raise InvalidArchive("not a tar or zip file")
            return
        size, name = tars.content_size(head), tars.head_name(head)
        length = 0
        if is_wanted(name) and tars.is_file(head):
            length = min(size, max_content)
            yield TarFileStart(name, plain.read(length), size)
        padding = -size % tars.BLOCK
        plain.skip(size - length + padding)
    raise InvalidArchive(f"the archive has more than {zips.MAX_MEMBERS:,} files")
