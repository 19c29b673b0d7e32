from __future__ import annotations

import hashlib
import random

import pytest
from tests.archives import made
from tests.ipfs.conformance.blockstore import BlockstoreConformance
from tests.ipfs.disk.conftest import Adder, Clock
from tests.ipfs.stores import leaf_cids

from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.recipes import content

WHEEL = made.wheel({**made.PACKAGE, "demo/large.txt": random.Random(11).randbytes(2_500_000)})


class TestConformance(BlockstoreConformance):
    @pytest.fixture
    def store(self, archives: Archives) -> ArchiveBlockstore:
        return ArchiveBlockstore(archives)


@pytest.mark.parametrize("cold", [False, True])
def test_the_published_file_reads_as_the_archive(
    add: Adder, archives: Archives, clock: Clock, cold: bool
) -> None:
    archive = add(WHEEL)
    if cold:
        clock.now += 1000
        assert size_limit.trim(archives, 0).dropped == 1
    store = ArchiveBlockstore(archives)
    assert b"".join(content.read(store.get, archive.root)) == WHEEL


def test_leaves_have_one_mebibyte(add: Adder, archives: Archives) -> None:
    store = ArchiveBlockstore(archives)
    sizes = [store.size(cid) for cid in leaf_cids(archives, add(WHEEL))]
    assert sizes == [2**20, 2**20, len(WHEEL) - 2**21]


def test_leaves_count_as_blocks_but_are_not_stored(add: Adder, archives: Archives) -> None:
    archive = add(WHEEL)
    store = ArchiveBlockstore(archives)
    for cid in leaf_cids(archives, archive):
        assert store.has(cid)
        assert not archives.store.has(cid)


def test_a_lost_archive_does_not_hide_the_leaves_that_it_shares(archives: Archives) -> None:
    shared = {"demo/large.txt": random.Random(11).randbytes(100_000)}
    wheels = [made.wheel({**shared, "demo/version.txt": bytes([each])}) for each in (1, 2)]
    added = []
    for wheel in wheels:
        sha256, path = hashlib.sha256(wheel).hexdigest(), archives.files.scratch / "arriving"
        path.write_bytes(wheel)
        archives.files.put(path, sha256, "demo.whl")
        added.append(archives.add(sha256, split=False))
    _, second = map(archives.member_cid, added)
    archives.files.delete(added[0].sha256)
    assert b"".join(content.read(ArchiveBlockstore(archives).get, second)) == wheels[1]
