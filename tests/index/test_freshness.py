from __future__ import annotations

import dataclasses

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dpip.index.pages.freshness import (
    FreshnessDecision,
    FreshnessPolicy,
    PageState,
    decide,
    is_older,
    retry_delay,
)

POLICY = FreshnessPolicy(max_age=300, max_absent_age=20, first_delay=2, max_delay=120)
OFFLINE = dataclasses.replace(POLICY, offline=True)
STORED = PageState(confirmed_at=1000, stored=True)
ABSENT = PageState(confirmed_at=1000, absent=True)


@pytest.mark.parametrize(
    ("known", "now", "expected"),
    [
        (PageState(), 1000, FreshnessDecision.ASK),
        (STORED, 1000, FreshnessDecision.FRESH),
        (STORED, 1299.9, FreshnessDecision.FRESH),
        (STORED, 1300, FreshnessDecision.ASK),
        (STORED, 999, FreshnessDecision.ASK),
        (ABSENT, 1019, FreshnessDecision.ABSENT),
        (ABSENT, 1020, FreshnessDecision.ASK),
    ],
)
def test_page_is_requested_when_it_expires(
    known: PageState, now: float, expected: FreshnessDecision
) -> None:
    assert decide(known, now, POLICY) is expected


def test_upstream_is_not_asked_directly_after_a_failure() -> None:
    failed = dataclasses.replace(STORED, failures=1, failed_at=2000)
    assert decide(failed, 2001, POLICY) is FreshnessDecision.STALE
    assert decide(failed, 2002, POLICY) is FreshnessDecision.ASK
    assert decide(PageState(failures=1, failed_at=2000), 2001, POLICY) is FreshnessDecision.REFUSE


def test_offline_never_asks() -> None:
    assert decide(STORED, 1e9, OFFLINE) is FreshnessDecision.STALE
    assert decide(PageState(), 0, OFFLINE) is FreshnessDecision.REFUSE
    assert decide(ABSENT, 1000, OFFLINE) is FreshnessDecision.REFUSE


@given(st.integers(1, 10_000))
def test_retry_delay_has_a_maximum(failures: int) -> None:
    assert retry_delay(failures, POLICY) <= retry_delay(failures + 1, POLICY) <= POLICY.max_delay


@given(st.floats(0, 1e10), st.floats(0, 1e10), st.integers(0, 50), st.booleans())
def test_upstream_is_eventually_asked_again(
    confirmed: float, now: float, failures: int, stored: bool
) -> None:
    known = PageState(confirmed, stored, not stored, failed_at=now, failures=failures)
    later = max(now, confirmed) + POLICY.max_delay + POLICY.max_age
    assert decide(known, later, POLICY) is FreshnessDecision.ASK


@pytest.mark.parametrize(
    ("before", "serial", "empty", "older"),
    [
        (None, None, True, False),
        (None, 5, False, False),
        (7, 6, False, True),
        (7, 7, False, False),
        (7, 8, True, False),
        (7, None, False, False),
        (7, None, True, True),
    ],
)
def test_outdated_pages(before: int | None, serial: int | None, empty: bool, older: bool) -> None:
    assert is_older(before, serial, empty=empty) is older
