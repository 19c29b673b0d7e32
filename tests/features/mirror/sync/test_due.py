from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dpip.features.mirror.sync.due import (
    MIN_CONFIRMATIONS,
    FollowedProject,
    PageSummary,
    SyncItem,
    compare,
    is_absence_confirmed,
    judge_page,
    retry_delay,
)
from dpip.simple.model import ProjectEntry

NOW = 1000.0


def due(known: list[FollowedProject], *listed: tuple[str, int | None]) -> list[SyncItem]:
    entries = [ProjectEntry(name, serial) for name, serial in listed]
    return list(compare(known, entries, recheck_before=NOW))


@pytest.mark.parametrize(
    ("known", "listed", "expected"),
    [
        ([], [("a", 5)], [SyncItem("a", 5)]),
        ([FollowedProject("a", 5, NOW)], [("a", 5)], []),
        ([FollowedProject("a", 5, NOW)], [("a", 6)], [SyncItem("a", 6)]),
        ([FollowedProject("a", 6, NOW)], [("a", 5)], []),
        ([FollowedProject("a", None, NOW)], [("a", 5)], [SyncItem("a", 5)]),
        ([FollowedProject("a", 5, NOW + 1)], [("a", None)], []),
        ([FollowedProject("a", 5, NOW - 1)], [("a", None)], [SyncItem("a")]),
        ([FollowedProject("a", None, NOW - 1, due_at=NOW + 9)], [("a", None)], []),
        (
            [FollowedProject("a", 5, NOW)],
            [("b", 6)],
            [SyncItem("a", 5, listed=False), SyncItem("b", 6)],
        ),
        ([FollowedProject("a", 5, NOW, listed=False)], [], [SyncItem("a", 5, listed=False)]),
        ([FollowedProject("a", 5, NOW, listed=False, due_at=NOW + 9)], [], []),
        ([FollowedProject("a", 5, NOW, listed=False)], [("a", 5)], [SyncItem("a", 5)]),
        ([], [("A.b", 1), ("a-b", 1)], [SyncItem("a-b", 1)]),
    ],
)
def test_compare_with_the_project_list(
    known: list[FollowedProject], listed: list[tuple[str, int | None]], expected: list[SyncItem]
) -> None:
    assert due(known, *listed) == expected


names = st.text("abc", min_size=1, max_size=3)
serials = st.dictionaries(names, st.integers(1, 9))


@given(serials, serials)
def test_exactly_the_differences_are_due(ours: dict[str, int], theirs: dict[str, int]) -> None:
    known = [FollowedProject(name, serial, NOW) for name, serial in sorted(ours.items())]
    found = {one.name: one for one in due(known, *sorted(theirs.items()))}
    newer = {name for name, serial in theirs.items() if serial > ours.get(name, 0)}
    assert found.keys() == newer | (ours.keys() - theirs.keys())
    assert all(one.listed == (name in theirs) for name, one in found.items())


GOOD = PageSummary(5, empty=False)


@pytest.mark.parametrize(
    ("before", "answer", "target", "failures", "used", "settled"),
    [
        (None, PageSummary(5, False), 5, 0, True, True),
        (None, PageSummary(None, True), None, 0, True, True),
        (GOOD, PageSummary(6, False), 6, 0, True, True),
        # Newer than the stored page but older than the list: accept it, and request it again.
        (GOOD, PageSummary(6, False), 7, 0, True, False),
        # Older than the stored page: refuse it.
        (GOOD, PageSummary(4, False), 6, 99, False, False),
        # A missing serial is unknown, not zero.
        (GOOD, PageSummary(None, False), 6, 0, True, True),
        # An empty page without a serial must be confirmed.
        (GOOD, PageSummary(None, True), 6, 0, False, False),
        (GOOD, PageSummary(None, True), 6, MIN_CONFIRMATIONS - 1, True, True),
        # With a newer serial it is accepted at once.
        (GOOD, PageSummary(6, True), 6, 0, True, True),
        (GOOD, PageSummary(5, True), 6, 9, False, False),
    ],
)
def test_which_pages_are_accepted(
    before: PageSummary | None,
    answer: PageSummary,
    target: int | None,
    failures: int,
    *,
    used: bool,
    settled: bool,
) -> None:
    judgement = judge_page(before, answer, target, failures)
    assert judgement.accept is used
    assert (not judgement.problem) is settled


def test_contradictory_404_must_be_confirmed() -> None:
    assert is_absence_confirmed(listed=False, existed=True, failures=0)
    assert is_absence_confirmed(listed=True, existed=False, failures=0)
    assert not is_absence_confirmed(listed=True, existed=True, failures=0)
    assert is_absence_confirmed(listed=True, existed=True, failures=MIN_CONFIRMATIONS - 1)


def test_retry_delays_double_up_to_the_maximum() -> None:
    assert [retry_delay(n) for n in (1, 2, 3, 4, 13, 5000)] == [1, 2, 4, 8, 3600, 3600]
