"""A sample of the random schedules; `make simulate-koi` runs a thousand."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests import schedules

from koinode.network.upkeep import Upkeep

if TYPE_CHECKING:
    from pathlib import Path

REGRESSIONS = {
    "first contact is rebuilt twice": 8,
    "first contact is rebuilt before it answers": 12,
    "provider lacks the profile of the subscriber": 19,
    "successor forgets a note before anybody subscribes": 48,
    "provider loses an approved subscription": 82,
    "node that forwarded a note is rebuilt": 336,
}


@pytest.mark.parametrize("seed", REGRESSIONS.values(), ids=list(REGRESSIONS))
def test_schedule_converges(tmp_path: Path, seed: int) -> None:
    schedules.run(seed, tmp_path)


def test_schedule_reports_a_network_that_does_not_repair_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Upkeep, "check", lambda _: None)
    with pytest.raises(schedules.DivergedError, match="lacks"):
        schedules.run(8, tmp_path)
