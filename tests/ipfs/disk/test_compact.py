from __future__ import annotations

import random
import shutil
import threading
from contextlib import closing
from pathlib import Path

import pytest
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.stores import delete

from dpip.ipfs.cid import CID
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.compaction import compact
from dpip.ipfs.disk.garbage import collect
from dpip.ipfs.disk.pins import Pins
from dpip.ipfs.disk.store import DiskBlockstore


def size(store: DiskBlockstore) -> int:
    return sum(store.packs.path(pack).stat().st_size for pack in store.packs.on_disk())


@pytest.fixture
def store(tmp_path: Path) -> DiskBlockstore:
    return DiskBlockstore(tmp_path, pack_size=500_000)


def noise(count: int, length: int = 20_000) -> list[bytes]:
    source = random.Random(count)
    return [source.randbytes(length) for _ in range(count)]


def test_compaction_frees_space_and_keeps_used_blocks(store: DiskBlockstore) -> None:
    blocks = noise(100)
    cids = [cid for data in blocks for cid in fill(store, [data])]
    delete(store, cids[::2])
    before = size(store)
    done = compact(store)
    assert done.packs > 0
    assert size(store) == before - done.freed
    assert size(store) < before * 0.6
    assert [store.get(cid) for cid in cids[1::2]] == blocks[1::2]
    assert not any(store.has(cid) for cid in cids[::2])
    store.close()


def test_freed_size_is_exact_if_a_pack_grows_before_its_turn(store: DiskBlockstore) -> None:
    cids = [cid for data in noise(35) for cid in fill(store, [data])]
    # The first pack has less to copy, and that goes to the end of the second.
    delete(store, cids[1:30])
    before = size(store)
    done = compact(store)
    assert (done.packs, done.freed) == (2, before - size(store))
    store.close()


def test_partly_used_frames_are_rewritten(store: DiskBlockstore) -> None:
    cids = fill(store, [b"line %d\n" % n * 50 for n in range(400)])
    keep = cids[5::10]
    delete(store, set(cids) - set(keep))
    assert compact(store).freed > 0
    assert [store.get(cid) for cid in keep] == [b"line %d\n" % n * 50 for n in range(5, 400, 10)]
    assert compact(store).packs == 0
    store.close()


def test_packs_without_unused_data_are_not_rewritten(store: DiskBlockstore) -> None:
    fill(store, noise(30))
    assert compact(store).packs == 0
    store.close()


def test_empty_pack_is_deleted(store: DiskBlockstore) -> None:
    delete(store, fill(store, [b"one"]))
    assert compact(store).packs == 1
    assert size(store) == 0
    fill(store, [b"two"])
    assert store.get(CID.of(b"two")) == b"two"
    store.close()


def test_reads_and_writes_during_compaction(store: DiskBlockstore) -> None:
    blocks = noise(120)
    cids = [cid for data in blocks for cid in fill(store, [data])]
    delete(store, cids[::2])
    kept = dict(zip(cids[1::2], blocks[1::2], strict=True))
    failures: list[BaseException] = []
    done = threading.Event()

    def read() -> None:
        reader = DiskBlockstore(store.folder)
        try:
            while not done.is_set():
                for cid, data in kept.items():
                    assert reader.get(cid) == data
        except BaseException as error:  # noqa: BLE001 - handed to the test
            failures.append(error)
        finally:
            reader.close()

    threads = [threading.Thread(target=read) for _ in range(2)]
    for thread in threads:
        thread.start()
    compact(store, delay=0.01)
    late = fill(store, [b"written meanwhile"])
    compact(store, dead=0.0)
    done.set()
    for thread in threads:
        thread.join()
    assert not failures
    assert store.get(late[0]) == b"written meanwhile"
    store.close()


@pytest.mark.parametrize(("free", "packs"), [(2**40, 1), (0, 0)])
def test_a_compaction_needs_room_and_touches_only_its_own_pack(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free: int, packs: int
) -> None:
    data = [
        random.Random(number).randbytes(size)
        for number, size in enumerate([100, 100, 3000, 3000, 3000])
    ]
    with closing(DiskBlockstore(tmp_path, pack_size=4000)) as store:
        cids = [
            cid
            for frame in (data[:1], data[1:3], data[3:4], data[4:])
            for cid in fill(store, frame)
        ]
        del cids[2], data[2]
        for cid in cids:
            Pins(store).add(cid, "mine")
        collect(Archives(store), grace=-10)
        usage = shutil.disk_usage(tmp_path)._replace(free=free)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
        assert compact(store).packs == packs
        assert not store.stray_packs()
    with closing(DiskBlockstore(tmp_path)) as store:
        assert list(map(store.get, cids)) == data
