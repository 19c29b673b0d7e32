"""When a server applies the team's pins again, and which of them it checks."""

from __future__ import annotations

import pytest

from dpip.base.errors import DpipError
from dpip.features.servers.pin_follower import Attempt, is_attempt_due, pins_to_check
from dpip.features.servers.team_pins import PinFailure, PinState
from dpip.ipfs import CID
from dpip.ipfs.disk import ContentPin

LAMP, DESK = (ContentPin(CID.parse("f01551220" + "0" * 64), name) for name in ("lamp", "desk"))
TABLE = {LAMP: PinState(holds=True, at=1), DESK: PinState(holds=True, at=1)}
SUCCESS = Attempt(TABLE, [], ended_at=100, all_checked_at=0)
FAILURE = SUCCESS._replace(failures=[PinFailure(DESK, DpipError("the bucket is down"))])


@pytest.mark.parametrize(
    ("last", "table", "now", "is_due", "to_check"),
    [
        (None, TABLE, 0, True, set()),
        (SUCCESS, TABLE, 200, False, set()),
        (SUCCESS, TABLE | {LAMP: PinState(holds=True, at=2)}, 101, True, {LAMP}),
        (SUCCESS, TABLE, 600, True, {LAMP, DESK}),
        (FAILURE, TABLE, 101, False, {DESK}),
        (FAILURE, TABLE, 105, True, {DESK}),
    ],
)
def test_the_next_attempt(
    last: Attempt | None,
    table: dict[ContentPin, PinState],
    now: float,
    is_due: bool,
    to_check: set[ContentPin],
) -> None:
    assert is_attempt_due(last, table, now) == is_due
    assert pins_to_check(last, table, now) == to_check
