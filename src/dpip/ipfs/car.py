"""CAR v1 files: a sequence of blocks (https://ipld.io/specs/transport/car/carv1/).

A CAR has a header (DAG-CBOR with version and roots), then sections of CID and data, each preceded
by its length as a varint. Reading is streaming, and each block is verified. Memory use is limited
by the largest allowed section.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, Literal, Protocol

from . import varint
from .blockstore import Block, Blockstore
from .budget import BudgetedBlockstore, check_pending
from .cid import CID, DAG_PB, RAW, inline, verify
from .codecs import dagcbor
from .errors import InvalidArgument, InvalidBlock, InvalidCar, InvalidCid, LimitExceeded
from .unixfs import dag, hamt, nodes
from .unixfs.files import load_file
from .unixfs.nodes import Kind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from typing import BinaryIO

    MustOpen = Callable[[CID], bool]
    """Returns whether the blocks below a node are still to be sent."""
    Parents = tuple[nodes.UnixfsEntry, ...]
    """The nodes from the root down to the one that is being read."""


MAX_HEADER = 1 << 20
MAX_SECTION = 4 * 2**20
"""Largest section that is accepted: twice the usual limit for blocks, for other programs."""
MAX_BLOCKS = 10_000_000
"""Number of blocks in a file that is read out of order. Each costs about 200 bytes of memory."""
_MAX_CID = 256


class Readable(Protocol):
    """A file, a response body or any other object with `read`."""

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes, or none at the end."""
        ...


def header(roots: Sequence[CID]) -> bytes:
    """Return the encoded header, preceded by its length."""
    body = dagcbor.encode({"version": 1, "roots": list(roots)})
    return varint.encode(len(body)) + body


def section(block: Block) -> bytes:
    """Return an encoded block, preceded by its length and CID. Its hash is not checked."""
    raw = block.cid.raw
    return b"".join((varint.encode(len(raw) + len(block.data)), raw, block.data))


def write(roots: Sequence[CID], blocks: Iterable[Block]) -> Iterator[bytes]:
    """Yield the pieces of a CAR file.

    `blocks` are taken one at a time and written in their order, including any duplicates.
    """
    yield header(roots)
    for block in blocks:
        yield section(block)


@dataclass(frozen=True, slots=True)
class Reader:
    """An open CAR file. Its blocks can be iterated once.

    The file need not contain the blocks of the `roots` in its header.
    """

    roots: tuple[CID, ...]
    _source: Readable

    def __iter__(self) -> Iterator[Block]:
        """Yield the verified blocks in order.

        Raises ContentMismatch, LimitExceeded, and InvalidCar if the stream is truncated.
        """
        while (length := _length(self._source, MAX_SECTION)) is not None:
            body = _read_exactly(self._source, length)
            try:
                cid, at = CID.read(body)
            except InvalidCid as error:
                raise InvalidCar(f"CAR section: {error}") from None
            yield Block(cid, verify(cid, body[at:]))


def read(source: Readable) -> Reader:
    """Read the header and return the open CAR file. Raises InvalidCar or LimitExceeded.

    `source` is at the start of a CAR of version 1, and must stay open while the blocks are
    iterated.
    """
    length = _length(source, MAX_HEADER)
    if not length:
        raise InvalidCar("CAR file has no header")
    try:
        header = dagcbor.decode(_read_exactly(source, length))
    except InvalidBlock as error:
        raise InvalidCar(f"CAR header: {error}") from None
    if not isinstance(header, dict) or header.get("version") != 1:
        raise InvalidCar("not a CAR file of version 1")
    roots = header.get("roots")
    if not isinstance(roots, list) or not all(isinstance(root, CID) for root in roots):
        raise InvalidCar("CAR header has no list of roots")
    return Reader(tuple(roots), source)


class FileBlockstore(Blockstore):
    """The blocks of a CAR file, in front of the store `inner`. Not for several threads.

    Only their positions are in memory; `get` reads and verifies a block. `damage` says why the file
    could not be read to its end, or is None. `last` is the CID of the last block that could be
    found, or None. Raises the errors of `read`.

    `file` must be seekable and at its start, and stay open while the store is used.
    """

    def __init__(self, file: BinaryIO, inner: Blockstore) -> None:
        self._inner = inner
        self._file = file
        self._places: dict[bytes, tuple[int, int]] = {}
        self.roots = read(file).roots
        self.damage: str | None = None
        self.last: CID | None = None
        try:
            self._find_blocks()
        except (InvalidCar, InvalidCid, LimitExceeded) as error:
            self.damage = str(error)

    def _find_blocks(self) -> None:
        file = self._file
        size = os.fstat(file.fileno()).st_size
        while (length := _length(file, MAX_SECTION)) is not None:
            start = file.tell()
            if start + length > size:
                raise InvalidCar(
                    f"CAR file is truncated: {start + length - size} bytes are missing"
                )
            if len(self._places) == MAX_BLOCKS:
                raise LimitExceeded(f"CAR file has more than {MAX_BLOCKS:,} blocks")
            cid, at = CID.read(file.read(min(length, _MAX_CID)))
            self._places[cid.multihash] = start + at, length - at
            self.last = cid
            file.seek(start + length)

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes. Raises ContentMismatch if they are damaged in the file."""
        if (place := self._places.get(cid.multihash)) is None:
            return self._inner.get(cid)
        self._file.seek(place[0])
        return verify(cid, self._file.read(place[1]))

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes."""
        place = self._places.get(cid.multihash)
        return self._inner.size(cid) if place is None else place[1]


def _length(source: Readable, limit: int) -> int | None:
    """Return the next varint, or None at the end of the stream."""
    encoded = b""
    while not encoded or encoded[-1] & 0x80:
        byte = source.read(1)
        if not byte and not encoded:
            return None
        if not byte or len(encoded) == varint.MAX_BYTES:
            raise InvalidCar("CAR file is truncated, or the length of a section is invalid")
        encoded += byte
    try:
        length, _ = varint.decode(encoded)
    except InvalidBlock as error:
        raise InvalidCar(f"CAR section: {error}") from None
    if length > limit:
        raise LimitExceeded(f"CAR section has {length} bytes, the limit is {limit}")
    return length


def _read_exactly(source: Readable, length: int) -> bytes:
    parts, missing = [], length
    while missing:
        part = source.read(missing)
        if not part:
            raise InvalidCar(f"CAR file is truncated: {missing} bytes are missing")
        parts.append(part)
        missing -= len(part)
    return b"".join(parts)


# Selection of blocks for a CAR response: the blocks of the path, then a part of the DAG at its end.
# `dag-scope` and `entity-bytes`: https://specs.ipfs.tech/http-gateways/trustless-gateway/


Scope = Literal["block", "entity", "all"]
MAX_DEPTH = 1024
NESTED = 64
"""Maximum depth of a file's DAG or a directory's shards, more than either can need."""


@dataclass(frozen=True, slots=True)
class ByteRange:
    """A part of a file. Negative offsets count from its end.

    The byte at `last` is included, and None is the end of the file.
    """

    first: int = 0
    last: int | None = None

    @classmethod
    def parse(cls, text: str) -> ByteRange:
        """Parse `from:to`, where `to` may be `*`. Raises InvalidArgument.

        `text` is the value of the parameter `entity-bytes`, such as "0:1023" or "-1024:*".
        """
        first, _, last = text.partition(":")
        try:
            byte_range = cls(int(first), None if last == "*" else int(last))
        except ValueError:
            raise InvalidArgument(f"invalid entity-bytes {text!r}, expected from:to") from None
        # Positions from different ends cannot be compared before the size is known.
        if (
            byte_range.last is not None
            and byte_range.first > byte_range.last
            and (byte_range.first < 0) == (byte_range.last < 0)
        ):
            raise InvalidArgument(f"entity-bytes {text!r} ends before it begins")
        return byte_range

    def within(self, size: int) -> tuple[int, int]:
        """Return start and stop for a file of this size; start ≥ stop if the range is empty."""
        start = self.first if self.first >= 0 else max(0, size + self.first)
        if self.last is None:
            return start, size
        last = self.last if self.last >= 0 else size + self.last
        return start, min(last + 1, size)


def select(
    store: Blockstore,
    path: dag.ResolvedPath,
    scope: Scope = "all",
    byte_range: ByteRange | None = None,
    *,
    duplicates: bool = False,
) -> Iterator[Block]:
    """Yield the blocks of a path and of the DAG at its end, depth-first, parents first.

    Identity CIDs are skipped, because they contain their block. Raises NotFound if a block is
    missing, and LimitExceeded if the selection exceeds a `WalkBudget`.

    Args:
        scope: "block" for only the block at the end of the path, "entity" for one file or the
            listing of one directory, "all" for everything below it.
        byte_range: Of a file, select only the blocks that this range needs.
        duplicates: Yield a block each time that it is linked to, instead of once.
    """
    store = BudgetedBlockstore(store)
    sent: set[bytes] = set()
    opened: set[CID] = set()

    def must_open(cid: CID) -> bool:
        # A few nodes that each link twice to the next have more paths than anybody can walk, and
        # without duplicates all that time would pass with nothing to send.
        is_new = duplicates or cid not in opened
        opened.add(cid)
        return is_new

    selected: Iterable[CID]
    if scope == "all" and byte_range is None:
        selected = _all_blocks(store, path.cid, must_open)
    elif scope == "block" or path.cid.codec not in {DAG_PB, RAW}:
        selected = [path.cid]
    else:
        selected = _entity(store, path.cid, byte_range or ByteRange(), must_open)
    for cid in chain(path.before, selected):
        if inline(cid) is not None or cid.multihash in sent:
            continue
        if not duplicates:
            sent.add(cid.multihash)
        data = store.get(cid)
        store.budget.earn(len(cid.raw) + len(data))
        yield Block(cid, data)


def _all_blocks(store: Blockstore, root: CID, must_open: MustOpen) -> Iterator[CID]:
    stack = [(root, 1)]
    while stack:
        cid, level = stack.pop()
        yield cid
        if cid.codec != RAW and must_open(cid):
            if level > MAX_DEPTH:
                raise LimitExceeded(f"DAG has more than {MAX_DEPTH} levels")
            below = dag.children(cid, dag.get(store, cid))
            stack += ((child, level + 1) for child in reversed(below))
            check_pending(len(stack))


def _entity(store: Blockstore, cid: CID, wanted: ByteRange, must_open: MustOpen) -> Iterator[CID]:
    """Yield the shards of a directory, or the blocks of a file that contain a range."""

    def descend(parents: Parents, entry: nodes.UnixfsEntry) -> Parents:
        if len(parents) > NESTED:
            raise LimitExceeded(f"file or directory has more than {NESTED} levels")
        path = (*parents, entry)
        check_pending(sum(len(node.links) for node in path))
        return path

    def shards(entry: nodes.UnixfsEntry, parents: Parents) -> Iterator[CID]:
        path = descend(parents, entry)
        for link in entry.links:
            if len(link.name) == hamt.prefix_length(entry) and must_open(link.cid):
                yield link.cid
                yield from shards(dag.load(store, link.cid), path)

    def in_range(
        entry: nodes.UnixfsEntry, start: int, stop: int, parents: Parents
    ) -> Iterator[CID]:
        path = descend(parents, entry)
        at = len(entry.data.data or b"")
        for link, size in zip(entry.links, entry.data.blocksizes, strict=True):
            if at < stop and at + size > start:
                yield link.cid
                # Of a node at an edge of the range, only a part is sent.
                is_at_edge = at < start or at + size > stop
                if link.cid.codec != RAW and (is_at_edge or must_open(link.cid)):
                    yield from in_range(load_file(store, link.cid), start - at, stop - at, path)
            at += size

    yield cid
    if cid.codec == RAW:
        return
    root = dag.load(store, cid)
    if root.kind is Kind.HAMT:
        yield from shards(root, ())
    elif root.is_file:
        yield from in_range(root, *wanted.within(root.size), ())
