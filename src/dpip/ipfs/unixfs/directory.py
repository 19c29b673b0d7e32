"""Creates and changes UnixFS directories, which are sharded if they are large."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .. import varint
from ..blockstore import Block, SupportsSizes
from ..codecs import dagpb
from ..codecs.dagpb import Link, PBNode
from ..errors import InvalidBlock, InvalidPath
from . import hamt, nodes
from .hamt import Shard
from .nodes import Kind
from .profiles import UNIXFS_V1_2025, Profile

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from ..blockstore import Blockstore
    from ..cid import CID


class Directory:
    """A directory that can be changed. `write` stores the changed blocks only.

    Whether it is plain or sharded depends only on its entries and the profile. So equal directories
    have equal CIDs, whatever the order of changes.
    """

    def __init__(self, store: Blockstore, profile: Profile = UNIXFS_V1_2025) -> None:
        self._store = store
        self._profile = profile
        self._plain: dict[str, Link] = {}
        self._shard: Shard | None = None
        self._shrunk = False

    @classmethod
    def load(
        cls, store: Blockstore, cid: CID, profile: Profile = UNIXFS_V1_2025, tsize: int = 0
    ) -> Directory:
        """Load a stored directory. Raises NotFound, or InvalidBlock if it is not a directory."""
        directory = cls(store, profile)
        entry = directory._load(cid)
        if entry.kind is Kind.HAMT:
            directory._shard = Shard.of(entry, Link(cid, "", tsize))
        elif entry.kind is Kind.DIRECTORY:
            directory._plain = {link.name: link for link in entry.links}
        else:
            raise InvalidBlock(f"{cid} is not a directory")
        return directory

    def get(self, name: str) -> Link | None:
        """Return the entry with this name, or None."""
        if self._shard is None:
            return self._plain.get(name)
        return self._shard.get(self._load, name)

    def set(self, name: str, cid: CID, tsize: int) -> None:
        """Add or replace an entry. `tsize` is the total size of its blocks."""
        if not name or "/" in name or name in {".", ".."}:
            raise InvalidPath(f"invalid file name {name!r}")
        link = Link(cid, name, tsize)
        if self._shard is None:
            self._plain[name] = link
        else:
            replaced = self._shard.set(self._load, link)
            if replaced is not None:
                self._shrunk |= self._cost(*_lengths(replaced)) > self._cost(*_lengths(link))

    def remove(self, name: str) -> None:
        """Remove an entry. Raises InvalidPath if it does not exist."""
        if self._shard is None:
            removed = self._plain.pop(name, None)
        else:
            removed = self._shard.remove(self._load, name)
            self._shrunk = True
        if removed is None:
            raise InvalidPath(f"no entry {name!r} in the directory")

    def write(self) -> Link:
        """Store the changed blocks and return a link to the directory."""
        self._shard_or_merge()
        blocks: list[Block] = []
        if self._shard is not None:
            link = self._shard.write(self._profile.cid_version, blocks)
        else:
            block = dagpb.encode(PBNode(tuple(self._plain.values()), nodes.DIRECTORY))
            cid = dagpb.cid_of(block, self._profile.cid_version)
            blocks.append(Block(cid, block))
            link = Link(cid, "", len(block) + sum(ln.tsize for ln in self._plain.values()))
        self._store.put(blocks)
        return link

    def _shard_or_merge(self) -> None:
        if self._shard is None:
            if self._exceeds(map(_lengths, self._plain.values())):
                self._shard = hamt.build(self._plain.values(), self._load)
                self._plain = {}
        elif self._shrunk and not self._must_stay_sharded(self._shard):
            self._plain = {link.name: link for link in self._shard.entries(self._load)}
            self._shard = None
        self._shrunk = False

    def _must_stay_sharded(self, shard: Shard) -> bool:
        """Return whether a sharded directory is still too large to be plain."""
        if self._profile.hamt_size_rule != "links":
            total = 0.0
            for least in shard.least(self._sizes):
                total += least
                if total > self._profile.hamt_threshold:
                    return True
        return self._exceeds(shard.lengths(self._store.get))

    def _sizes(self, cids: Sequence[CID]) -> list[int]:
        if isinstance(self._store, SupportsSizes):
            return self._store.sizes(cids)
        return [self._store.size(cid) for cid in cids]

    def _exceeds(self, lengths: Iterable[tuple[int, int, int]]) -> bool:
        """Return whether a plain directory with these links would be too large."""
        total = 0 if self._profile.hamt_size_rule == "links" else len(nodes.DIRECTORY) + 2
        for name, cid, tsize in lengths:
            total += self._cost(name, cid, tsize)
            if total > self._profile.hamt_threshold:
                return True
        return False

    def _cost(self, name: int, cid: int, tsize: int) -> int:
        if self._profile.hamt_size_rule == "links":
            return name + cid
        return dagpb.link_size(name, cid, tsize)

    def _load(self, cid: CID) -> nodes.UnixfsEntry:
        return nodes.read(cid, self._store.get(cid))


def _lengths(link: Link) -> tuple[int, int, int]:
    return len(link.name_bytes), len(link.cid.raw), varint.length(link.tsize)
