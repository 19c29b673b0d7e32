"""The path of a block below a root, for gateways that take no CID of an inner block.

A pinning service's own gateway serves only what is below a pinned root, and a domain with a DNSLink
record only what is below itself. But readers ask for blocks by CID, and know these from the nodes
above. So the same nodes tell the path. They are decoded only once a gateway needs that.
"""

from __future__ import annotations

import contextlib
import threading
from collections import deque
from itertools import accumulate
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

from cachetools import LRUCache

from ..cid import CID, DAG_PB
from ..errors import IpfsError
from ..unixfs import Kind, hamt, nodes

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..blockstore import Block, Blockstore

ENTRY = "dag-scope=block"
"""The `scope` of the block that a path names. Others are parts of a file or of a directory."""
RECENT_NODES = 16 * 2**20
"""Bytes of nodes from gateways that are remembered, because they need not be stored."""
MAX_ROOTS = 8
MAX_PLACES = 200_000
"""For each root, at about 300 bytes each."""
MAX_PATH = 2000


class Place(NamedTuple):
    """How to ask for a CAR file that has a block."""

    path: str = ""
    """Percent-encoded. It is empty, or begins with a slash."""
    scope: str = ENTRY
    """The part of the query that selects the block."""
    offset: int = 0
    """Of a part of a file."""


class Paths:
    """Finds blocks by the links of nodes that are `local`, or have been noted. Thread-safe."""

    def __init__(self, local: Blockstore) -> None:
        self._local = local
        self._recent: LRUCache[CID, bytes] = LRUCache(RECENT_NODES, lambda data: len(data) + 200)
        self._trees: LRUCache[CID, _Tree] = LRUCache(MAX_ROOTS)
        self._lock = threading.Lock()

    def note(self, block: Block) -> None:
        """Remember a verified block, whose links may be asked for next."""
        if block.cid.codec == DAG_PB:
            with self._lock:
                self._recent[block.cid] = block.data
                for tree in self._trees.values():
                    tree.open(block.cid, block.data)

    def noted(self, cid: CID) -> bytes | None:
        """Return a node that is remembered."""
        with self._lock:
            return self._recent.get(cid)

    def find(self, root: CID, cid: CID) -> Place | None:
        """Return the place of a block below a root; None if no known node links to it."""
        with self._lock:
            tree = self._trees.get(root)
            if tree is None or len(tree.places) > MAX_PLACES:
                tree = self._trees[root] = _Tree(root)
            queue = deque(() if cid in tree.places else tree.unopened)
            while queue and cid not in tree.places and len(tree.places) <= MAX_PLACES:
                node = queue.popleft()
                with contextlib.suppress(IpfsError):
                    if node in self._recent or self._local.has(node):
                        queue += tree.open(node, self._recent.get(node) or self._local.get(node))
            return tree.places.get(cid)


class _Tree:
    """The places below one root, as far as its nodes have been opened."""

    def __init__(self, root: CID) -> None:
        self.places = {root: Place()}
        self.unopened = {root}

    def open(self, cid: CID, data: bytes) -> list[CID]:
        """Give the children of a node their places, and return the new nodes among them."""
        if cid not in self.unopened or len(self.places) > MAX_PLACES:
            return []
        self.unopened.remove(cid)
        new = []
        with contextlib.suppress(IpfsError):  # Its reader says what is wrong with it.
            for child, place in _children(nodes.read(cid, data), self.places[cid]):
                if child not in self.places and len(place.path) <= MAX_PATH:
                    self.places[child] = place
                    new += [child] if child.codec == DAG_PB else []
        self.unopened.update(new)
        return new


def _children(entry: nodes.UnixfsEntry, place: Place) -> Iterator[tuple[CID, Place]]:
    if entry.is_file:
        first = place.offset + len(entry.data.data or b"")
        offsets = accumulate(entry.data.blocksizes, initial=first)
        for link, at in zip(entry.links, offsets, strict=False):
            yield link.cid, Place(place.path, f"dag-scope=entity&entity-bytes={at}:{at}", at)
        return
    slot = hamt.prefix_length(entry) if entry.kind is Kind.HAMT else 0
    for link in entry.links:
        name = link.name[slot:]
        if not name:
            # A shard has no name. It comes with the other shards of its directory.
            yield link.cid, Place(place.path, "dag-scope=entity")
        elif name not in {".", ".."} and "/" not in name:
            # Those names would lead a request, with its credentials, out of the root.
            yield link.cid, Place(f"{place.path}/{quote(name, errors='surrogateescape')}")
