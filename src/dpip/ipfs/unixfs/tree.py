"""Imports local files and directories into UnixFS."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, BinaryIO

from ..blockstore import Block, MemoryBlockstore
from ..codecs import dagpb
from ..codecs.dagpb import Link, PBNode
from ..errors import InvalidArgument
from . import nodes
from .directory import Directory
from .importer import FileHasher
from .nodes import Kind
from .profiles import UNIXFS_V1_2025, Profile

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from ..blockstore import Blockstore

READ = 1 << 20
BATCH = 8 * 2**20
"""Size at which a batch of blocks is stored, in bytes."""


@dataclass(frozen=True, slots=True)
class AddedEntry:
    """An added file or directory: path, link and size of its content."""

    path: str
    link: Link
    size: int


class Importer:
    """Adds files and directories to a store. Without a store it only calculates CIDs.

    `progress` gets the number of bytes read so far, and the name of the current file.
    """

    def __init__(
        self,
        store: Blockstore | None,
        profile: Profile = UNIXFS_V1_2025,
        *,
        hidden: bool = False,
        progress: Callable[[int, str], object] = lambda *_: None,
    ) -> None:
        self._store = store
        self._profile = profile
        self._hidden = hidden
        self._progress = progress
        self._read = 0
        self._blocks: list[Block] = []
        self._size = 0

    def add(self, path: Path, name: str = "") -> Iterator[AddedEntry]:
        """Add a file or directory. Yields its parts, children first.

        Names below `path` that start with a dot are skipped unless `hidden`. Symlinks are stored as
        links. Raises InvalidArgument for devices and other special files, and OSError.
        """
        yield from self._add(path, name or path.name)
        self.flush()

    def add_stream(self, source: BinaryIO, name: str = "") -> AddedEntry:
        """Add the data of a stream."""
        sink = None if self._store is None else self._keep
        hasher = FileHasher(self._profile, sink)
        while piece := source.read(READ):
            hasher.update(piece)
            self._read += len(piece)
            self._progress(self._read, name)
        file = hasher.finish()
        return AddedEntry(name, Link(file.cid, "", file.tsize), file.size)

    def wrap(self, parts: list[AddedEntry]) -> AddedEntry:
        """Create a directory with entries that were added."""
        directory = Directory(_Batched(self._keep), self._profile)
        for part in parts:
            directory.set(part.path, part.link.cid, part.link.tsize)
        wrapped = AddedEntry("", directory.write(), sum(part.size for part in parts))
        self.flush()
        return wrapped

    def flush(self) -> None:
        """Write the collected blocks to the store."""
        if self._store is not None and self._blocks:
            self._store.put(self._blocks)
        self._blocks, self._size = [], 0

    def _add(self, path: Path, name: str) -> Iterator[AddedEntry]:
        if path.is_symlink():
            yield self._symlink(str(path.readlink()), name)
        elif path.is_dir():
            yield from self._directory(path, name)
        elif path.is_file():
            with path.open("rb", buffering=0) as source:
                yield self.add_stream(source, name)
        else:
            raise InvalidArgument(f"{path} is not a file, directory or symlink")

    def _directory(self, path: Path, name: str) -> Iterator[AddedEntry]:
        directory = Directory(_Batched(self._keep), self._profile)
        size = 0
        for child in _children(path, hidden=self._hidden):
            part = None
            for part in self._add(child, f"{name}/{child.name}"):
                yield part
            if part is not None:
                directory.set(child.name, part.link.cid, part.link.tsize)
                size += part.size
        yield AddedEntry(name, directory.write(), size)

    def _symlink(self, target: str, name: str) -> AddedEntry:
        data = nodes.Data(Kind.SYMLINK, os.fsencode(target))
        block = dagpb.encode(PBNode((), nodes.encode(data)))
        cid = dagpb.cid_of(block, self._profile.cid_version)
        self._keep(Block(cid, block))
        return AddedEntry(name, Link(cid, "", len(block)), 0)

    def _keep(self, block: Block) -> None:
        self._blocks.append(block)
        self._size += len(block.data)
        if self._size >= BATCH:
            self.flush()


def size_to_add(path: Path, *, hidden: bool = False) -> int:
    """Return the number of bytes that `Importer.add` will read. Raises OSError."""
    if path.is_symlink():
        return 0
    if path.is_dir():
        return sum(size_to_add(child, hidden=hidden) for child in _children(path, hidden=hidden))
    return path.stat().st_size if path.is_file() else 0


def _children(path: Path, *, hidden: bool) -> list[Path]:
    found = (child for child in path.iterdir() if hidden or not child.name.startswith("."))
    return sorted(found, key=lambda child: os.fsencode(child.name))


class _Batched(MemoryBlockstore):
    """Target for new directories, which forwards blocks to the importer's batch."""

    def __init__(self, keep: Callable[[Block], None]) -> None:
        self._keep = keep
        super().__init__()

    def put(self, blocks: Iterable[Block]) -> None:
        """Forward the blocks."""
        for block in blocks:
            self._keep(block)
