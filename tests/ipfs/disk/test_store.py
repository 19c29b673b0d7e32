from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.ipfs.conformance.blockstore import BlockstoreConformance, fill

from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID
from dpip.ipfs.disk.store import DiskBlockstore
from dpip.ipfs.errors import ContentMismatch, IpfsError


class TestConformance(BlockstoreConformance):
    @pytest.fixture
    def store(self, disk: DiskBlockstore) -> DiskBlockstore:
        return disk


def test_each_block_is_counted_once(disk: DiskBlockstore) -> None:
    fill(disk, [b"twice", b"twice", b"once"])
    fill(disk, [b"twice"])
    assert disk.count() == 2


def test_blocks_are_there_for_another_process_and_after_reopening(disk: DiskBlockstore) -> None:
    cids = fill(disk, [b"one", b"two" * 50_000])
    other = DiskBlockstore(disk.folder)
    assert [other.get(cid) for cid in cids] == [b"one", b"two" * 50_000]
    fill(other, [b"three"])
    assert disk.get(CID.of(b"three")) == b"three"
    other.close()


def test_small_blocks_share_a_frame_and_take_little_room(disk: DiskBlockstore) -> None:
    blocks = [b"def function_%d(argument):\n    return argument\n" % n * 20 for n in range(200)]
    fill(disk, blocks)
    assert disk.packs.path(1).stat().st_size < sum(map(len, blocks)) / 5


def test_damaged_data_is_never_returned(disk: DiskBlockstore) -> None:
    (cid,) = fill(disk, [bytes(range(256)) * 40])
    found = disk.packs.path(1)
    data = bytearray(found.read_bytes())
    data[-20] ^= 0xFF
    found.write_bytes(data)
    with pytest.raises(IpfsError):
        disk.get(cid)


def test_unfinished_write_is_truncated(disk: DiskBlockstore) -> None:
    fill(disk, [b"before" * 100])
    with disk.packs.path(1).open("ab") as file:
        file.write(b"half a frame")
    fill(disk, [b"after" * 100])
    assert disk.get(CID.of(b"after" * 100)) == b"after" * 100
    assert b"half a frame" not in disk.packs.path(1).read_bytes()


def test_failed_write_is_rolled_back(disk: DiskBlockstore, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*args: object) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr("os.fsync", full)
        with pytest.raises(IpfsError, match="No space left"):
            fill(disk, [b"lost"])
    assert not disk.has(CID.of(b"lost"))
    fill(disk, [b"kept"])
    assert disk.get(CID.of(b"kept")) == b"kept"


def test_full_pack_is_followed_by_a_new_one(tmp_path: Path) -> None:
    import random

    noise = random.Random(4)
    store = DiskBlockstore(tmp_path, pack_size=100_000)
    cids = []
    for _ in range(5):
        cids += fill(store, [noise.randbytes(60_000)])
    assert len(list(store.packs.on_disk())) == 3
    assert all(store.has(cid) and store.get(cid) for cid in cids)
    store.close()


def test_wrong_data_is_detected_when_read(disk: DiskBlockstore) -> None:
    lie = Block(CID.of(b"truth"), b"lie")
    disk.put([lie])
    with pytest.raises(ContentMismatch, match="damaged on disk"):
        disk.get(lie.cid)


def test_closing_lets_a_query_of_another_thread_end(disk: DiskBlockstore) -> None:
    """The threads of a failed rebuild may still read. Closing their connection was a crash."""
    begun, closed = threading.Event(), threading.Event()

    def pause() -> bool:
        begun.set()
        return closed.wait(30)

    (connection,) = disk.index._readers._idle
    connection.create_function("pause", 0, pause)
    with ThreadPoolExecutor(1) as threads:
        reading = threads.submit(disk.index.read, "SELECT pause()")
        assert begun.wait(30)
        disk.close()
        closed.set()
        assert reading.result() == [(1,)]
    with pytest.raises(IpfsError, match="closed"):
        disk.has(CID.of(b"one"))
