"""Snapshots: the files that a project needs, as a published index under one CID.

A snapshot has the layout of any published index (`tree.py`), and a list of its files:

    /_snapshot.sha256      "HASH  project/file" on each line, as `sha256sum --check` reads it
    /_seeds.txt            the projects that are only there for new environments, if any
    /_confidential.txt     only if upstream is confidential (`published/confidential.py`)

Apart from that, its CID depends only on the names and bytes of the files. So the pages say only
what the files themselves say. Upload times, yanks and serials are left out: they differ between
mirrors, and change over the years. The exception is a project with `exclude-newer`: uv and pdm
would choose no file without an upload time, so its snapshot has them.

A file with a snapshot is a CAR. If it has private packages, they are a second index, under a second
root. The blocks of that index never enter the block store, from which peers and gateways read.
"""

from __future__ import annotations

import contextlib
import hashlib
from dataclasses import dataclass, field
from itertools import groupby
from typing import TYPE_CHECKING

from dpip.features.published import tree
from dpip.features.published.publish import tsize
from dpip.features.published.tree import FILE_LIST, MAX_SEED_LIST, SEED_LIST
from dpip.ipfs import RAW, BufferedBlockstore, FailoverBlockstore, MemoryBlockstore, car, unixfs
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.ipfs.errors import NoLink, NotFound
from dpip.ipfs.unixfs import Directory, walk
from dpip.simple.archive_metadata import read_metadata, requires_python
from dpip.simple.model import File, Project, versions_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
    from typing import BinaryIO

    from dpip.ipfs import CID, Block, Blockstore, WritableBlockstore
    from dpip.ipfs.disk import Archives

    ShowProgress = Callable[[int, int], object]
    """Gets the total and the finished part, in bytes."""

PIN = "snapshot"


@dataclass(frozen=True, slots=True, order=True)
class SnapshotFile:
    """A stored archive, and the normalized name of its project. `size` is in bytes."""

    project: str
    filename: str
    sha256: str
    size: int
    upload_time: str | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The root of the public packages, that of the private ones if any, and all their blocks."""

    root: CID
    private_root: CID | None
    blocks: Blockstore

    @property
    def roots(self) -> list[CID]:
        """The roots of its CAR file."""
        return [self.root] if self.private_root is None else [self.root, self.private_root]


def make_snapshot(
    archives: Archives,
    public: Collection[SnapshotFile],
    private: Collection[SnapshotFile],
    progress: ShowProgress,
    seeds: Collection[str] = (),
    *,
    is_confidential: bool = False,
) -> Snapshot:
    """Store and pin the index of the public files, and make that of the private ones in memory.

    `seeds` are those public projects that nothing has asked for (`fetching/seeds.py`). Raises the
    errors of the content store.
    """
    tree.require_importable(max(len(public), len(private)))
    total, done = sum(file.size for file in (*public, *private)), 0
    for file in (*public, *private):
        progress(total, done)
        # Splitting saves space, but takes ten times as long.
        archives.add(file.sha256, split=False)
        done += file.size
    buffered, memory = BufferedBlockstore(archives.store), MemoryBlockstore()
    root = _write_index(
        buffered, archives, public, root_files(public, seeds, is_confidential=is_confidential)
    )
    buffered.flush()
    archives.pins.add(root, PIN)
    private_root = _write_index(memory, archives, private, root_files(private)) if private else None
    return Snapshot(root, private_root, FailoverBlockstore([ArchiveBlockstore(archives), memory]))


def _write_index(
    store: WritableBlockstore,
    archives: Archives,
    files: Collection[SnapshotFile],
    beside: Mapping[str, bytes],
) -> CID:
    directory = Directory(store)
    for name, of_project in groupby(sorted(files), lambda file: file.project):
        listed, stored = zip(*(_listed(archives, file) for file in of_project), strict=True)
        page = Project(name, listed, versions_of(listed))
        by_name = {file.filename: each for file, each in zip(listed, stored, strict=True)}
        link = tree.write_project(store, page, by_name)
        directory.set(name, link.cid, link.tsize)
    for name, content in beside.items():
        tree.add_file(directory, store, name, content)
    return directory.write().cid


def root_files(
    files: Collection[SnapshotFile], seeds: Collection[str] = (), *, is_confidential: bool = False
) -> dict[str, bytes]:
    """Return what lies beside the directories of the projects, by name."""
    projects = sorted({file.project for file in files})
    names = tree.encode_names(projects)
    lines = (f"{file.sha256}  {file.project}/{file.filename}\n" for file in sorted(files))
    beside = {tree.PAGE: tree.HEAD + names + tree.TAIL, FILE_LIST: "".join(lines).encode()}
    if listed := "".join(f"{name}\n" for name in projects if name in seeds):
        beside[SEED_LIST] = listed.encode()
    if is_confidential:
        beside[tree.CONFIDENTIAL] = tree.CONFIDENTIAL_TEXT
    return beside


def seeds_of(store: Blockstore, root: CID) -> list[str]:
    """Return the projects that a snapshot has only for new environments. Raises IpfsError."""
    try:
        cid = unixfs.resolve(store, root, [SEED_LIST]).cid
    except NoLink:
        return []
    return b"".join(unixfs.read(store, cid, 0, MAX_SEED_LIST)).decode("ascii", "replace").split()


def _listed(archives: Archives, file: SnapshotFile) -> tuple[File, tree.PublishedFile]:
    """Return the entry of a file on its page, and what is stored beside the page."""
    archive = archives.add(file.sha256, split=False)
    with archives.open(file.sha256).as_file() as path:
        metadata = read_metadata(path, file.filename)
    beside = metadata if metadata and file.filename.endswith(".whl") else None
    entry = File(
        file.filename,
        file.filename,
        {"sha256": file.sha256},
        requires_python=requires_python(metadata),
        size=archive.size,
        upload_time=file.upload_time,
        core_metadata=None if beside is None else {"sha256": hashlib.sha256(beside).hexdigest()},
    )
    # In this layout, `--since` can leave out the members that an earlier snapshot has.
    cid = archives.member_cid(archive)
    return entry, tree.PublishedFile(cid, tsize(archives, archive, cid), beside)


def cids_below(store: Blockstore, root: CID, known: Collection[bytes] = ()) -> Iterator[CID]:
    """Yield the CIDs of a DAG once each, except `known` ones and those below them.

    No archive is read. A node that the store lacks is yielded without what it links to.
    """
    seen, stack = set(known), [root]
    while stack:
        if (cid := stack.pop()).multihash not in seen:
            seen.add(cid.multihash)
            yield cid
            with contextlib.suppress(NotFound):
                stack += () if cid.codec == RAW else unixfs.children(cid, unixfs.get(store, cid))


def write_car(
    snapshot: Snapshot,
    file: BinaryIO,
    progress: ShowProgress,
    known: Collection[bytes] = (),
    appendix: Iterable[Block] = (),
) -> int:
    """Write a snapshot without the `known` blocks; return the number of bytes written.

    The blocks in `appendix` follow, unless they are written already.
    """
    store, seen = snapshot.blocks, set(known)
    total = sum(
        store.size(cid) for root in snapshot.roots for cid in cids_below(store, root, known)
    )

    def blocks() -> Iterator[Block]:
        for root in snapshot.roots:
            yield from walk(store, root, seen)
        in_file = seen.difference(known)
        yield from (block for block in appendix if block.cid.multihash not in in_file)

    written = 0
    for piece in car.write(snapshot.roots, blocks()):
        file.write(piece)
        written += len(piece)
        progress(total, min(written, total))
    return written
