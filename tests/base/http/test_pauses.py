"""The pause that all requests to a host share."""

from __future__ import annotations

import time
from email.utils import formatdate

import pytest

from dpip.base.http.pauses import LONGEST_PAUSE, Pause, Pauses, requested_pause, retry_after


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("30", 30),
        (" 0 ", 0),
        ("9" * 5000, LONGEST_PAUSE),
        ("Sun, 06 Nov 1994 08:49:37 GMT", 0),
        ("Fri, 31 Dec 9999 23:59:59 GMT", LONGEST_PAUSE),
        ("", None),
        ("-1", None),
        ("²", None),
        ("soon", None),
    ],
    ids=lambda value: str(value)[:30],
)
def test_retry_after_has_seconds_or_a_date(header: str, seconds: float | None) -> None:
    assert retry_after(header) == seconds


def test_a_date_is_counted_from_now(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "time", lambda: 1_000_000_000.0)
    assert retry_after(formatdate(1_000_000_040, usegmt=True)) == 40


@pytest.mark.skipif(not hasattr(time, "tzset"), reason="the time zone cannot be changed")
@pytest.mark.parametrize("date", ["Sun Sep  9 01:47:20 2001", "Sun, 09 Sep 2001 01:47:20 -0000"])
def test_a_date_without_a_zone_is_not_local_time(date: str) -> None:
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "time", lambda: 1_000_000_000.0)
            patch.setenv("TZ", "EST5")
            time.tzset()
            assert retry_after(date) == 40
    finally:
        time.tzset()


def test_refusals_of_parallel_requests_are_one_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)
    pause = Pause()
    for seconds in (30, 29, *[None] * 10):
        pause.begin(seconds)
    pause.note_answer()
    assert pause.remaining() == 30
    # Without a length, the second pause in a row takes two seconds.
    monkeypatch.setattr(time, "monotonic", lambda: 130.0)
    pause.begin(None)
    assert pause.remaining() == 2


def test_pauses_without_a_length_grow_until_an_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    now, pause, lengths = 0.0, Pause(), []
    monkeypatch.setattr(time, "monotonic", lambda: now)
    for _ in range(6):
        pause.begin(None)
        lengths.append(pause.remaining())
        now += pause.remaining()
    assert lengths == [1, 2, 4, 8, 15, 15]
    pause.note_answer()
    pause.begin(None)
    assert pause.remaining() == 1


def test_each_host_and_each_set_of_credentials_has_its_own_pause() -> None:
    pauses = Pauses()
    pauses.of("index.example", "alice").begin(30)
    assert pauses.of("index.example", "alice").remaining() > 0
    assert pauses.of("index.example", "bob").remaining() == 0
    assert pauses.of("files.example", "alice").remaining() == 0


@pytest.mark.parametrize(
    ("status", "headers", "seconds"),
    [
        (429, {"retry-after": "30"}, 30),
        (429, {}, 0),
        (503, {"retry-after": "30"}, 30),
        (503, {}, None),
        (500, {"retry-after": "30"}, None),
        (503, {"retry-after": "1", "dpip-error": "upstream-unavailable"}, None),
        (503, {"retry-after": "30", "dpip-error": "host-busy"}, 30),
    ],
)
def test_which_responses_ask_for_a_pause(
    status: int, headers: dict[str, str], seconds: float | None
) -> None:
    assert requested_pause(status, headers) == seconds
