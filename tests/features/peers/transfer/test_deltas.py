"""How a delta requests its blocks. `test_transfers.py` has whole files between nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from dpip.features.peers.transfer import deltas
from dpip.features.peers.transfer.deltas import BATCHES_AT_ONCE, Delta, Recipes
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.unixfs.directory import Directory

BLOCKS = [Block(CID.of(data), data) for data in (b"%100d" % number for number in range(40))]


@pytest.mark.parametrize("answer_size", [2**20, 250], ids=["whole answers", "short answers"])
def test_several_batches_are_requested_at_once(
    monkeypatch: pytest.MonkeyPatch, answer_size: int
) -> None:
    monkeypatch.setattr(deltas, "BATCH", 5)
    monkeypatch.setattr(deltas, "BATCH_SIZE", answer_size)
    ours, theirs = MemoryBlockstore(), MemoryBlockstore()
    theirs.put(BLOCKS)
    tree = Directory(theirs)
    for number, block in enumerate(BLOCKS):
        tree.set(str(number), block.cid, len(block.data))
    recipe, running, most = tree.write().cid, 0, 0

    async def request(cids: Sequence[CID]) -> bytes:
        nonlocal running, most
        running += 1
        most = max(most, running)
        await asyncio.sleep(0)
        running -= 1
        return Recipes(theirs, theirs.has).pack(recipe, list(map(str, cids)))

    assert asyncio.run(Delta(ours, 2**20, request, ours.has).fetch(recipe))
    assert all(ours.has(block.cid) for block in BLOCKS)
    assert most == BATCHES_AT_ONCE
