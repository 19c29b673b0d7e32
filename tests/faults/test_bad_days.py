"""A team's server and a member go through random days, good and bad, and nothing is lost.

Hypothesis chooses the steps. The test uses only commands, HTTP and the files on the disk, as an
operator does, and keeps a small model of what the server and the member have promised. Upstream has
a stranger's release 99.0 under each private name, so any slip would be served.
"""

from __future__ import annotations

import pytest
from tests.faults.bad_days import (
    go_through_days,
)


@pytest.mark.process
@pytest.mark.timeout(600)
@pytest.mark.full_except("3")
@pytest.mark.parametrize("examples", [3, 8])
def test_nothing_is_lost_on_a_few_bad_days(examples: int) -> None:
    go_through_days(examples, steps=25)


@pytest.mark.long
@pytest.mark.timeout(7200)
def test_nothing_is_lost_on_many_bad_days() -> None:
    go_through_days(examples=100, steps=50)
