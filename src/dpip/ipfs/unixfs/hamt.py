"""Sharded directories: a hash array mapped trie (HAMT) of DAG-PB nodes.

https://specs.ipfs.tech/unixfs/#dag-pb-hamtdirectory. Each level uses eight bits of the name's hash
(murmur3, 64 bits, most significant first) to select one of 256 slots. A slot is empty, or has an
entry (the link's name is the slot in two hexadecimal digits, then the entry's name), or, if several
names share it, a shard of the next level (the link's name is only the digits). So the shape depends
only on the set of names, and a change rewrites only the shards on the path to the entry, two or
three for a million entries.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ..codecs.dagpb import Link
from ..errors import InvalidBlock, LimitExceeded
from . import nodes
from .nodes import MURMUR3_X64_64, Kind

try:
    from .._rolling import murmur3
except ImportError:  # built without a compiler
    from ..rolling import murmur3  # type: ignore[assignment]

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from ..blockstore import Sink
    from ..cid import CID

    Load = Callable[[CID], nodes.UnixfsEntry]

HASH_BITS = 64
MAX_FANOUT = 1024


def width(entry: nodes.UnixfsEntry) -> int:
    """Return the fan-out of a shard. Raises InvalidBlock if it is not a valid power of two."""
    fanout = entry.data.fanout or 0
    if not 8 <= fanout <= MAX_FANOUT or fanout & fanout - 1:
        raise InvalidBlock(f"directory shard with a fan-out of {fanout}")
    if entry.data.hash_type != MURMUR3_X64_64:
        raise InvalidBlock(f"directory shard hashed by {entry.data.hash_type}, not murmur3")
    return fanout


def digits(fanout: int) -> int:
    """Return the number of hexadecimal digits for the slot in link names."""
    return len(f"{fanout - 1:X}")


def prefix_length(shard: nodes.UnixfsEntry) -> int:
    """Return how many characters of a shard's link names are the slot. Raises InvalidBlock.

    With 256 slots, the result is 2.
    """
    return digits(width(shard))


def hash_name(name: str) -> int:
    """Return the 64-bit MurmurHash3 of a name in UTF-8, which selects its slots."""
    return murmur3(name.encode("utf-8", "surrogateescape"))


def lookup(load: Load, entry: nodes.UnixfsEntry, name: str) -> tuple[Link | None, list[CID]]:
    """Return the entry with this name, or None, and the shards on the way to it."""
    hashed, used = hash_name(name), 0
    through: list[CID] = []
    while True:
        fanout = width(entry)
        used += fanout.bit_length() - 1
        if used > HASH_BITS:
            raise InvalidBlock("directory shards deeper than the hash of a name")
        slot = f"{hashed >> HASH_BITS - used & fanout - 1:0{digits(fanout)}X}"
        link = next((ln for ln in entry.links if ln.name.startswith(slot)), None)
        if link is None or len(link.name) > len(slot):
            is_match = link is not None and link.name[len(slot) :] == name
            return (Link(link.cid, name, link.tsize) if link and is_match else None), through
        through.append(link.cid)
        entry = load(link.cid)


def entries(load: Load, entry: nodes.UnixfsEntry) -> Iterator[Link]:
    """Yield all entries below a shard in trie order."""
    seen: set[CID] = set()

    def below(shard: nodes.UnixfsEntry, depth: int) -> Iterator[Link]:
        if depth > HASH_BITS // 3:
            raise InvalidBlock("directory shards deeper than the hash of a name")
        if depth and not shard.links:
            raise InvalidBlock("directory has an empty shard")
        prefix = prefix_length(shard)
        for link in shard.links:
            if len(link.name) > prefix:
                yield Link(link.cid, link.name[prefix:], link.tsize)
            elif link.cid in seen:
                # A name has one place. A few shards could otherwise list it without end.
                raise InvalidBlock("directory has the same shard twice")
            else:
                seen.add(link.cid)
                yield from below(load(link.cid), depth + 1)

    return below(entry, 0)


@dataclass(slots=True)
class Shard:
    """A shard that can be changed. Slots contain entries, loaded shards or links to stored shards.

    A link to a stored shard has no name, and `load` reads it. `used` is the number of bits of a
    name's hash that lead to this shard.
    """

    load: Load
    used: int = 0
    slots: dict[int, Link | Shard] = field(default_factory=dict)

    @classmethod
    def of(cls, entry: nodes.UnixfsEntry, load: Load, used: int = 0) -> Shard:
        """Load a stored shard. Raises InvalidBlock if its fan-out is not 256."""
        if width(entry) != 256:
            raise InvalidBlock("only directory shards with a fan-out of 256 can be changed")
        shard = cls(load, used)
        for ln in entry.links:
            try:
                shard.slots[int(ln.name[:2], 16)] = Link(ln.cid, ln.name[2:], ln.tsize)
            except ValueError:
                raise InvalidBlock(f"directory shard with a link named {ln.name!r}") from None
        return shard

    def write(self, sink: Sink) -> Link:
        """Give this shard and the loaded ones below it to `sink`, and return a link to it."""
        links = []
        for slot, child in sorted(self.slots.items()):
            link = child.write(sink) if isinstance(child, Shard) else child
            links.append(Link(link.cid, f"{slot:02X}{link.name}", link.tsize))
        bits = sum(1 << slot for slot in self.slots)
        bitfield = bits.to_bytes((bits.bit_length() + 7) // 8, "big")
        data = nodes.Data(Kind.HAMT, bitfield, hash_type=MURMUR3_X64_64, fanout=256)
        return nodes.write(nodes.encode(data), links, sink)

    def entries(self) -> Iterator[Link]:
        """Yield all entries."""
        for child in self.slots.values():
            if isinstance(child, Shard):
                yield from child.entries()
            elif child.name:
                yield child
            else:
                yield from entries(self.load, self.load(child.cid))

    def set(self, entry: Link) -> Link | None:
        """Add or replace an entry; return the replaced one."""
        slot = _slot(entry.name, self.used)
        there = self.slots.get(slot)
        if there is None or (isinstance(there, Link) and there.name == entry.name):
            self.slots[slot] = entry
            return there
        return self._child(slot).set(entry)

    def remove(self, name: str) -> None:
        """Remove an entry, if it exists."""
        slot = _slot(name, self.used)
        there = self.slots.get(slot)
        if isinstance(there, Link) and there.name == name:
            del self.slots[slot]
        elif there is not None:
            shard = self._child(slot)
            shard.remove(name)
            # A single entry needs no shard.
            left = list(shard.slots.values())
            if len(left) == 1 and isinstance(left[0], Link) and left[0].name:
                self.slots[slot] = left[0]

    def _child(self, slot: int) -> Shard:
        """Return the shard in a slot, loaded, or created around the entry there."""
        there = self.slots[slot]
        if isinstance(there, Shard):
            return there
        if there.name:
            shard = Shard(self.load, self.used + 8)
            shard.set(there)
        else:
            shard = Shard.of(self.load(there.cid), self.load, self.used + 8)
        self.slots[slot] = shard
        return shard


def _slot(name: str, used: int) -> int:
    if used >= HASH_BITS:
        raise LimitExceeded("two names of one directory have the same 64-bit hash")
    return hash_name(name) >> HASH_BITS - 8 - used & 0xFF
