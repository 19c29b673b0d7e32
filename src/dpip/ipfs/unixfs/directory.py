"""Creates and changes UnixFS directories, which are sharded if they are large.

Whether a directory is plain or sharded depends only on its entries. So equal directories have equal
CIDs, whatever the order of changes.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from ..blockstore import Block, MemoryBlockstore
from ..codecs.dagpb import Link, PBNode, encode, encode_link
from ..errors import InvalidBlock, InvalidPath
from . import dag, nodes
from .hamt import Shard
from .nodes import Kind

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from ..blockstore import Sink, WritableBlockstore
    from ..cid import CID

MAX_PLAIN = 256 * 1024
"""Size of a directory's block above which it is sharded, as in the profile `unixfs-v1-2025`."""


def write_directory(links: Collection[Link], sink: Sink, max_plain: int = MAX_PLAIN) -> Link:
    """Give the blocks of a directory with these entries to `sink`, and return a link to it."""
    if _fits(links, max_plain):
        return nodes.write(nodes.DIRECTORY, links, sink)
    # A new trie has no stored shards to load.
    shard = Shard(partial(dag.load, MemoryBlockstore()))
    for link in links:
        shard.set(link)
    return shard.write(sink)


def _fits(links: Iterable[Link], max_plain: int) -> bool:
    """Return whether entries fit into a plain directory. Of too many, only the first are read."""
    size = len(encode(PBNode((), nodes.DIRECTORY)))
    for link in links:
        size += len(encode_link(link))
        if size > max_plain:
            return False
    return True


class Directory:
    """A directory that can be changed: a new one, or the stored one at `cid`.

    Of a stored one, only the shards on the way to a change are read and written. Raises NotFound,
    or InvalidBlock if `cid` is not a directory.

    The directory is sharded when its block has more than `max_plain` bytes.
    """

    def __init__(
        self, store: WritableBlockstore, cid: CID | None = None, *, max_plain: int = MAX_PLAIN
    ) -> None:
        self._store = store
        self._max_plain = max_plain
        self._plain: dict[str, Link] = {}
        self._shard: Shard | None = None
        self._has_shrunk = False
        if cid is None:
            return
        entry = dag.load(store, cid)
        if entry.kind is Kind.HAMT:
            self._shard = Shard.of(entry, partial(dag.load, store))
        elif entry.kind is Kind.DIRECTORY:
            self._plain = {link.name: link for link in entry.links}
        else:
            raise InvalidBlock(f"{cid} is not a directory")

    def set(self, name: str, cid: CID, tsize: int) -> None:
        """Add or replace an entry. `tsize` is the total size of its blocks, in bytes.

        Raises InvalidPath if `name` is "", "." or "..", or has a slash.
        """
        if not name or "/" in name or name in {".", ".."}:
            raise InvalidPath(f"invalid file name {name!r}")
        link = Link(cid, name, tsize)
        if self._shard is None:
            self._plain[name] = link
        elif replaced := self._shard.set(link):
            self._has_shrunk |= len(encode_link(link)) < len(encode_link(replaced))

    def remove(self, name: str) -> None:
        """Remove an entry, if it exists."""
        if self._shard is None:
            self._plain.pop(name, None)
        else:
            self._shard.remove(name)
            self._has_shrunk = True

    def write(self) -> Link:
        """Store the changed blocks and return a link to the directory."""
        shard, blocks = self._shard, list[Block]()
        if shard and self._has_shrunk and _fits(shard.entries(), self._max_plain):
            self._plain, self._shard = {link.name: link for link in shard.entries()}, None
        if self._shard is None:
            link = write_directory(self._plain.values(), blocks.append, self._max_plain)
        else:
            link = self._shard.write(blocks.append)
        self._store.put(blocks)
        return link
