"""Types of arguments."""

from __future__ import annotations

import time
from datetime import UTC, datetime

import pytest
from tests.lib.systems import not_on_windows

from dpip.__main__ import main
from dpip.base.errors import UsageError
from dpip.cli import arguments
from dpip.resolver import dates
from dpip.resolver.search.request import NEVER

DAY = 86400


@pytest.mark.parametrize(
    ("text", "days"),
    [
        ("7 days", 7), ("7d", 7), ("P7D", 7), ("1 week", 7), ("P1W", 7), ("1 week 2 days", 9),
        ("36 hours", 1.5), ("PT36H", 1.5), ("P1DT12H", 1.5),
    ],
)  # fmt: skip
def test_an_age_is_a_time_before_now(text: str, days: float) -> None:
    for read in (dates.date, dates.pip_date):
        assert 0 <= time.time() - days * DAY - read(text) < 3700


@not_on_windows("a process cannot change its time zone on Windows")
def test_a_date_includes_the_day_but_not_for_pip(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    day = datetime(2026, 11, 20, tzinfo=UTC).timestamp()
    assert dates.date("2026-11-20") == day + DAY
    assert dates.pip_date("2026-11-20") == day
    assert dates.date("2026-11-20T08:00:00+01:00") == day + 7 * 3600
    assert dates.package_date("A_b=2026-11-20") == ("a-b", day + DAY)
    assert dates.package_date("a=false") == dates.package_date("a=0 days") == ("a", NEVER)
    monkeypatch.setenv("TZ", "PST8")
    time.tzset()
    assert dates.date("2026-11-20") == day + DAY + 8 * 3600
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize("text", ["soon", "", "7", "days", "P", "P1M", "-7 days", "2026-13-01"])
def test_other_strings_are_no_dates(text: str) -> None:
    with pytest.raises(UsageError, match="invalid date"):
        dates.date(text)


@pytest.mark.parametrize(
    ("text", "version"), [("39", "3.9"), ("312", "3.12"), ("3", "3.0"), ("3.12.4", "3.12.4")]
)
def test_python_versions_are_written_as_for_pip(text: str, version: str) -> None:
    assert arguments.python_version(text) == version


@pytest.mark.parametrize("grace", ["inf", "1e300", "-5"])
def test_seconds_that_no_clock_can_use_are_refused(
    grace: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["store", "gc", f"--grace={grace}"])
    assert "between 0 and 100 years" in capsys.readouterr().err
