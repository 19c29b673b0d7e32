"""A few seeds of `oracle.py`. `make oracle-air-gap` runs many."""

from __future__ import annotations

import pytest
from tests.air_gap.oracle import Story
from tests.air_gap.world import AirGap

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
FULL = (6, 7, 42, 57, 316)
"""With 7, uv locks again offline. With 316, an old pip gets a specifier with a pre-release."""


@pytest.mark.parametrize("seed", [19, *(pytest.param(x, marks=pytest.mark.full) for x in FULL)])
def test_a_snapshot_that_succeeds_also_installs(world: AirGap, seed: int) -> None:
    assert Story(world, seed).run()[-1] == "stored"
