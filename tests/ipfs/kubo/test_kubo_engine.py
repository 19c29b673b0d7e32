"""Export to a real Kubo daemon: imports, published indexes, interruptions."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.ipfs.kubo import daemon as scratch
from tests.ipfs.kubo.kubo_client import KuboClient
from tests.ipfs.stores import delete
from tests.lib import programs

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import NotFound, Unavailable
from dpip.ipfs.kubo.engine import Holdings, KuboEngine
from dpip.ipfs.unixfs.directory import Directory
from dpip.ipfs.unixfs.importer import UNIXFS_V1_2025, FileHasher
from dpip.ipfs.unixfs.traverse import walk
from dpip.ipfs.wrappers import ObservedBlockstore

pytestmark = pytest.mark.process


def add(store: MemoryBlockstore, data: bytes) -> CID:
    hasher = FileHasher(UNIXFS_V1_2025, lambda block: store.put([block]))
    hasher.update(data)
    return hasher.finish().cid


@pytest.fixture
def rpc(kubo: scratch.Kubo) -> Iterator[KuboClient]:
    with KuboClient(kubo.api) as client:
        yield client


def directory(store: MemoryBlockstore, *files: bytes) -> CID:
    made = Directory(store)
    for number, data in enumerate(files):
        made.set(f"f{number}", add(store, data), len(data))
    return made.write().cid


def held(rpc: KuboClient) -> set[bytes]:
    return {cid.multihash for cid in rpc.refs_local()}


def test_only_own_pins_are_released(rpc: KuboClient) -> None:
    store = MemoryBlockstore()
    ours, theirs = add(store, os.urandom(3_000_000)), rpc.block_put(b"the user's")
    rpc.fetch_and_pin(theirs)
    engine = KuboEngine(rpc, store, "one")
    engine.sync(Holdings([ours, theirs]))
    assert {block.cid.multihash for block in walk(store, ours)} <= held(rpc)
    KuboEngine(rpc, store, "another").sync(Holdings())
    assert rpc.is_pinned(ours)
    engine.sync(Holdings())
    assert (rpc.is_pinned(ours), rpc.is_pinned(theirs)) == (False, True)


def test_new_index_root_replaces_the_old_one(rpc: KuboClient) -> None:
    store, shared = MemoryBlockstore(), os.urandom(100)
    old, new = directory(store, shared), directory(store, shared, b"new")
    engine = KuboEngine(rpc, store, "publisher")
    for head in (old, new, new):
        engine.sync(Holdings([head], {"test": [head]}))
        assert rpc.files_cid("/dpip/test") == head
        assert rpc.is_pinned(head)
        # It must not be sent again.
        delete(store, [CID.of(shared)])
    assert not rpc.is_pinned(old)
    engine.sync(Holdings())
    assert "test" not in rpc.files_ls("/dpip")


def test_part_of_an_index_survives_garbage_collection(rpc: KuboClient, kubo: scratch.Kubo) -> None:
    store, page, archive = MemoryBlockstore(), os.urandom(100), os.urandom(1_500_000)
    root, pinned = directory(store, page, archive, b"never used"), add(store, archive)
    engine, parts = KuboEngine(rpc, store, "follower"), [root, CID.of(page)]
    for pins in ([pinned], []):
        engine.sync(Holdings(pins, {"part": [root]}, parts, {pinned}))
        kubo.rpc("repo/gc")
        expected = {*parts, *(block.cid for pin in pins for block in walk(store, pin))}
        found = {block.cid for block in walk(store, root) if block.cid.multihash in held(rpc)}
        assert found == expected
    engine.sync(Holdings())
    kubo.rpc("repo/gc")
    assert root.multihash not in held(rpc)


def test_part_of_an_index_survives_the_end_of_its_pin(rpc: KuboClient) -> None:
    store, page = MemoryBlockstore(), os.urandom(100)
    root = directory(store, page, b"never used")
    engine, parts = KuboEngine(rpc, store, "unpinning"), [root, CID.of(page)]
    for pins in ([root], []):
        engine.sync(Holdings(pins, {"unpinned": [root]}, parts, set(parts)))
    assert {part.multihash for part in parts} <= held(rpc)
    engine.sync(Holdings())


def test_incomplete_dag_does_not_block_others(rpc: KuboClient) -> None:
    store = MemoryBlockstore()
    holed, whole = add(store, os.urandom(3_000_000)), add(store, b"whole")
    leaf = next(block for block in walk(store, holed) if block.cid != holed)
    delete(store, [leaf.cid])
    engine = KuboEngine(rpc, store, "holes")
    with pytest.raises(NotFound):
        engine.sync(Holdings([holed, whole]))
    assert rpc.is_pinned(whole)
    store.put([leaf])
    engine.sync(Holdings([holed]))
    assert rpc.is_pinned(holed)


@pytest.mark.process
def test_import_is_repeated_after_the_daemon_was_killed(tmp_path: Path) -> None:
    store = MemoryBlockstore()
    root = add(store, os.urandom(20_000_000))
    daemon = scratch.create(programs.require("kubo"), tmp_path / "kubo")
    fatal = list(walk(store, root))[5].cid

    def kill_at(block: Block) -> None:
        if block.cid == fatal and daemon.keeper is not None:
            kill(daemon)

    try:
        daemon.start()
        with KuboClient(daemon.api) as client, pytest.raises(Unavailable, match="Kubo"):
            KuboEngine(client, ObservedBlockstore(store, kill_at), "one").sync(Holdings([root]))
        daemon.start()
        with KuboClient(daemon.api) as client:
            KuboEngine(client, store, "one").sync(Holdings([root]))
            assert client.is_pinned(root)
    finally:
        daemon.stop()


def kill(daemon: scratch.Kubo) -> None:
    """Kill the daemon and wait for its end."""
    assert daemon.keeper is not None
    listed = Path(f"/proc/{daemon.keeper.pid}/task/{daemon.keeper.pid}/children").read_text()
    (child,) = map(int, listed.split())
    os.kill(child, signal.SIGKILL)
    daemon.stop()
