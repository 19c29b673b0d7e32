"""Layouts: the ways in which the bytes of one archive are cut into the leaves of a UnixFS file.

Each layout has its own CID. The store keeps only its inner nodes, and the position of each leaf in
the complete file. So a further layout of an archive costs about 100 bytes for each leaf.

- The *standard* layout is that of `ipfs add` with the profile `unixfs-v1-2025`: leaves of 1 MiB.
  Archives are published in it, so that everybody who adds the same file also provides it.
- The *member* layout cuts a wheel where the compressed members begin and end. Two releases then
  share the leaves of unchanged members, which `dpip snapshot create --since` leaves out. It is of
  no use on a network, because a wheel has thousands of such leaves.
- Any other program has a layout of its own. By default, Kubo makes leaves of 256 KiB, and wraps
  each in a DAG-PB node. `matching_layout` finds out whether such a file is a given archive.
"""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, NamedTuple

from dpip.archives import zips

from ..blockstore import Block, MemoryBlockstore
from ..budget import WalkBudget
from ..car import MAX_SECTION
from ..cid import CID, DAG_PB, RAW, SHA2_256, multihash_of
from ..codecs import dagpb
from ..errors import InvalidArchive, IpfsError, LimitExceeded, OtherContent
from ..unixfs import dag, files, nodes
from ..unixfs.importer import Leaf, file_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from ..blockstore import Blockstore
    from .store import DiskBlockstore

LEAF = 2**20
SMALL_MEMBER = 2**10
"""In the member layout, compressed members below this size have no leaf of their own."""
MAX_LEVELS = 16
"""Of another program's layout. A terabyte needs four."""


class FileLayout(NamedTuple):
    """A UnixFS file without the content of its leaves."""

    cid: CID
    leaves: Sequence[Leaf]
    nodes: Sequence[Block]


def standard_layout(data: zips.Sliceable) -> FileLayout:
    """Return the layout that `ipfs add` gives a file with the profile `unixfs-v1-2025`."""
    return _cut_at(data, (0, len(data)))


def member_layout(data: zips.Sliceable) -> FileLayout:
    """Return the layout of a zip file by its members; the standard one for any other file."""
    try:
        members = zips.read(data).members if bytes(data[:4]) == zips.LOCAL_MAGIC else ()
    except InvalidArchive:
        members = ()
    edges = {0, len(data)}
    for member in members:
        if member.stream.stop - member.stream.start >= SMALL_MEMBER:
            edges |= {member.stream.start, member.stream.stop}
    if members:
        edges.add(members[0].central.start)
    return _cut_at(data, sorted(edges))


def _cut_at(data: zips.Sliceable, edges: Sequence[int]) -> FileLayout:
    def pieces() -> Iterator[bytes | memoryview]:
        if len(data) == 0:
            yield b""
        for start, end in itertools.pairwise(edges):
            for at in range(start, end, LEAF):
                yield data[at : min(at + LEAF, end)]

    file = file_of(pieces())
    return FileLayout(file.cid, file.leaves, file.nodes)


def matching_layout(data: zips.Sliceable, root: CID, store: Blockstore) -> FileLayout:
    """Return the layout of the UnixFS file `root`, provided that its content is `data`.

    Only inner nodes are read from `store`. Each leaf is made from `data`, and compared with its
    CID. Raises OtherContent if one cannot be made, and the errors of reading a file.
    """

    def is_leaf(part: Leaf) -> bool:
        if part.length > MAX_SECTION:
            return False
        content = bytes(data[part.offset : part.offset + part.length])
        return leaf_block(part.cid, content) is not None

    return _read_layout(store, root, len(data), is_leaf)


def stored_layout(store: Blockstore, root: CID, size: int) -> FileLayout:
    """Return a layout that was recorded before, from its nodes alone. Raises IpfsError."""

    def is_leaf(part: Leaf) -> bool:
        if part.cid.codec == RAW:
            return True
        if store.has(part.cid):
            return not dag.children(part.cid, store.get(part.cid))
        # Wrapped leaves are not stored. Anything larger is a node that was lost.
        return part.length <= LEAF

    return _read_layout(store, root, size, is_leaf)


def _read_layout(
    store: Blockstore, root: CID, size: int, is_leaf: Callable[[Leaf], bool]
) -> FileLayout:
    # Anybody may have made it, and it must not cost the store much more than the archive does.
    budget = WalkBudget(blocks=100 + size / 256, size=2**20 + size / 4)
    leaves, inner_nodes, stack = [], [], [(Leaf(root, 0, size), 1)]
    while stack:
        part, level = stack.pop()
        if is_leaf(part):
            budget.count_block()
            leaves.append(part)
            continue
        if part.cid.codec != DAG_PB:
            raise OtherContent(f"{root} is another file")
        if level > MAX_LEVELS:
            raise LimitExceeded(f"{root} has more than {MAX_LEVELS} levels")
        block = Block(part.cid, budget.read(store.get, part.cid))
        node = files.load_file(MemoryBlockstore([block]), part.cid)
        # Content in a node would stay in the store after the archive has left it.
        if node.data.data or node.size != part.length:
            raise OtherContent(f"{root} is another file, or has content outside of its leaves")
        inner_nodes.append(block)
        at = part.offset
        for link, length in zip(node.links, node.data.blocksizes, strict=True):
            budget.count_block()
            stack.append((Leaf(link.cid, at, length), level + 1))
            at += length
    return FileLayout(root, leaves, inner_nodes)


def leaf_block(cid: CID, content: bytes) -> bytes | None:
    """Return the leaf that has a CID and some content; None if there is no such leaf."""
    if cid.hash_code != SHA2_256:
        return None
    blocks: Iterator[bytes] = iter(())
    if cid.codec == RAW:
        blocks = iter([content])
    elif cid.codec == DAG_PB:
        # Kubo gives leaves the first type in its balanced layout, the second with `--trickle`.
        blocks = (_wrapped(content, kind) for kind in (nodes.Kind.FILE, nodes.Kind.RAW))
    return next((block for block in blocks if multihash_of(block) == cid.multihash), None)


def leaf_size(cid: CID, length: int) -> int:
    """Return the size of the block of a leaf that has `length` bytes of content."""
    return length if cid.codec == RAW else len(_wrapped(bytes(length), nodes.Kind.FILE))


def _wrapped(content: bytes, kind: nodes.Kind) -> bytes:
    return dagpb.encode(dagpb.PBNode((), nodes.encode(nodes.Data(kind, content, len(content)))))


def leaf_key(cid: CID) -> bytes:
    """Return the key of a leaf in the index: 16 bytes of its SHA-256, and a mark if it is wrapped.

    Without the mark, any downloaded file could pose as a node with links.
    """
    key = cid.multihash[2:18]
    return key if cid.codec == RAW else cid.codec_name.encode() + key


def is_recorded_leaf(store: DiskBlockstore, cid: CID) -> bool:
    """Return whether a block is a leaf in the layout of a stored archive."""
    return bool(store.index.read("SELECT 1 FROM leaves WHERE hash = ? LIMIT 1", leaf_key(cid)))


def missing_node(store: DiskBlockstore, root: CID) -> CID | None:
    """Return an inner node of a recorded layout that cannot be read; None if there is none."""
    stack, seen = [root], set()
    while stack:
        cid = stack.pop()
        if cid.codec == RAW or cid in seen or is_recorded_leaf(store, cid):
            continue
        seen.add(cid)
        try:
            stack += dag.children(cid, store.get(cid))
        except IpfsError:
            return cid
    return None
