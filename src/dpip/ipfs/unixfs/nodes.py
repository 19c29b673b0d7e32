"""UnixFS nodes: files, directories and symlinks in DAG-PB (https://specs.ipfs.tech/unixfs/).

The Data field of a DAG-PB node is a protobuf message: type 1, data 2, filesize 3, blocksizes 4 (one
per link), hashType 5 and fanout 6 (HAMT). Mode 7 and mtime 8 are ignored.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING

from .. import varint
from ..blockstore import Block
from ..cid import CID, DAG_PB, RAW
from ..codecs import dagpb
from ..codecs.protobuf import VARINT, blob, fields, number
from ..errors import InvalidBlock

if TYPE_CHECKING:
    from collections.abc import Iterable

    from ..blockstore import Sink

MURMUR3_X64_64 = 0x22


class Kind(IntEnum):
    """The type of a UnixFS node."""

    RAW = 0
    DIRECTORY = 1
    FILE = 2
    METADATA = 3
    SYMLINK = 4
    HAMT = 5


@dataclass(frozen=True, slots=True)
class Data:
    """UnixFS message of a node. Sizes are bytes."""

    kind: Kind
    data: bytes | None = None
    filesize: int | None = None
    blocksizes: tuple[int, ...] = ()
    hash_type: int | None = None
    fanout: int | None = None


DIRECTORY = b"\x08\x01"
"""Encoded message of a plain directory."""


def encode(data: Data) -> bytes:
    """Encode a message."""
    parts = [number(1, data.kind)]
    if data.data is not None:
        parts.append(blob(2, data.data))
    if data.filesize is not None:
        parts.append(number(3, data.filesize))
    parts += [number(4, size) for size in data.blocksizes]
    if data.hash_type is not None:
        parts.append(number(5, data.hash_type))
    if data.fanout is not None:
        parts.append(number(6, data.fanout))
    return b"".join(parts)


def write(message: bytes, links: Iterable[dagpb.Link], sink: Sink) -> dagpb.Link:
    """Give a node with this encoded message to `sink`, and return a link to it."""
    node = dagpb.PBNode(tuple(links), message)
    data = dagpb.encode(node)
    cid = CID.of(data, DAG_PB)
    sink(Block(cid, data))
    return dagpb.Link(cid, "", len(data) + sum(link.tsize for link in node.links))


def decode(message: bytes) -> Data:
    """Decode a message. Unknown fields are ignored. Raises InvalidBlock."""
    numbers: dict[int, int] = {}
    blobs: dict[int, bytes] = {}
    sizes: list[int] = []
    for field, wire, value in fields(message):
        if isinstance(value, bytes):
            if field == 4:
                sizes += _packed(value)
            blobs[field] = value
        elif field == 4 and wire == VARINT:
            sizes.append(value)
        else:
            numbers[field] = value
    try:
        kind = Kind(numbers[1])
    except (KeyError, ValueError):
        raise InvalidBlock("UnixFS node has an unknown type") from None
    return Data(kind, blobs.get(2), numbers.get(3), tuple(sizes), numbers.get(5), numbers.get(6))


def _packed(value: bytes) -> list[int]:
    sizes, at = [], 0
    while at < len(value):
        size, at = varint.decode_protobuf(value, at)
        sizes.append(size)
    return sizes


@dataclass(frozen=True, slots=True)
class UnixfsEntry:
    """A block as UnixFS: its message and links.

    A raw block is a file without links.
    """

    data: Data
    links: tuple[dagpb.Link, ...] = ()

    @property
    def kind(self) -> Kind:
        """The type of the node."""
        return self.data.kind

    @property
    def is_directory(self) -> bool:
        """True for plain and sharded directories."""
        return self.data.kind in {Kind.DIRECTORY, Kind.HAMT}

    @property
    def is_file(self) -> bool:
        """True for files, inner nodes of files, and raw leaves."""
        return self.data.kind in {Kind.FILE, Kind.RAW}

    @property
    def size(self) -> int:
        """Size of a file's content or a symlink's target in bytes; 0 for directories."""
        if self.is_directory:
            return 0
        if self.data.filesize is not None:
            return self.data.filesize
        return len(self.data.data or b"") + sum(self.data.blocksizes)


def read(cid: CID, block: bytes) -> UnixfsEntry:
    """Decode a raw or DAG-PB block as UnixFS. Raises InvalidBlock."""
    if cid.codec == RAW:
        return UnixfsEntry(Data(Kind.RAW, block, len(block)))
    if cid.codec != DAG_PB:
        raise InvalidBlock(f"{cid} is {cid.codec_name}, not UnixFS")
    node = dagpb.decode(block)
    if node.data is None:
        raise InvalidBlock(f"{cid} is a DAG-PB block without UnixFS data")
    data = decode(node.data)
    if data.kind in {Kind.FILE, Kind.RAW} and len(data.blocksizes) != len(node.links):
        raise InvalidBlock(f"{cid}: {len(node.links)} links but {len(data.blocksizes)} sizes")
    return UnixfsEntry(data, node.links)
