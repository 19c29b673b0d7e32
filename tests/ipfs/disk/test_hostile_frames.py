"""Damaged frames that the fuzzer has once found."""

from __future__ import annotations

import pytest

from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID
from dpip.ipfs.disk import frames
from dpip.ipfs.errors import Damaged


def test_frame_with_a_huge_claimed_size_uses_no_memory() -> None:
    good = frames.encode([Block(CID.of(b"text" * 5000), b"text" * 5000)])
    at = frames.decode(good).data_at
    claimed = b"\x28\xb5\x2f\xfd\xe0" + (2**60).to_bytes(8, "little")
    with pytest.raises(Damaged):
        frames.blocks(good[:at] + claimed + good[at + len(claimed) :])


def test_a_frame_without_a_header_is_damaged() -> None:
    with pytest.raises(Damaged):
        frames.blocks(b"dpf1" + bytes(5000))
