"""What has installed yesterday installs today, also for poetry and from a pruned bucket."""

from __future__ import annotations

import pytest
from tests.air_gap.projects import SOURCES, project
from tests.air_gap.world import DESK, VASE, AirGap
from tests.lib.timeouts import expiring
from tests.lib.wheels import Wheel

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(600)]


@pytest.mark.parametrize(
    "remaining", [[], [Wheel("desk", "2.0", "PyPI")]], ids=["project", "release"]
)
def test_poetry_installs_a_deleted_release_unless_it_is_blocked(
    world: AirGap, remaining: list[Wheel]
) -> None:
    machine = world.connected("laptop")
    # Otherwise the node would reuse for two seconds the page that still has the release.
    machine.environ |= expiring(confirmed_page=0)
    machine.write(project("poetry", SOURCES["PyPI"]))
    machine.run("dpip run -- poetry install")
    world.pypi.wheels.remove(DESK)
    world.pypi.wheels += remaining
    machine.start_afresh()
    machine.run("poetry install", fails=True)
    assert "deleted" in machine.run("dpip run -- poetry install")
    assert machine.installed() == {"desk 1.0 by PyPI"}

    machine.start_afresh()
    machine.run("dpip block desk==1.0 --why steals")
    assert "steals" in machine.run("dpip run -- poetry install", fails=True)


def test_a_pruned_nightly_installs_by_its_url_once_it_is_pinned(world: AirGap) -> None:
    machine = world.connected("laptop")
    machine.write(project("pip", SOURCES["URL"]))
    machine.run("dpip install -r requirements.txt")
    world.pytorch.wheels.remove(VASE)
    machine.start_afresh()
    hint = machine.run("dpip install -r requirements.txt", fails=True).rpartition("run `")[2]
    assert hint.startswith("dpip store pin")
    machine.run(f"{hint.partition('`')[0]}; dpip install -r requirements.txt")
    assert machine.installed() == {"vase 1.0+cpu by a nightly build"}


def test_a_deleted_release_is_packed_by_its_lock(world: AirGap) -> None:
    machine = world.connected("laptop")
    machine.write(project("uv", SOURCES["PyPI"]))
    machine.run("dpip run -- uv sync")
    world.pypi.wheels.remove(DESK)
    pack = "dpip pack -r pyproject.toml -m desk --python-version 3.12 --refresh -o app.pyz"
    machine.run(f"{pack} --no-lock", fails=True)
    assert "includes desk" in machine.run(pack)
