"""Property test: the size limit and pins are respected in any order of operations."""

from __future__ import annotations

import hashlib
import tempfile
from pathlib import Path

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.archives import made
from tests.ipfs.conformance.archive_store import put
from tests.ipfs.disk.checks import check
from tests.ipfs.disk.conftest import Clock

from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.pins import Pins
from dpip.ipfs.disk.store import DiskBlockstore

DAY = 86400
STEPS = st.lists(
    st.tuples(st.sampled_from(["add", "pin", "spare", "use", "wait", "apart"]), st.integers(0, 5)),
    min_size=4,
    max_size=14,
)
WHEELS = [
    # Neighbours share half of their content.
    made.wheel({"demo/a.txt": made.text(n // 2, 30_000), "demo/b.txt": made.text(90 + n, 30_000)})
    for n in range(6)
]
HASHES = [hashlib.sha256(one).hexdigest() for one in WHEELS]


@settings(max_examples=15, deadline=None, suppress_health_check=list(HealthCheck))
@given(steps=STEPS, share=st.floats(0.05, 1.2))
def test_limit_and_pins_are_respected(steps: list[tuple[str, int]], share: float) -> None:
    with tempfile.TemporaryDirectory() as name:
        clock = Clock()
        store = DiskBlockstore(Path(name) / "blocks", clock=clock)
        try:
            _story(Archives(store), clock, steps, share)
        finally:
            store.close()


def _story(archives: Archives, clock: Clock, steps: list[tuple[str, int]], share: float) -> None:
    pinned, spared = _played(archives, clock, steps)
    clock.now += DAY
    stored = {one.sha256 for one in archives.listing()}
    told: list[str] = []
    room = max(1, int(size_limit.store_size(archives) * share))
    done = size_limit.enforce_limit(archives, room, spared=spared, forget=told.append)
    left = {one.sha256 for one in archives.listing()}
    assert (pinned | spared) & stored <= left
    assert sorted(told) == sorted(stored - left)
    assert done.size == size_limit.store_size(archives)
    assert done.size <= room or left == (pinned | spared) & stored
    for sha256 in left:
        assert hashlib.sha256(archives.open(sha256).read()).hexdigest() == sha256
    assert not list(check(archives))


def _played(
    archives: Archives, clock: Clock, steps: list[tuple[str, int]]
) -> tuple[set[str], set[str]]:
    """Execute the steps; return the hashes of pinned and of spared archives."""
    pinned, spared = set[str](), set[str]()
    for step, n in [("add", 0), *steps]:
        archive = archives.find(HASHES[n])
        if step == "wait":
            clock.now += DAY
        elif step == "spare":
            spared.add(HASHES[n])
        elif step == "add":
            put(archives.files, WHEELS[n], f"demo-{n}-py3-none-any.whl")
            archives.add(HASHES[n])
        elif archive is not None and step == "pin":
            Pins(archives.store).add(archive.root, "mine")
            pinned.add(archive.sha256)
        elif archive is not None and step == "use":
            archives.touch([archive.sha256])
        elif step == "apart":
            size_limit.trim(archives, 0)
    return pinned, spared
