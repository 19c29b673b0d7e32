"""What only a real run shows crosses the gap, as long as the rules allow it."""

from __future__ import annotations

import re

import pytest
from tests.air_gap.projects import SOURCES, project
from tests.air_gap.random_cases import PublicIndex, old_wheel, source_archive
from tests.air_gap.world import PASSWORD, Machine, World, sources_of
from tests.parity.indexes import Wheel
from tests.parity.network import COMPANY, FORGE, PUBLIC, PUBLIC_FILES, Response
from tests.programs import ROOT

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(600)]
CAR = "dpip snapshot create -o ../../a.car"
HOUSE = "dpip snapshot create --format wheelhouse -o ../../house"


def advice_in(output: str) -> str:
    [command] = re.findall("`(dpip prefetch --build[^`]*)`", output)
    return str(command)


def pins_in(world: World, name: str = "requirements.txt") -> list[str]:
    return re.findall(r"(?m)^\S+==\S+", (world.folder / "house" / name).read_text())


def with_hidden_needs(world: World) -> tuple[Machine, PublicIndex]:
    """Only the build of `lamp` shows that it asks for `glue`, and that it requires `desk`."""
    index, built = PublicIndex(), old_wheel("lamp", "1.0", requires=["desk"])
    index.add("lamp", source_archive(built, hides_dependencies=True, asked=["glue"], saws=("1.0",)))
    for name in ("desk", "glue", "saw"):
        index.add(name, old_wheel(name, "1.0"))
    world.network.hosts |= dict.fromkeys((PUBLIC, PUBLIC_FILES), index)
    return world.connected("connected"), index


def test_a_recorded_command_shows_the_dependencies_of_a_source_archive(world: World) -> None:
    connected, index = with_hidden_needs(world)
    said = connected.run(f"echo lamp > requirements.txt; {HOUSE}")
    assert re.findall("warning: .*", said) == [
        "warning: unknown until built, because a build may need more packages: lamp"
    ]
    connected.run("dpip prefetch -- pip install -r requirements.txt")
    # A recording does not freeze the project.
    index.add("desk", old_wheel("desk", "2.0"))
    said = connected.run(HOUSE)
    assert "warning" not in said
    assert "It is complete\n" in said
    assert pins_in(world) == ["desk==2.0", "lamp==1.0"]
    assert any(world.folder.glob("house/glue-*"))


def test_builds_can_be_tried_although_the_constraints_are_on_the_web(world: World) -> None:
    connected, index = with_hidden_needs(world)
    index.add("desk", old_wheel("desk", "2.0"))
    world.network.hosts[FORGE] = lambda _request: Response(200, b"desk<2\n")
    connected.write({"requirements.txt": f"-c https://{FORGE}/limits.txt\nlamp"})
    create = f"{HOUSE} requirements.txt"
    assert "each install reads" in connected.run(advice_in(connected.run(create)), fails=True)
    assert "warning" not in connected.run(create)
    assert pins_in(world) == ["desk==1.0", "lamp==1.0"]


def test_a_trial_reads_a_project_whose_dependencies_are_computed(world: World) -> None:
    connected = world.connected("connected")
    connected.write({**Wheel("lamp", "1.0", "the user").sources, "requirements.txt": ".\ndesk"})
    create = f"{HOUSE} requirements.txt"
    connected.run(advice_in(connected.run(create, fails=True)))
    said = connected.run(create)
    assert "warning" not in said
    assert "are not included: lamp." in said
    assert pins_in(world) == ["bulb==2.0", "desk==1.0"]
    connected.run(f"echo . > requirements.txt; {create}", fails=True)


def test_a_trial_shows_the_dependencies_of_a_repository(world: World) -> None:
    world.forge.commit("maker/lamp", Wheel("lamp", "1.0", "git").sources)
    connected, closed = world.connected("connected"), world.closed("closed")
    for machine in (connected, closed):
        machine.write({"requirements.txt": f"git+https://{FORGE}/maker/lamp.git"})
    connected.run(advice_in(connected.run(CAR)))
    assert "warning" not in connected.run(CAR)
    closed.run("dpip snapshot use ../../a.car; dpip install -r requirements.txt")
    assert closed.installed() == {"lamp 1.0 by git", "bulb 2.0 by PyPI"}


def test_a_block_applies_to_a_recorded_repository_of_another_name(world: World) -> None:
    world.forge.commit("maker/furniture", sources_of(Wheel("bench", "1.0", "git")))
    connected = world.connected("connected")
    connected.run(f"dpip prefetch -- uv pip install git+https://{FORGE}/maker/furniture.git")
    assert "steals" in connected.run(f"dpip block bench --why steals; {CAR}", fails=True)
    assert "steals" in connected.run("dpip prefetch --check", fails=True)
    connected.run(f"{CAR} --exclude bench")


def test_a_recording_outlives_the_password_in_its_command(world: World) -> None:
    connected = world.connected("connected")
    index = f"https://me:{PASSWORD}@{COMPANY}/simple"
    connected.run(f"rm ~/.netrc; dpip prefetch -- uv pip install safe --index {index}")
    connected.run(f"{HOUSE} --include-private; ls ../../house/safe-*")


def test_the_guide_builds_source_archives_beforehand(world: World) -> None:
    guide = (ROOT / "docs/how-to/snapshots.md").read_text().replace("/media/usb", "../..")
    section = guide.partition("### Without a compiler")[2]
    build, install, *_ = re.findall("(?s)```sh\n(.*?)```", section)
    connected = world.connected("connected")
    connected.write(project("pip", SOURCES["source archive"], SOURCES["PyPI"]))
    said = connected.run("dpip snapshot create --format wheelhouse -o ../../shop --python 3.9")
    assert "may need a compiler and header files there: chair." in said
    world.without_dpip("builder", has_oldest_pip=True).run(build)
    closed = world.without_dpip("closed", has_oldest_pip=True)
    closed.run(f"rm -r ../../shop\n{install}")
    assert closed.installed() == {"chair 1.0 by a build", "desk 1.0 by PyPI"}


def test_a_tool_with_a_cache_of_its_own_is_told_how_to_empty_it(world: World) -> None:
    # With a warm cache, the real pixi fetches as little as this one.
    commands = "ln -s /bin/true .venv/bin/pixi; dpip prefetch -- pixi install"
    assert "run `pixi clean cache --pypi`" in world.connected("connected").run(commands)
