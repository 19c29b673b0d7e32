from __future__ import annotations

import time
from pathlib import Path

from dpip.ipfs.cid import CID
from dpip.ipfs.disk.lost_index import reindex
from dpip.ipfs.disk.pins import _DROP_NAMED, ContentPin, Pins
from dpip.ipfs.disk.store import DiskBlockstore

ONE, TWO = CID.of(b"one"), CID.of(b"two")


def test_pins_are_removed_by_name_through_the_index(tmp_path: Path) -> None:
    store = DiskBlockstore(tmp_path)
    pins = Pins(store)
    for cid in (ONE, TWO):
        pins.add(cid, "archive")
        pins.add(cid, "part")
    pins.replace("index", ONE)
    pins.replace("index", TWO)
    pins.clear("part")
    pins.clear("never")
    expected = {ContentPin(ONE, "archive"), ContentPin(TWO, "archive"), ContentPin(TWO, "index")}
    assert set(pins) == expected
    plan = store.index.read(f"EXPLAIN QUERY PLAN {_DROP_NAMED}", "index")
    assert "named_pins" in str(plan)
    store.close()
    store = reindex(tmp_path, time.time)
    assert set(Pins(store)) == expected
    store.close()
