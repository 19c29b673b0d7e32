"""Kubo can read stored archives: published file, members of the recipe, CID of the profile."""

from __future__ import annotations

import io
from typing import TYPE_CHECKING

import pytest
from tests.archives import made

from dpip.ipfs import CID, MemoryBlockstore, car
from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.unixfs import children, walk

if TYPE_CHECKING:
    from tests.ipfs.disk.conftest import Adder, Clock
    from tests.ipfs.kubo.daemon import Kubo

    from dpip.ipfs.disk.archives import Archives

pytestmark = pytest.mark.process

FILES = {**made.PACKAGE, "demo/large.txt": made.text(8, 2_500_000)}


def hand_over(kubo: Kubo, archives: Archives, root: CID) -> None:
    blocks = walk(ArchiveBlockstore(archives), root)
    kubo.rpc("dag/import", body=b"".join(car.write([root], blocks)))


@pytest.mark.parametrize("kind", ["wheel", "sdist"])
def test_kubo_reads_the_archive_and_browses_its_members(
    kubo: Kubo, archives: Archives, add: Adder, clock: Clock, kind: str
) -> None:
    data, top = (made.wheel(FILES), "") if kind == "wheel" else (made.sdist(FILES), "/demo-1.0")
    archive = add(data, "demo-1.0.tar.gz" if top else "demo-1.0-py3-none-any.whl")
    clock.now += 1000
    assert size_limit.trim(archives, 0).dropped == 1
    assert archive.recipe is not None
    for root in (archive.root, archive.recipe):
        hand_over(kubo, archives, root)
    assert kubo.rpc("cat", str(archive.root)) == data
    assert kubo.add(data, only_hash=True, cid_version=1, chunker="size-1048576",
                    raw_leaves=True, max_file_links=1024) == str(archive.root)  # fmt: skip
    members = f"/ipfs/{archive.recipe}/members{top}"
    listed = kubo.run("ls", "--size=false", members).decode()
    assert {line.split()[-1] for line in listed.splitlines()} == {"demo/", "demo-1.0.dist-info/"}
    assert kubo.rpc("cat", f"{members}/demo/large.txt") == FILES["demo/large.txt"]


@pytest.mark.parametrize(
    "options",
    [{}, {"cid_version": 1}, {"trickle": True}, {"chunker": "size-4096"}, {"chunker": "rabin"}],
    ids=str,
)
def test_an_archive_is_served_under_the_cid_of_any_ipfs_add(
    kubo: Kubo, archives: Archives, add: Adder, options: dict[str, object]
) -> None:
    data = made.wheel(FILES)
    cid = CID.parse(kubo.add(data, **options))
    exported = list(car.read(io.BytesIO(kubo.rpc("dag/export", str(cid)))))
    nodes = [block for block in exported if children(block.cid, block.data)]
    archives.add_alias(add(data), cid, MemoryBlockstore(nodes))
    assert list(walk(ArchiveBlockstore(archives), cid)) == exported
