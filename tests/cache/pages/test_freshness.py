from __future__ import annotations

import dataclasses
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dpip.cache.pages.freshness import (
    FreshnessDecision,
    FreshnessPolicy,
    PageState,
    decide,
    is_older,
    retry_delay,
)
from dpip.simple.page import Freshness, PageRequest

RECENT = PageRequest("lamp")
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
    assert decide(RECENT, known, now, POLICY) is expected


def test_upstream_is_not_asked_directly_after_a_failure() -> None:
    failed = dataclasses.replace(STORED, failures=1, failed_at=2000)
    assert decide(RECENT, failed, 2001, POLICY) is FreshnessDecision.BACK_OFF
    assert decide(RECENT, failed, 2002, POLICY) is FreshnessDecision.ASK
    assert (
        decide(RECENT, PageState(failures=1, failed_at=2000), 2001, POLICY)
        is FreshnessDecision.BACK_OFF
    )


def test_offline_never_asks() -> None:
    assert decide(RECENT, STORED, 1e9, OFFLINE) is FreshnessDecision.OFFLINE
    assert decide(RECENT, PageState(), 0, OFFLINE) is FreshnessDecision.OFFLINE
    assert decide(RECENT, ABSENT, 1000, OFFLINE) is FreshnessDecision.OFFLINE


@pytest.mark.parametrize(
    ("request_", "change", "has_credentials", "is_fresh"),
    [
        (RECENT, {}, False, True),
        (RECENT, {}, True, False),
        (RECENT, {"index_max_age": 5}, False, False),
        (RECENT, {"is_index_answering": False}, False, False),
        (PageRequest("lamp", Freshness.CONFIRMED), {}, False, False),
        (PageRequest("lamp", Freshness.CONFIRMED, confirmed_since=1000), {}, True, True),
        (PageRequest("lamp", Freshness.CONFIRMED, confirmed_since=1001), {}, False, False),
    ],
)
def test_a_tool_gets_only_what_its_own_cache_could_have_given_it(
    request_: PageRequest, change: dict[str, Any], has_credentials: bool, is_fresh: bool
) -> None:
    known = dataclasses.replace(STORED, index_max_age=600, is_index_answering=True)
    policy = FreshnessPolicy.for_tool(300, has_credentials=has_credentials, offline=False)
    decision = decide(request_, dataclasses.replace(known, **change), 1010, policy)
    assert decision is (FreshnessDecision.FRESH if is_fresh else FreshnessDecision.ASK)


@given(st.integers(1, 10_000))
def test_retry_delay_has_a_maximum(failures: int) -> None:
    assert retry_delay(failures, POLICY) <= retry_delay(failures + 1, POLICY) <= POLICY.max_delay


@given(st.floats(0, 1e10), st.floats(0, 1e10), st.integers(0, 50), st.booleans())
def test_upstream_is_eventually_asked_again(
    confirmed: float, now: float, failures: int, stored: bool
) -> None:
    known = PageState(confirmed, stored, not stored, failed_at=now, failures=failures)
    later = max(now, confirmed) + POLICY.max_delay + POLICY.max_age
    assert decide(RECENT, known, later, POLICY) is FreshnessDecision.ASK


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
