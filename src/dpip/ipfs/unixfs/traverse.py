"""DAG traversal: all blocks below a root, and differences between two roots.

`walk` goes depth-first in link order, and `difference` level by level. Both keep a set of what they
have visited (under 100 bytes for each block) in memory, not the blocks.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from ..blockstore import Block
from ..budget import BudgetedBlockstore, WalkBudget
from ..cid import CID, DAG_CBOR, DAG_PB, IDENTITY, RAW
from ..errors import InvalidBlock
from . import dag, hamt
from .nodes import Kind

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..blockstore import Blockstore
    from ..codecs.dagpb import Link
    from . import nodes


MAX_BLOCKS = 200_000_000
"""Blocks of a whole DAG. Each is visited once, so only the memory for that needs a limit."""
MAX_COMPARED_BLOCKS, MAX_COMPARED_SIZE = 20_000, 32 * 2**20
"""Blocks and bytes that `changed_entries` reads: enough for thousands of changed entries."""


def walk(store: Blockstore, root: CID, seen: set[bytes] | None = None) -> Iterator[Block]:
    """Yield the blocks of a DAG, depth-first. Raises NotFound at the first missing block.

    Blocks are read one at a time, as they are yielded. `seen` has the multihashes of blocks to
    leave out, with all below them. Visited blocks are added to it.
    """
    store = BudgetedBlockstore(store, WalkBudget(MAX_BLOCKS, inf))
    seen = set() if seen is None else seen
    stack, leaves = [root], set[bytes]()
    while stack:
        cid = stack.pop()
        is_new = cid.multihash not in seen
        if cid.codec != RAW and cid.multihash in leaves:
            # A file had the bytes of this node. So the block is done, but not those below it.
            leaves.remove(cid.multihash)
        elif not is_new:
            continue
        elif cid.codec == RAW:
            leaves.add(cid.multihash)
        seen.add(cid.multihash)
        block = Block(cid, dag.get(store, cid))
        if is_new and cid.hash_code != IDENTITY:
            yield block
        stack += reversed(dag.children(block.cid, block.data))


def difference(store: Blockstore, root: CID, base: CID) -> Iterator[Block]:
    """Yield the blocks of the DAG below `root` that are not below `base`.

    Both DAGs are traversed level by level, and shared subtrees are skipped. So the cost depends on
    the size of the difference. A block that moved to another depth may be yielded although `base`
    has it.
    """
    store = BudgetedBlockstore(store, WalkBudget(MAX_BLOCKS, inf))
    seen: set[bytes] = set()
    frontier, other = [root], [base]
    while frontier:
        # CIDs are compared, not hashes: a file can have the bytes of a node, but has no children.
        shared, wanted = set(other), set(frontier)
        below: list[CID] = []
        for cid in frontier:
            if cid not in shared and cid.raw not in seen:
                seen.add(cid.raw)
                # One at a time: a level may have the leaves of gigabytes of files.
                block = Block(cid, dag.get(store, cid))
                below += dag.children(cid, block.data)
                if cid.hash_code != IDENTITY:
                    yield block
        # From a set, or nodes that link twice to the next would double the list at each level.
        other = _children(store, shared - wanted)
        frontier = below


def _children(store: Blockstore, cids: set[CID]) -> list[CID]:
    nodes = (cid for cid in cids if cid.codec in {DAG_PB, DAG_CBOR} and store.has(cid))
    return [child for cid in nodes for child in dag.children(cid, dag.get(store, cid))]


# Difference between two directories. Only shards with different CIDs are loaded. If two shards
# split their names differently, unchanged names may be reported too, but no change is missed.


def changed_entries(store: Blockstore, old: CID, new: CID) -> Iterator[str]:
    """Yield the names whose entries differ between two directories, and perhaps some others.

    Names may be repeated. Raises NotFound, InvalidBlock, InvalidPath if a CID is not a
    directory, and LimitExceeded if the two differ too much to be compared.
    """
    budget = WalkBudget(MAX_COMPARED_BLOCKS, MAX_COMPARED_SIZE)
    return _changed(BudgetedBlockstore(store, budget), old, new, 0)


def _changed(store: Blockstore, old: CID, new: CID, depth: int) -> Iterator[str]:
    if old.multihash == new.multihash:
        return
    if depth > hamt.HASH_BITS // 3:
        raise InvalidBlock("directory shards deeper than the hash of a name")
    before, after = dag.load(store, old), dag.load(store, new)
    if before.kind is after.kind is Kind.HAMT and hamt.width(before) == hamt.width(after):
        yield from _shards(store, before, after, depth)
        return
    old_links = {link.name: link.cid for link in dag.entries(store, before)}
    new_links = {link.name: link.cid for link in dag.entries(store, after)}
    yield from (
        name
        for name in old_links.keys() | new_links.keys()
        if old_links.get(name) != new_links.get(name)
    )


def _shards(
    store: Blockstore, old: nodes.UnixfsEntry, new: nodes.UnixfsEntry, depth: int
) -> Iterator[str]:
    prefix = hamt.prefix_length(old)
    old_links = {link.name: link for link in old.links}
    new_links = {link.name: link for link in new.links}
    for name in old_links.keys() | new_links.keys():
        before, after = old_links.get(name), new_links.get(name)
        if before is not None and after is not None:
            if before.cid == after.cid:
                continue
            if len(name) == prefix:
                yield from _changed(store, before.cid, after.cid, depth + 1)
                continue
        for link in (before, after):
            if link is not None:
                yield from _names(store, link, prefix)


def _names(store: Blockstore, link: Link, prefix: int) -> Iterator[str]:
    """Yield the name of a shard's entry, or all names below it if it is a shard itself."""
    if len(link.name) > prefix:
        yield link.name[prefix:]
        return
    yield from (below.name for below in dag.entries(store, dag.load(store, link.cid)))
