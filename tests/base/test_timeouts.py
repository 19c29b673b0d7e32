"""The variable that changes time-outs, which are no setting of users."""

from __future__ import annotations

import json

import pytest
from tests.lib.timeouts import patient

from dpip import settings
from dpip.__main__ import main
from dpip.base.errors import UsageError
from dpip.base.timeouts import Timeouts


def loaded(text: str) -> Timeouts:
    return settings.load({"home": settings.find_home()}, {"DPIP_TIMEOUTS": text}).timeouts


def test_later_entries_replace_earlier_ones() -> None:
    assert loaded("") == Timeouts()
    assert loaded("probe=0.5") == Timeouts()._replace(probe=0.5)
    assert loaded("probe=0.5,all=7") == loaded("all=7")
    assert loaded("all=7, probe=0.5") == loaded("all=7")._replace(probe=0.5)


def test_all_changes_the_limits_but_no_delay() -> None:
    changed = loaded("all=7")
    assert (changed.hash_check, changed.probe, changed.build_cleanup) == (7, 7, 7)
    assert changed.page_retry == Timeouts().page_retry
    assert loaded("all=7,page_retry=7").page_retry == 7


@pytest.mark.parametrize("text", ["prboe=1", "probe", "probe=soon", "probe=-1", "all=nan"])
def test_a_mistake_is_not_ignored(text: str) -> None:
    with pytest.raises(UsageError, match="DPIP_TIMEOUTS: "):
        loaded(text)


def test_every_test_is_patient() -> None:
    assert settings.load().timeouts == patient()


def test_they_are_no_setting(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["config", "list", "--json"]) == 0
    assert "timeouts" not in json.loads(capsys.readouterr().out)
    assert main(["config", "set", "timeouts", "all=1"]) == 2
    assert "timeouts" not in settings.comparable(settings.load())
