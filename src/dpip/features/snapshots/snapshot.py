"""Snapshots: the files that a project needs, as a published index under one CID.

A snapshot has the layout of any published index (`tree.py`), and a list of its files:

    /_snapshot.sha256      "HASH  project/file" on each line, as `sha256sum --check` reads it
    /_seeds.txt            the projects that are only there for new environments, if any
    /_confidential.txt     only if upstream is confidential (`published/confidential.py`)

Apart from that, its CID depends only on the names and bytes of the files. So the pages say only
what the files themselves say. Upload times, yanks and serials are left out: they differ between
mirrors, and change over the years. The exception is a project with `exclude-newer`: uv and pdm
would choose no file without an upload time, so its snapshot has them.

A file with a snapshot is a CAR, the archive format of IPFS. If it has private packages, they are a
second index, under a second root CID. The blocks of that index never enter the block store, from
which peers and gateways read.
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
    """Is called with the total and the finished part, in bytes."""

PIN = "snapshot"
"""The name of the pin that keeps a snapshot which was made on this node."""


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
        """The roots of the snapshot's CAR file."""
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
        # Splitting an archive into chunks would save space, but take ten times as long.
        archives.add(file.sha256, split=False)
        done += file.size
    buffered, memory = BufferedBlockstore(archives.store), MemoryBlockstore()
    in_root = root_files(public, seeds, is_confidential=is_confidential)
    root = _write_index(buffered, archives, public, in_root)
    buffered.flush()
    archives.pins.add(root, PIN)
    private_root = None
    if private:
        private_root = _write_index(memory, archives, private, root_files(private))
    return Snapshot(root, private_root, FailoverBlockstore([ArchiveBlockstore(archives), memory]))


def _write_index(
    store: WritableBlockstore,
    archives: Archives,
    files: Collection[SnapshotFile],
    in_root: Mapping[str, bytes],
) -> CID:
    """Write the pages for some files, and the files `in_root`; return the root's CID."""
    directory = Directory(store)
    for name, of_project in groupby(sorted(files), lambda file: file.project):
        entries, published = [], {}
        for file in of_project:
            entry, published[file.filename] = _page_entry(archives, file)
            entries.append(entry)
        page = Project(name, tuple(entries), versions_of(entries))
        link = tree.write_project(store, page, published)
        directory.set(name, link.cid, link.tsize)
    for name, content in in_root.items():
        tree.add_file(directory, store, name, content)
    return directory.write().cid


def root_files(
    files: Collection[SnapshotFile], seeds: Collection[str] = (), *, is_confidential: bool = False
) -> dict[str, bytes]:
    """Return the files that lie beside the directories of the projects: bytes by name."""
    projects = sorted({file.project for file in files})
    names = tree.encode_names(projects)
    lines = (f"{file.sha256}  {file.project}/{file.filename}\n" for file in sorted(files))
    contents = {tree.PAGE: tree.HEAD + names + tree.TAIL, FILE_LIST: "".join(lines).encode()}
    if seed_list := "".join(f"{name}\n" for name in projects if name in seeds):
        contents[SEED_LIST] = seed_list.encode()
    if is_confidential:
        contents[tree.CONFIDENTIAL] = tree.CONFIDENTIAL_TEXT
    return contents


def seeds_of(store: Blockstore, root: CID) -> list[str]:
    """Return the projects that a snapshot has only for new environments. Raises IpfsError."""
    try:
        cid = unixfs.resolve(store, root, [SEED_LIST]).cid
    except NoLink:
        return []
    return b"".join(unixfs.read(store, cid, 0, MAX_SEED_LIST)).decode("ascii", "replace").split()


def _page_entry(archives: Archives, file: SnapshotFile) -> tuple[File, tree.PublishedFile]:
    """Return the entry of a file on its page, and what is stored beside the page."""
    archive = archives.add(file.sha256, split=False)
    with archives.open(file.sha256).as_file() as path:
        metadata = read_metadata(path, file.filename)
    metadata_file, metadata_hash = None, None
    if metadata and file.filename.endswith(".whl"):
        metadata_file = metadata
        metadata_hash = {"sha256": hashlib.sha256(metadata).hexdigest()}
    entry = File(
        file.filename,
        file.filename,
        {"sha256": file.sha256},
        requires_python=requires_python(metadata),
        size=archive.size,
        upload_time=file.upload_time,
        core_metadata=metadata_hash,
    )
    # Under this CID, a zip archive is cut into blocks at the edges of its larger members. So
    # `--since` can leave out the members that an earlier snapshot has.
    cid = archives.member_cid(archive)
    return entry, tree.PublishedFile(cid, tsize(archives, archive, cid), metadata_file)


def cids_below(store: Blockstore, root: CID, known: Collection[bytes] = ()) -> Iterator[CID]:
    """Yield the CIDs of a DAG once each, except `known` ones and those below them.

    No archive is read. A node that the store lacks is yielded without what it links to.
    """
    seen, stack = set(known), [root]
    while stack:
        cid = stack.pop()
        if cid.multihash in seen:
            continue
        seen.add(cid.multihash)
        yield cid
        if cid.codec != RAW:
            with contextlib.suppress(NotFound):
                stack += unixfs.children(cid, unixfs.get(store, cid))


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
        in_file = seen.difference(known)  # `walk` has added each written block to `seen`.
        yield from (block for block in appendix if block.cid.multihash not in in_file)

    written = 0
    for piece in car.write(snapshot.roots, blocks()):
        file.write(piece)
        written += len(piece)
        progress(total, min(written, total))
    return written
