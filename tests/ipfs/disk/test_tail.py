"""What a crash or a power failure leaves at the end of a pack."""

from __future__ import annotations

import random
import shutil
from typing import TYPE_CHECKING

import pytest
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.disk.checks import check

from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.store import DiskBlockstore

if TYPE_CHECKING:
    from pathlib import Path


def test_pack_and_commit_are_synced_before_a_write_returns(
    disk: DiskBlockstore, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps: list[str] = []
    monkeypatch.setattr("dpip.ipfs.disk.packs.sync", lambda *_, **__: steps.append("pack"))
    disk.index._writer.set_trace_callback(steps.append)
    fill(disk, [b"block"])
    disk.index._writer.set_trace_callback(None)
    assert [step for step in steps if step in {"pack", "COMMIT"}] == ["pack", "COMMIT"]
    assert disk.index._writer.execute("PRAGMA synchronous").fetchone() == (2,), "FULL"


@pytest.mark.parametrize("cut", [1, 16, 40, 2000, 10**6])
def test_a_write_without_its_commit_is_undone(tmp_path: Path, cut: int) -> None:
    """The power fails when the pack has all or a part of a frame, and the index nothing of it."""
    noise, folder = random.Random(6).randbytes(3000), tmp_path / "store"
    store = DiskBlockstore(folder)
    (whole,) = fill(store, [b"whole"])
    store.close()
    shutil.copytree(folder, tmp_path / "crashed")
    store = DiskBlockstore(folder)
    pack = store.packs.path(1)
    end = pack.stat().st_size
    (part,) = fill(store, [noise])
    store.close()
    (tmp_path / "crashed" / "packs" / pack.name).write_bytes(pack.read_bytes()[: end + cut])
    store = DiskBlockstore(tmp_path / "crashed")
    assert (store.has(whole), store.has(part)) == (True, False)
    (after,) = fill(store, [b"after"])
    assert noise[:1000] not in store.packs.path(1).read_bytes()
    fill(store, [noise])
    assert [store.get(cid) for cid in (whole, after, part)] == [b"whole", b"after", noise]
    assert list(check(Archives(store))) == []
    store.close()
