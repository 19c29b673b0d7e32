from __future__ import annotations

from dpip.features.peers.transfer.hedging import (
    MAX_SAMPLE,
    MIN_RATE,
    MIN_SAMPLE,
    RateMeter,
    is_too_slow,
    sample_size,
)


def test_rate_is_judged_once_in_each_period() -> None:
    meter = RateMeter(period=2.0, since=10.0, mark=100)
    assert meter.low_rate(100, 0, 11.9) is None
    assert meter.low_rate(300, 0, 12.0) == 100
    assert meter.low_rate(300, 0, 13.0) is None
    assert meter.low_rate(300 + 2 * MIN_RATE, 0, 14.0) is None
    assert meter.slow_periods == 1


def test_large_file_needs_a_higher_rate() -> None:
    assert RateMeter(1.0, 0.0).low_rate(MIN_RATE, 10**6, 1.0) is None
    assert RateMeter(1.0, 0.0).low_rate(MIN_RATE, 10**9, 1.0) == MIN_RATE


def test_progress_that_goes_back_and_forth_counts_once() -> None:
    meter = RateMeter(1.0, 0.0)
    assert meter.low_rate(MIN_RATE, 0, 1.0) is None
    assert meter.low_rate(0, 0, 2.0) == -MIN_RATE
    assert meter.low_rate(MIN_RATE, 0, 3.0) == 0


def test_source_as_slow_as_the_next_one_is_kept() -> None:
    assert not is_too_slow(1000, 1000)
    assert not is_too_slow(1000, 0)
    assert is_too_slow(1000, 4000)


def test_sample_grows_with_the_file() -> None:
    assert [sample_size(size) for size in (0, 10**9, 10**12)] == [MIN_SAMPLE, 2 * 10**6, MAX_SAMPLE]
