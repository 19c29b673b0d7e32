from dpip.base.backoff import backoff


def test_delays_grow_up_to_the_longest() -> None:
    assert [backoff(n, first=0.5, longest=3) for n in range(1, 6)] == [0.5, 1, 2, 3, 3]
    assert [backoff(n, first=4, longest=99, factor=4) for n in range(1, 5)] == [4, 16, 64, 99]


def test_years_of_failures_do_not_overflow() -> None:
    assert backoff(10**6, first=0.001, longest=3600) == 3600
