"""Updates: files with a snapshot that leave out the blocks of an earlier one, their *base*.

An update has the same *roots* as the whole snapshot: the CID of the public packages, and that of
the private ones if there are any. Its private packages are always complete, because an import does
not keep their blocks.

Somebody who lacks the base must be able to review an update, or to use it as the next base. So an
update ends with:

- the *outlines* of both snapshots: their directories and JSON pages, which list all files;
- a block of JSON, `{"base": [CID, ...]}`, with the roots of the base.

No root links to that block, so it could name any base. But each outline is verified by its root, so
the changes between the two CIDs that a reviewer sees are the true ones.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from dpip.features.snapshots.importing import (
    BadSnapshot,
    MissingBlocks,
    file_blocks,
    files_on_pages,
    reading_part,
    roots_of,
)
from dpip.features.snapshots.snapshot import cids_below, write_car
from dpip.ipfs import CID, Block, MemoryBlockstore, ObservedBlockstore, car
from dpip.store.archives.content_store import NotInStore
from dpip.store.archives.pin_names import import_pin

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path
    from typing import BinaryIO

    from dpip.features.snapshots.snapshot import ShowProgress, Snapshot, SnapshotFile
    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import ContentPin

_JSON = 0x0200
"""The multicodec of the last block. No block of a snapshot itself has it."""


class _LastBlock(msgspec.Struct):
    base: list[str]


@dataclass(frozen=True, slots=True)
class UpdateBase:
    """The earlier snapshot, as far as it is needed for writing an update."""

    outlines: dict[CID, list[Block]]
    """The outline of each root: the public one, and the private one if it is known."""
    known: set[bytes]
    """The multihashes of the blocks that a machine has after importing the base."""


@dataclass(frozen=True, slots=True)
class SnapshotListing:
    """The CIDs of a snapshot, and the files that its pages list."""

    root: CID
    private_root: CID | None
    public: Sequence[SnapshotFile]
    private: Sequence[SnapshotFile]

    def rows(self) -> list[tuple[SnapshotFile, bool]]:
        """Return each file and whether it is private, the public ones first."""
        public = [(file, False) for file in sorted(self.public)]
        return public + [(file, True) for file in sorted(self.private)]

    def rows_not_in(self, other: SnapshotListing) -> list[tuple[SnapshotFile, bool]]:
        """Return the `rows` of this snapshot that another one lacks."""
        others = set(other.rows())
        return [row for row in self.rows() if row not in others]


@dataclass(frozen=True, slots=True)
class Update:
    """What the file of an update says about its snapshot and its base."""

    snapshot: SnapshotListing
    base: SnapshotListing


def base_in_file(path: Path, stored: Blockstore) -> UpdateBase:
    """Return the snapshot in a file as a base. Raises BadSnapshot and OSError.

    The `stored` blocks are needed only if the file is an update without an outline. Otherwise they
    may show more of what the closed machine has, which makes the next update smaller.
    """
    with path.open("rb") as source:
        blocks = file_blocks(path, source, stored)
        try:
            return _read_base(path, blocks, [root.to_v1() for root in blocks.roots])
        except MissingBlocks as error:
            raise MissingBlocks(
                error.message,
                hint="an update that an earlier dpip has written does not list all its packages:"
                " give --since a snapshot that the closed machine still has whole, or leave it out",
            ) from None


def base_in_store(root: CID, stored: Blockstore) -> UpdateBase:
    """Return the public packages of a stored snapshot as a base. Raises NotInStore."""
    try:
        return _read_base(root, stored, [root])
    except MissingBlocks:
        raise NotInStore(
            f"the snapshot {root} is not stored on this node",
            hint="give --since its file, or leave it out",
        ) from None


def _read_base(name: Path | CID, blocks: Blockstore, roots: Sequence[CID]) -> UpdateBase:
    outlines = {root: _outline(name, blocks, root) for root in roots}
    with reading_part(name, "a package"):
        return UpdateBase(outlines, {cid.multihash for cid in cids_below(blocks, roots[0])})


def _outline(name: Path | CID, blocks: Blockstore, root: CID) -> list[Block]:
    """Return the blocks that list the files of a snapshot: its directories and JSON pages."""
    read: list[Block] = []
    # The files are not needed, only the blocks that are read to list them.
    files_on_pages(name, ObservedBlockstore(blocks, read.append), root)
    return read


def write_update(
    snapshot: Snapshot, base: UpdateBase, file: BinaryIO, progress: ShowProgress
) -> int:
    """Write a snapshot without the blocks of its base; return the number of bytes written."""
    # The base's private root is named only if the snapshot has one too. A file without private
    # packages is not kept secret, so it must not list those of its base.
    base_roots = list(base.outlines)[: len(snapshot.roots)]
    outlines = [_outline(root, snapshot.blocks, root) for root in snapshot.roots]
    outlines += [base.outlines[root] for root in base_roots]
    appendix = {block.cid: block for outline in outlines for block in outline}
    data = msgspec.json.encode(_LastBlock([str(root) for root in base_roots]))
    last = Block(CID.of(data, _JSON), data)
    return write_car(snapshot, file, progress, base.known, [*appendix.values(), last])


def read_update(path: Path) -> Update | None:
    """Return the listings in an update; None for any other file. Raises BadSnapshot, OSError."""
    with path.open("rb") as source:
        blocks = file_blocks(path, source, MemoryBlockstore())
        if not (base_roots := _named_base(path, blocks)):
            return None
        return Update(_listing(path, blocks, blocks.roots), _listing(path, blocks, base_roots))


def base_of(path: Path) -> CID | None:
    """Return the public root that a file names as its base, if any. Raises BadSnapshot, OSError."""
    with path.open("rb") as source:
        base_roots = _named_base(path, file_blocks(path, source, MemoryBlockstore()))
    return base_roots[0] if base_roots else None


def _named_base(path: Path, blocks: car.FileBlockstore) -> list[CID]:
    """Return the roots that the last block of a file names; none if the file is no update."""
    if blocks.last is None or blocks.last.codec != _JSON:
        return []
    with reading_part(path, "the name of its base"):
        try:
            named = msgspec.json.decode(blocks.get(blocks.last), type=_LastBlock).base
        except (msgspec.DecodeError, ValueError, RecursionError):
            named = []
        if len(named) not in {1, 2}:
            raise BadSnapshot(f"{path} is damaged: the name of its base is invalid")
        return [CID.parse(text) for text in named]


def pin_of_file(path: Path) -> ContentPin:
    """Return the pin that keeps the snapshot of a file in use. Raises BadSnapshot and OSError."""
    roots = roots_of(path)
    private_root = roots[1] if len(roots) > 1 else None
    update = read_update(path)
    return import_pin(roots[0], private_root, update.base.root if update else None)


def _listing(path: Path, blocks: Blockstore, roots: Sequence[CID]) -> SnapshotListing:
    root = roots[0].to_v1()
    public = files_on_pages(path, blocks, root)
    if len(roots) == 1:
        return SnapshotListing(root, None, public, [])
    private_root = roots[1].to_v1()
    return SnapshotListing(root, private_root, public, files_on_pages(path, blocks, private_root))


def check_blocks(path: Path) -> None:
    """Check each block of a file against its CID. Raises BadSnapshot and OSError."""
    with path.open("rb") as source, reading_part(path, "a block"):
        for _ in car.read(source):  # Reading a block checks it.
            pass
