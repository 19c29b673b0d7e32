"""The tools that compare all indexes get the same packages behind the air gap."""

from __future__ import annotations

import pytest
from tests.air_gap.projects import INSTALL, LOCK, SOURCES, THROUGH_DPIP, Dependency, project
from tests.air_gap.world import World

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


@pytest.mark.parametrize("tool", ["pip", "pdm"])
def test_an_old_copy_on_pytorchs_index_is_not_taken(world: World, tool: str) -> None:
    connected = world.connected("connected")
    connected.write(
        project(tool, SOURCES["second index"], SOURCES["private index"], Dependency("rug"))
    )
    connected.run(f"{LOCK[tool]}; {INSTALL[tool]}; dpip prefetch")
    connected.run("dpip snapshot create --include-private -o ../../a.car")
    closed = world.closed("closed")
    closed.write(connected.files())
    closed.run("dpip snapshot use --include-private ../../a.car; dpip prefetch --check")
    closed.run(f"{THROUGH_DPIP[tool]}; dpip prefetch --check")
    assert "bulb 2.0 by PyPI" in closed.installed()
    assert closed.installed() == connected.installed()
