"""Size limit of the store: the least recently used archives are removed."""

from __future__ import annotations

import pytest
from tests.archives import made
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.disk.checks import check
from tests.ipfs.disk.conftest import Adder, Clock

from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.archives import Archive, Archives
from dpip.ipfs.disk.pins import Pins

TEXT = 40_000


@pytest.fixture
def several(add: Adder, clock: Clock) -> list[Archive]:
    """Six different archives, used on consecutive days, the last one a day ago."""
    found = []
    for n in range(6):
        data = made.wheel({f"demo/{n}.txt": made.text(n, TEXT)})
        found.append(add(data, f"demo-{n}-py3-none-any.whl"))
        clock.now += 86400
    return found


def left(archives: Archives) -> set[str]:
    return {one.filename[5] for one in archives.listing()}


def test_least_recently_used_archives_are_removed(
    several: list[Archive], archives: Archives, clock: Clock
) -> None:
    archives.touch([several[0].sha256, "0" * 64])
    clock.now += 3600
    full = size_limit.store_size(archives)
    told: list[str] = []
    done = size_limit.enforce_limit(archives, full // 2, forget=told.append)
    assert done.size == size_limit.store_size(archives) <= full // 2
    assert done.freed == full - done.size
    gone = {str(n) for n in range(6)} - left(archives)
    assert gone == {str(n + 1) for n in range(done.removed)}
    assert told == [several[int(n)].sha256 for n in sorted(gone)]
    assert size_limit.enforce_limit(archives, full // 2).removed == 0
    assert not list(check(archives))


def test_nothing_is_removed_below_the_limit(several: list[Archive], archives: Archives) -> None:
    assert size_limit.enforce_limit(archives, 0).removed == 0
    assert size_limit.enforce_limit(archives, size_limit.store_size(archives)).removed == 0
    assert size_limit.plan_removal(archives, size_limit.store_size(archives)).archives == []
    assert len(left(archives)) == 6


def test_pinned_spared_and_used_archives_are_kept(
    several: list[Archive], archives: Archives, clock: Clock
) -> None:
    Pins(archives.store).add(several[1].root, "mine")
    archives.touch([several[3].sha256])
    size_limit.enforce_limit(archives, 1, spared={several[2].sha256})
    assert left(archives) == {"1", "2", "3"}
    for archive in several[1:4]:
        assert archives.open(archive.sha256).size


def test_enforce_does_what_plan_returns(several: list[Archive], archives: Archives) -> None:
    room = size_limit.store_size(archives) // 2
    planned = size_limit.plan_removal(archives, room)
    assert len(left(archives)) == 6
    assert size_limit.enforce_limit(archives, room).removed == len(planned.archives) > 0


def test_recent_garbage_does_not_remove_archives(
    several: list[Archive], archives: Archives
) -> None:
    full = size_limit.store_size(archives)
    fill(archives.store, [made.text(99, 10 * TEXT)])
    assert size_limit.store_size(archives) > full * 1.2
    assert size_limit.enforce_limit(archives, int(full * 1.2)).removed == 0


def test_archive_used_after_planning_is_kept(
    several: list[Archive], archives: Archives, monkeypatch: pytest.MonkeyPatch
) -> None:
    planned = size_limit.plan_removal(archives, 1)
    archives.touch([several[4].sha256])
    monkeypatch.setattr(size_limit, "plan_removal", lambda *_, **__: planned)
    told: list[str] = []
    size_limit.enforce_limit(archives, 1, forget=told.append)
    assert left(archives) == {"4"}
    assert several[4].sha256 not in told
    assert not list(check(archives))


def test_archive_larger_than_the_limit_does_not_remove_others(
    several: list[Archive], add: Adder, archives: Archives, clock: Clock
) -> None:
    full = size_limit.store_size(archives)
    add(made.wheel({"demo/big.txt": made.text(7, 20 * TEXT)}), "demo-B-py3-none-any.whl")
    clock.now += 86400
    size_limit.enforce_limit(archives, int(full * 1.2))
    assert left(archives) == set("012345")
