"""What a follower keeps of an index."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import pytest
from tests.ipfs.stores import delete, leaf_cids
from tests.lib.stand_ins import recorded_calls
from tests.lib.wheels import wheel

from dpip.features.published.fetch_dag import fetch_dag
from dpip.features.published.keep import Replicator
from dpip.features.published.tree import PublishedFile, put_file, write_project
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID, DAG_PB
from dpip.ipfs.disk.archives import PIN
from dpip.ipfs.disk.garbage import collect
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.disk.pins import PARTIAL, Pins
from dpip.ipfs.errors import NotFound
from dpip.ipfs.remote import FetchingBlockstore
from dpip.ipfs.unixfs import dag, files
from dpip.ipfs.unixfs.directory import Directory
from dpip.ipfs.unixfs.nodes import Kind
from dpip.simple.model import File, Project
from dpip.store.archives.content_store import opened

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.ipfs.disk.archives import Archive, Archives

DEMO = wheel("demo", "1.0", size=1_100_000)


@pytest.fixture
def archives(tmp_path: Path) -> Iterator[Archives]:
    with opened(tmp_path) as found:
        yield found


def stored(archives: Archives) -> Archive:
    part = archives.files.scratch / "part"
    part.write_bytes(DEMO.content)
    archives.files.put(part, DEMO.sha256, DEMO.filename)
    return archives.add(DEMO.sha256, split=False)


def index(store: MemoryBlockstore, state: str, archive: CID, others: int = 0) -> CID:
    file = File(DEMO.filename, "", {"sha256": DEMO.sha256}, yanked=state)
    published = {DEMO.filename: PublishedFile(archive, 1, DEMO.metadata)}
    directory, other = Directory(store), put_file(store, b"other")
    link = write_project(store, Project("demo", (file,)), published)
    directory.set("demo", link.cid, link.tsize)
    for number in range(others):
        directory.set(hashlib.sha512(b"%d" % number).hexdigest(), other.cid, other.tsize)
    return directory.write().cid


def replicator(archives: Archives, network: MemoryBlockstore) -> Replicator:
    return Replicator("name", archives, FetchingBlockstore(ArchiveBlockstore(archives), network))


def read(archives: Archives, root: CID, filename: str) -> bytes:
    local = ArchiveBlockstore(archives)
    return b"".join(files.read(local, dag.resolve(local, root, ["demo", filename]).cid))


def test_used_projects_move_to_a_new_root_of_a_sharded_index(archives: Archives) -> None:
    network, archive = MemoryBlockstore(), stored(archives)
    old, new = (index(network, state, archive.root, others=2000) for state in "12")
    assert dag.load(network, new).kind is Kind.HAMT
    replicator(archives, network).keep_pages(old, "demo")
    with pytest.raises(NotFound):
        replicator(archives, MemoryBlockstore()).follow(new, lambda: False)
    collect(archives, grace=-10)
    assert DEMO.filename.encode() in read(archives, old, "index.html")
    # The follower has never requested it, and the publisher is about to leave.
    delete(network, [CID.of(DEMO.metadata or b"")])
    replicator(archives, network).follow(new, lambda: False)
    assert collect(archives, grace=-10).kept < 20
    assert not archives.store.has(old)
    assert read(archives, new, DEMO.filename) == DEMO.content
    assert read(archives, new, f"{DEMO.filename}.metadata") == DEMO.metadata


@pytest.mark.parametrize("others", [20, 2000], ids=["one block", "sharded"])
def test_an_update_visits_only_the_projects_that_have_changed(
    archives: Archives, others: int
) -> None:
    network, archive = MemoryBlockstore(), stored(archives)
    old, new = (index(network, state, archive.root, others=others) for state in "12")
    keeper = replicator(archives, network)
    keeper.keep_all(old)
    with recorded_calls(keeper, "keep_pages") as visits:
        keeper.follow(new, lambda: False)
        replicator(archives, network).follow(new, lambda: False)
    assert len(visits) == 1
    assert keeper.roots() == [new]
    assert read(archives, new, DEMO.filename) == DEMO.content


def test_a_page_cannot_make_a_follower_store_metadata_without_end(archives: Archives) -> None:
    network, archive = MemoryBlockstore(), stored(archives)
    published = {
        f"demo-1.{n}-py3-none-any.whl": PublishedFile(archive.root, 1, b"junk %d" % n)
        for n in range(20)
    }
    listed = tuple(File(name, "", {"sha256": DEMO.sha256}) for name in published)
    link, root = write_project(network, Project("demo", listed), published), Directory(network)
    root.set("demo", link.cid, link.tsize)
    replicator(archives, network).keep_files(root.write().cid, "demo")
    assert sum(archives.store.has(CID.of(b"junk %d" % n)) for n in range(20)) == 1


def test_partial_pin_keeps_no_archive(archives: Archives) -> None:
    network, archive = MemoryBlockstore(), stored(archives)
    root = index(network, "1", archive.root)
    replicator(archives, network).keep_pages(root, "demo")
    invalid = Block(CID.of(b"\xff", DAG_PB), b"\xff")
    archives.store.put([invalid])
    Pins(archives.store).add(invalid.cid, f"{PARTIAL}hostile")
    assert collect(archives, grace=-10, released=[(archive.root, PIN)]).archives == 1
    assert read(archives, root, "index.json")


def test_leaves_of_stored_archives_are_not_copied_for_a_stranger(archives: Archives) -> None:
    leaf = next(leaf_cids(archives, stored(archives)))
    network = MemoryBlockstore()
    with pytest.raises(NotFound):
        fetch_dag(archives, network, index(network, "1", leaf))
    assert not archives.store.has(leaf)
