"""Converts files to UnixFS, with the same CIDs as `ipfs add` for the same profile.

A file is split into chunks, and each becomes a leaf. Up to `max_links` leaves are joined by a node,
and so on level by level, until one node is left (balanced layout). A file with one chunk is just
that leaf.

In the trickle layout, which suits reading from the start, a node has up to `max_links` leaves, then
four subtrees of depth 1, four of depth 2, and so on, as far as its own depth allows. The root has
no limit, and is a node even for one chunk or none.

Most of the time is spent on hashing leaves, which releases the interpreter lock. So leaves are
hashed in other threads while the caller continues to read.
"""

from __future__ import annotations

import functools
import os
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..blockstore import Block
from ..cid import CID
from ..codecs import dagpb
from . import nodes as unixfs
from .chunkers import Splitter, chunker

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from ..blockstore import Sink

PENDING = 16
"""Maximum number of chunks that wait for a hashing thread, which limits memory use."""
TRICKLE_REPEAT = 4
"""Subtrees of each depth in a node of the trickle layout."""


@dataclass(frozen=True, slots=True)
class Profile:
    """The parameters that determine the CID of a file.

    The defaults are `unixfs-v1-2025` (https://specs.ipfs.tech/ipips/ipip-0499/). As there, CIDs
    have version 1, and leaves are raw blocks.

    `chunker` is as for `ipfs add --chunker`, in bytes: "size-N", "rabin", "rabin-AVG" or
    "rabin-MIN-AVG-MAX"; or dpip's own "fastcdc-AVG".
    """

    chunker: str = "size-1048576"
    max_links: int = 1024
    """Maximum number of links in a node."""
    trickle: bool = False
    """Whether the file has the trickle layout instead of the balanced one."""


UNIXFS_V1_2025 = Profile()


@dataclass(frozen=True, slots=True)
class Leaf:
    """A raw leaf, and its position in the file, in bytes."""

    cid: CID
    offset: int
    length: int


@dataclass(frozen=True, slots=True)
class UnixfsFile:
    """An imported file. `size` is the size of the content, `tsize` that of all blocks.

    `nodes` are the inner nodes, children first.
    """

    cid: CID
    size: int
    tsize: int
    leaves: tuple[Leaf, ...]
    nodes: tuple[Block, ...]


@dataclass(frozen=True, slots=True)
class _Subtree:
    cid: CID
    size: int
    tsize: int


class FileHasher:
    """Converts a stream to a UnixFS file.

    `sink` is called in the caller's thread with each block: leaves in file order, children before
    parents. Without it, only CIDs are calculated.
    """

    def __init__(self, profile: Profile = UNIXFS_V1_2025, sink: Sink | None = None) -> None:
        self._profile = profile
        self._sink = sink
        self._splitter = Splitter(chunker(profile.chunker))
        self._pending: deque[tuple[int, memoryview | None, Future[CID]]] = deque()
        """Length, data and CID of leaves. Only a sink needs the data, which may be large."""
        self._leaves: list[Leaf] = []
        self._size = 0

    def update(self, data: bytes) -> None:
        """Add data. It must not be changed afterwards."""
        for chunk in self._splitter.push(data):
            if len(self._pending) >= PENDING:
                self._take(*self._pending.popleft())
            cid = _threads().submit(CID.of, chunk)
            self._pending.append((len(chunk), None if self._sink is None else chunk, cid))

    def finish(self) -> UnixfsFile:
        """Return the file."""
        chunks = self._splitter.finish()
        while self._pending:
            self._take(*self._pending.popleft())
        for chunk in chunks:
            self._take(len(chunk), chunk, CID.of(chunk))
        if not self._leaves and not self._profile.trickle:
            self._take(0, memoryview(b""), CID.of(b""))
        return layout(self._leaves, self._profile, self._sink)

    def _take(self, length: int, chunk: memoryview | None, cid: CID | Future[CID]) -> None:
        if isinstance(cid, Future):
            cid = cid.result()
        self._leaves.append(Leaf(cid, self._size, length))
        self._size += length
        if self._sink is not None and chunk is not None:
            self._sink(Block(cid, bytes(chunk)))


def file_of(chunks: Iterable[bytes | memoryview], sink: Sink | None = None) -> UnixfsFile:
    """Return a file whose leaves are these chunks, of which there is at least one."""
    leaves, at = [], 0
    for chunk in chunks:
        leaves.append(Leaf(CID.of(chunk), at, len(chunk)))
        at += len(chunk)
        if sink is not None:
            sink(Block(leaves[-1].cid, bytes(chunk)))
    return layout(leaves, sink=sink)


def layout(
    leaves: Sequence[Leaf], profile: Profile = UNIXFS_V1_2025, sink: Sink | None = None
) -> UnixfsFile:
    """Return a file over consecutive leaves. The balanced layout needs at least one.

    The chunker of `profile` is not used. `sink` is called with each inner node, children before
    parents.
    """
    level = [_Subtree(leaf.cid, leaf.length, leaf.length) for leaf in leaves]
    nodes: list[Block] = []
    if profile.trickle:
        level = [_trickle(deque(level), None, profile, nodes)]
    while len(level) > 1:
        level = [
            _join(level[at : at + profile.max_links], nodes)
            for at in range(0, len(level), profile.max_links)
        ]
    if sink is not None:
        for node in nodes:
            sink(node)
    root = level[0]
    return UnixfsFile(root.cid, root.size, root.tsize, tuple(leaves), tuple(nodes))


def _trickle(
    leaves: deque[_Subtree], max_depth: int | None, profile: Profile, nodes: list[Block]
) -> _Subtree:
    """Take as many leaves as a subtree of this depth holds, and return it."""
    children = [leaves.popleft() for _ in range(min(profile.max_links, len(leaves)))]
    subtrees = 0
    while leaves and (depth := 1 + subtrees // TRICKLE_REPEAT) != max_depth:
        children.append(_trickle(leaves, depth, profile, nodes))
        subtrees += 1
    return _join(children, nodes)


def _join(children: Sequence[_Subtree], nodes: list[Block]) -> _Subtree:
    sizes = tuple(child.size for child in children)
    data = unixfs.Data(unixfs.Kind.FILE, filesize=sum(sizes), blocksizes=sizes)
    links = (dagpb.Link(child.cid, "", child.tsize) for child in children)
    link = unixfs.write(unixfs.encode(data), links, nodes.append)
    return _Subtree(link.cid, sum(sizes), link.tsize)


@functools.cache
def _threads() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(min(4, os.cpu_count() or 1), thread_name_prefix="leaf-hash")
