from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.air_gap.world import AirGap


@pytest.fixture
def world(tmp_path: Path) -> Iterator[AirGap]:
    with AirGap(tmp_path) as world:
        yield world
