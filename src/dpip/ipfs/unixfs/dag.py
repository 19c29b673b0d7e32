"""DAG access: path resolution, links of a block, directory entries."""

from __future__ import annotations

import re
import urllib.parse
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ..budget import BudgetedBlockstore
from ..cid import CID, DAG_CBOR, DAG_PB, RAW, inline
from ..codecs import dagcbor, dagpb
from ..errors import InvalidBlock, InvalidCid, InvalidPath, LimitExceeded, NoLink
from . import hamt, nodes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from ..blockstore import Blockstore

MAX_SEGMENTS = 512
_INDEX = re.compile(r"[0-9]{1,9}")


@dataclass(frozen=True, slots=True)
class ResolvedPath:
    """Result of path resolution.

    `roots` has the block for each segment of the path. `before` has all blocks that must be read to
    get to `cid`, including directory shards.
    """

    cid: CID
    roots: tuple[CID, ...]
    before: tuple[CID, ...] = ()


def get(store: Blockstore, cid: CID) -> bytes:
    """Return a block's data, or raise NotFound. Identity CIDs contain it themselves."""
    data = inline(cid)
    return store.get(cid) if data is None else data


def block_size(store: Blockstore, cid: CID) -> int:
    """Return the length of a block's data, without reading it."""
    data = inline(cid)
    return store.size(cid) if data is None else len(data)


def load(store: Blockstore, cid: CID) -> nodes.UnixfsEntry:
    """Return a DAG-PB or raw block as a UnixFS entry. Raises NotFound or InvalidBlock."""
    return nodes.read(cid, get(store, cid))


def children(cid: CID, block: bytes) -> list[CID]:
    """Return the CIDs that a block links to, in order.

    Raises InvalidBlock for any other codec than DAG-PB, DAG-CBOR and raw. The hash of `block` is
    not checked.
    """
    codec = cid.codec
    if codec == DAG_PB:
        return [link.cid for link in dagpb.decode(block).links]
    if codec == DAG_CBOR:
        return list(dagcbor.links(dagcbor.decode(block)))
    if codec == RAW:
        return []
    raise InvalidBlock(f"{cid}: cannot read {cid.codec_name}")


def named_links(block: bytes) -> Sequence[dagpb.Link]:
    """Return the links of a DAG-PB block, with their names and sizes. Raises InvalidBlock.

    In a shard, the names still begin with their slots.
    """
    return dagpb.decode(block).links


def entries(store: Blockstore, entry: nodes.UnixfsEntry) -> Iterator[dagpb.Link]:
    """Yield the entries of a plain or sharded directory. Raises InvalidPath for other nodes."""
    if entry.kind is nodes.Kind.HAMT:
        return _sharded_entries(BudgetedBlockstore(store), entry)
    if entry.kind is not nodes.Kind.DIRECTORY:
        raise InvalidPath(f"not a directory but a {entry.kind.name.lower()}")
    return iter(entry.links)


def _sharded_entries(store: BudgetedBlockstore, entry: nodes.UnixfsEntry) -> Iterator[dagpb.Link]:
    for link in hamt.entries(lambda child: load(store, child), entry):
        store.budget.earn(len(link.cid.raw) + len(link.name))
        yield link


def split(path: str) -> tuple[CID, tuple[str, ...]]:
    """Return the root and the segments of a path. Raises InvalidPath and LimitExceeded.

    `path` is "/ipfs/<cid>/…" or "<cid>/…", without percent-encoding. Empty segments are ignored.
    """
    parts = path.removeprefix("/ipfs/").split("/")
    try:
        root = CID.parse(parts[0])
    except InvalidCid as error:
        raise InvalidPath(f"{path!r}: {error}") from None
    segments = tuple(part for part in parts[1:] if part)
    if len(segments) > MAX_SEGMENTS:
        raise LimitExceeded(f"path has {len(segments)} segments, the limit is {MAX_SEGMENTS}")
    return root, segments


def resolve(store: Blockstore, root: CID, segments: Sequence[str]) -> ResolvedPath:
    """Resolve a path through UnixFS and DAG-CBOR. It ends at a block if it ends inside it.

    `segments` are decoded names, as from `split`. Without any, the result is the root. Raises
    NoLink if the path does not exist, NotFound if a block is missing, and LimitExceeded if the
    blocks on the way exceed a `WalkBudget`.
    """
    store = BudgetedBlockstore(store)
    cid, roots = root, [root]
    before: list[CID] = []
    left = list(segments)
    while left:
        block = get(store, cid)
        if cid.codec == DAG_CBOR:
            target, used = _walk(cid, dagcbor.decode(block), left)
            if target is None:
                break
            before.append(cid)
        else:
            target, through = _child(store, cid, block, left[0])
            before += [cid, *through]
            used = 1
        cid, left = target, left[used:]
        roots.append(cid)
    return ResolvedPath(cid, tuple(roots), tuple(before))


def _child(store: Blockstore, cid: CID, block: bytes, name: str) -> tuple[CID, list[CID]]:
    """Return the CID of a directory entry, and the shards on the way to it."""
    entry = nodes.read(cid, block)
    link: dagpb.Link | None = None
    through: list[CID] = []
    if entry.kind is nodes.Kind.HAMT:
        link, through = hamt.lookup(lambda child: load(store, child), entry, name)
    elif entry.kind is nodes.Kind.DIRECTORY:
        link = next((ln for ln in entry.links if ln.name == name), None)
    if link is None:
        shown = urllib.parse.quote(name, errors="surrogateescape")
        raise NoLink(f'no link named "{shown}" under {cid}')
    return link.cid, through


def _walk(cid: CID, value: Any, segments: Sequence[str]) -> tuple[CID | None, int]:
    """Follow segments inside a value to its first link. Returns None if there is none."""
    for used, segment in enumerate(segments, 1):
        if isinstance(value, dict) and segment in value:
            value = value[segment]
        elif isinstance(value, list) and _INDEX.fullmatch(segment) and int(segment) < len(value):
            value = value[int(segment)]
        else:
            raise NoLink(f'no link named "{segment}" under {cid}')
        if isinstance(value, CID):
            return value, used
    return None, 0
