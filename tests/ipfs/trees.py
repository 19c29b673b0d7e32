"""UnixFS content for tests: whole trees, and the layout of older IPFS programs."""

from __future__ import annotations

from pathlib import Path

from dpip.ipfs import CID, WritableBlockstore, unixfs
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.ipfs.errors import NotFound
from dpip.ipfs.unixfs import nodes
from dpip.ipfs.unixfs.directory import write_directory
from dpip.store.archives.content_store import opened


def add_wrapped(
    store: WritableBlockstore, data: bytes, chunk: int = 2**18, width: int = 174
) -> unixfs.Link:
    """Add a file as Kubo does by default, and dpip never: with CIDv0, and leaves that are nodes."""

    def add(message: nodes.Data, links: list[unixfs.Link]) -> tuple[unixfs.Link, int]:
        link = nodes.write(nodes.encode(message), links, lambda block: store.put([block]))
        return unixfs.Link(CID(link.cid.multihash), "", link.tsize), message.filesize or 0

    pieces = [data[at : at + chunk] for at in range(0, len(data) or 1, chunk)]
    level = [add(nodes.Data(nodes.Kind.FILE, one or None, len(one)), []) for one in pieces]
    while len(level) > 1:
        groups, level = [level[at : at + width] for at in range(0, len(level), width)], []
        for group in groups:
            sizes = tuple(size for _, size in group)
            message = nodes.Data(nodes.Kind.FILE, None, sum(sizes), sizes)
            level.append(add(message, [link for link, _ in group]))
    return level[0][0]


def add_tree(store: WritableBlockstore, path: Path) -> unixfs.Link:
    """Add a directory from the disk, with files as `add_wrapped` makes them."""
    if path.is_file():
        return add_wrapped(store, path.read_bytes())
    below = {child.name: add_tree(store, child) for child in path.iterdir()}
    links = [unixfs.Link(link.cid, name, link.tsize) for name, link in below.items()]
    return write_directory(links, lambda block: store.put([block]))


def add_to_home(home: Path, path: Path) -> CID:
    """Add a directory from the disk to a home."""
    with opened(home) as archives:
        return add_tree(archives.store, path).cid


def write_tree(store: WritableBlockstore, cid: CID, target: Path) -> None:
    """Write a file or a directory to disk."""
    entry = unixfs.load(store, cid)
    if entry.is_file:
        target.write_bytes(b"".join(unixfs.read(store, cid)))
        return
    target.mkdir()
    for link in unixfs.entries(store, entry):
        write_tree(store, link.cid, target / link.name)


def has_all(home: Path, root: CID | str) -> bool:
    """Return whether a home has every block below a root, without asking anybody else."""
    with opened(home) as archives:
        try:
            for _ in unixfs.walk(ArchiveBlockstore(archives), unixfs.split(str(root))[0]):
                pass
        except NotFound:
            return False
    return True
