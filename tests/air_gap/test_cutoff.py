"""With `exclude-newer`, pdm accepts no file without an upload time, not even a locked one."""

from __future__ import annotations

import pytest
from tests.air_gap.projects import SOURCES, project
from tests.air_gap.world import AirGap
from tests.lib.wheels import Wheel

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


def test_a_pdm_project_with_a_cutoff_crosses(world: AirGap) -> None:
    # The build of the source archive needs saw, and must not get this one.
    world.pypi.wheels.append(Wheel("saw", "2.0", "PyPI", uploaded="2022-01-01T12:00:00Z"))
    text = project("pdm", SOURCES["PyPI"], SOURCES["source archive"])["pyproject.toml"]
    connected = world.connected("connected")
    connected.write({"pyproject.toml": f"{text}resolution.exclude-newer = '2022-01-01'\n"})
    connected.run("pdm install; dpip snapshot create -o ../../a.car")
    closed = world.closed("closed")
    closed.write(connected.files())
    closed.run("dpip snapshot use ../../a.car")
    # This command could have written a lock file, but has not.
    assert "dpip: warning" not in closed.run("dpip run -- pdm install")
    assert closed.installed() == connected.installed()
