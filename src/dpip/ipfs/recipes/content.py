"""Storage of archive contents in UnixFS, as files with content-defined chunks.

FastCDC creates chunks of 16 to 256 KiB, 64 KiB on average, so a small change in a large file
affects few chunks. Streams that stay compressed share nothing, so they are split into chunks of 1
MiB.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..cid import CID, RAW
from ..codecs.dagpb import Link
from ..errors import InvalidArchive, InvalidBlock
from ..unixfs import hamt, nodes
from ..unixfs.directory import write_directory
from ..unixfs.importer import file_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from ..blockstore import Sink
    from ..unixfs.importer import UnixfsFile

    Get = Callable[[CID], bytes]

AVERAGE, FINE = 64 * 2**10, 8 * 2**10
"""Average chunk size in bytes for contents, and for plans, which have many small changes."""
FIXED = 2**20
MAX_DEPTH = 32
Tree = dict[str, "UnixfsFile | Tree"]
"""Directory tree as nested dictionaries."""


def store(content: memoryview, sink: Sink, average: int = AVERAGE) -> UnixfsFile:
    """Store data as a file with content-defined chunks."""
    import pyfastcdc  # noqa: PLC0415 - slow, rarely needed

    if len(content) <= average // 4:
        return file_of([content], sink)
    cutter = pyfastcdc.FastCDC(average, min_size=average // 4, max_size=average * 4)
    chunks = (content[one.offset : one.offset + one.length] for one in cutter.cut_buf(content))
    return file_of(chunks, sink)


def store_fixed(content: memoryview, sink: Sink) -> UnixfsFile:
    """Store data as a file with chunks of 1 MiB."""
    starts = range(0, len(content), FIXED) or (0,)
    return file_of((content[at : at + FIXED] for at in starts), sink)


def add_to_tree(tree: Tree, path: str, file: UnixfsFile) -> None:
    """Add a file to the tree.

    Raises InvalidArchive if the path is absolute, contains `..` or exists already.
    """
    *parents, name = path.split("/")
    if any(part in {"", ".", ".."} or "\0" in part for part in (*parents, name)):
        raise InvalidArchive(f"archive member has an unsafe name: {path!r}")
    if len(parents) > MAX_DEPTH:
        raise InvalidArchive(f"archive member has too many directories: {path!r}")
    for parent in parents:
        below = tree.setdefault(parent, {})
        if not isinstance(below, dict):
            raise InvalidArchive(f"archive member is below a file: {path!r}")
        tree = below
    if name in tree:
        raise InvalidArchive(f"archive has two members with the same name: {path!r}")
    tree[name] = file


def store_tree(tree: Tree, sink: Sink) -> Link:
    """Store the directories and return a link to the root."""
    links = []
    for name, child in tree.items():
        below = store_tree(child, sink) if isinstance(child, dict) else child
        links.append(Link(below.cid, name, below.tsize))
    return write_directory(links, sink)


def read(get: Get, cid: CID, depth: int = 0) -> Iterator[bytes]:
    """Yield the data of a file, leaf by leaf. Raises NotFound and InvalidBlock."""
    entry = nodes.read(cid, get(cid))
    if not entry.is_file or depth > MAX_DEPTH:
        raise InvalidBlock(f"{cid} is not a file")
    if entry.data.data:
        yield entry.data.data
    for link in entry.links:
        yield from read(get, link.cid, depth + 1)


def walk(get: Get, cid: CID, prefix: str = "", depth: int = 0) -> Iterator[tuple[str, CID]]:
    """Yield the path and CID of all files below a directory."""
    entry = nodes.read(cid, get(cid))
    if not entry.is_directory:
        yield prefix[:-1], cid
        return
    if depth > MAX_DEPTH + 1:
        raise InvalidBlock(f"{cid} is below too many directories")
    sharded = entry.kind is nodes.Kind.HAMT
    links = hamt.entries(lambda one: nodes.read(one, get(one)), entry) if sharded else entry.links
    for link in links:
        if link.cid.codec == RAW:
            yield prefix + link.name, link.cid
        else:
            yield from walk(get, link.cid, f"{prefix}{link.name}/", depth + 1)
