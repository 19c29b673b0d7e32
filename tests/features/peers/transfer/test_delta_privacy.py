from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from dpip.features.peers.transfer.deltas import Delta, Recipes
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.unixfs.directory import Directory

GUESS = Block(CID.of(b"password = 1234"), b"password = 1234")


@pytest.mark.parametrize("is_public", [False, True])
def test_a_peer_cannot_confirm_a_guess_at_a_private_block(*, is_public: bool) -> None:
    ours, theirs = MemoryBlockstore(), MemoryBlockstore()
    for store in (ours, theirs):
        store.put([GUESS])
    bait = Directory(theirs)
    bait.set("guess", GUESS.cid, len(GUESS.data))
    recipe, requested = bait.write().cid, list[CID]()

    async def request(cids: Sequence[CID]) -> bytes:
        requested.extend(cids)
        return Recipes(theirs, theirs.has).pack(recipe, list(map(str, cids)))

    def has(cid: CID) -> bool:
        return ours.has(cid) and (is_public or cid != GUESS.cid)

    assert asyncio.run(Delta(ours, 2**20, request, has).fetch(recipe))
    assert (GUESS.cid in requested) != is_public
