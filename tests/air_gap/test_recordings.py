"""What only a real run shows crosses the gap, as long as the rules allow it."""

from __future__ import annotations

import re

import pytest
from tests.air_gap.projects import SOURCES, project
from tests.air_gap.random_cases import PublicIndex, add_setuptools, old_wheel, source_archive
from tests.air_gap.world import PASSWORD, STOOL_URL, AirGap, AirGapMachine, sources_of
from tests.lib.network import COMPANY, FORGE, PUBLIC, PUBLIC_FILES, Response
from tests.lib.programs import ROOT
from tests.lib.wheels import Wheel

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(600)]
CAR = "dpip snapshot create -o ../../a.car"
HOUSE = "dpip snapshot create --format wheelhouse -o ../../house"


def advice_in(output: str) -> str:
    [command] = re.findall("`(dpip prefetch --build[^`]*)`", output)
    return str(command)


def pins_in(world: AirGap, name: str = "requirements.txt") -> list[str]:
    return re.findall(r"(?m)^\S+==\S+", (world.folder / "house" / name).read_text())


def with_hidden_needs(world: AirGap) -> tuple[AirGapMachine, PublicIndex]:
    """Only the build of `lamp` shows that it asks for `glue`, and that it requires `desk`."""
    index, built = PublicIndex(), old_wheel("lamp", "1.0", requires=["desk"])
    index.add("lamp", source_archive(built, hides_dependencies=True, asked=["glue"], saws=("1.0",)))
    for name in ("desk", "glue", "saw"):
        index.add(name, old_wheel(name, "1.0"))
    world.network.hosts |= dict.fromkeys((PUBLIC, PUBLIC_FILES), index)
    return world.connected("connected"), index


def test_a_recorded_command_shows_the_dependencies_of_a_source_archive(world: AirGap) -> None:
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
    assert "1 project: 1 stored\n" in said
    assert pins_in(world) == ["desk==2.0", "lamp==1.0"]
    assert any(world.folder.glob("house/glue-*"))


def test_a_trial_keeps_the_choice_of_a_pip_that_takes_no_prerelease(world: AirGap) -> None:
    connected, index = with_hidden_needs(world)
    # With this release, dpip relies on the trial alone, as in the next test.
    built = old_wheel("desk", "2.0", requires=["glue>9"])
    index.add("desk", source_archive(built, hides_dependencies=True, asked=[], saws=("1.0",)))
    index.add("rug", old_wheel("rug", "1.0"), old_wheel("rug", "1.5b1"))
    connected.run("printf 'lamp\\nrug<2.0rc1' > requirements.txt; dpip prefetch --build || true")
    assert "1 project: 1 stored\n" in connected.run(HOUSE)
    assert len(list(world.folder.glob("house/rug-*"))) == 2


def test_one_trial_is_enough_if_pip_gives_up_a_source_archive(world: AirGap) -> None:
    connected, index = with_hidden_needs(world)
    # dpip learns of desk only from the trial, and would then take this release. pip has found that
    # its dependency does not exist, so no trial will ever build its wheel.
    built = old_wheel("desk", "2.0", requires=["glue>9"])
    index.add("desk", source_archive(built, hides_dependencies=True, asked=[], saws=("1.0",)))
    connected.run("echo lamp > requirements.txt; dpip prefetch --build")
    assert "1 project: 1 stored\n" in connected.run(HOUSE)
    assert pins_in(world) == ["desk==1.0", "lamp==1.0"]

    index.add("desk", old_wheel("desk", "1.5"), old_wheel("desk", "1.6rc1"))
    said = connected.run(f"dpip node stop; {HOUSE}")
    assert re.findall("may now take (.*), but its trial", said) == ["desk 1.5"]
    assert "1 project: 1 stored\n" in connected.run(f"{advice_in(said)}; {HOUSE}")
    assert pins_in(world) == ["desk==1.5", "lamp==1.0"]


def test_builds_can_be_tried_although_the_constraints_are_on_the_web(world: AirGap) -> None:
    connected, index = with_hidden_needs(world)
    index.add("desk", old_wheel("desk", "2.0"))
    world.network.hosts[FORGE] = lambda _request: Response(200, b"desk<2\n")
    connected.write({"requirements.txt": f"-c https://{FORGE}/limits.txt\nlamp"})
    create = f"{HOUSE} requirements.txt"
    assert "each install reads" in connected.run(advice_in(connected.run(create)), fails=True)
    assert "warning" not in connected.run(create)
    assert pins_in(world) == ["desk==1.0", "lamp==1.0"]


def test_a_trial_reads_a_project_whose_dependencies_are_computed(world: AirGap) -> None:
    connected = world.connected("connected")
    connected.write({**Wheel("lamp", "1.0", "the user").sources, "requirements.txt": ".\ndesk"})
    create = f"{HOUSE} requirements.txt"
    connected.run(advice_in(connected.run(create, fails=True)))
    said = connected.run(create)
    assert "warning" not in said
    assert "are not included: `.`." in said
    assert pins_in(world) == ["bulb==2.0", "desk==1.0"]
    connected.run(f"echo . > requirements.txt; {create}", fails=True)


def test_a_trial_shows_the_dependencies_of_a_repository(world: AirGap) -> None:
    world.forge.commit("maker/lamp", Wheel("lamp", "1.0", "git").sources)
    connected, closed = world.connected("connected"), world.closed("closed")
    for machine in (connected, closed):
        machine.write({"requirements.txt": f"git+https://{FORGE}/maker/lamp.git"})
    connected.run(advice_in(connected.run(CAR)))
    assert "warning" not in connected.run(CAR)
    closed.run("dpip snapshot use ../../a.car; dpip install -r requirements.txt")
    assert closed.installed() == {"lamp 1.0 by git", "bulb 2.0 by PyPI"}


def test_a_trial_says_nothing_about_a_later_commit_of_a_branch(world: AirGap) -> None:
    world.forge.commit("maker/desk", Wheel("desk", "1.0", "git").sources)
    connected = world.connected("connected")
    requirements = f".\ndesk @ git+https://{FORGE}/maker/desk.git@main"
    connected.write({**Wheel("lamp", "1.0", "the user").sources, "requirements.txt": requirements})
    connected.run("dpip prefetch --build requirements.txt")
    assert "1 project: 1 stored\n" in connected.run(f"{CAR} requirements.txt")
    world.forge.commit("maker/desk", Wheel("desk", "2.0", "git").sources)
    assert advice_in(connected.run(f"{CAR} requirements.txt", fails=True))


def with_setup_py(world: AirGap, extras: dict[str, list[str]]) -> AirGapMachine:
    """Return a machine that has tried a setup.py, which reads `desk` from deps.txt."""
    connected, index = with_hidden_needs(world)
    add_setuptools(index)
    index.add("glue", old_wheel("glue", "2.0"))
    arguments = f"name='room', install_requires=open('deps.txt').read(), extras_require={extras}"
    code = f"import setuptools\nsetuptools.setup({arguments})"
    connected.write({"setup.py": code, "deps.txt": "desk"})
    connected.attempt(advice_in(connected.run(HOUSE, fails=True)))
    return connected


def test_a_setup_py_is_tried_with_its_extras(world: AirGap) -> None:
    connected = with_setup_py(world, {"dev": ["glue"]})
    assert "1 project: 1 stored\n" in connected.run(HOUSE)
    assert pins_in(world) == ["desk==1.0", "glue==2.0"]
    assert pins_in(world, "requirements-production.txt") == ["desk==1.0"]
    assert advice_in(connected.run(f"echo saw > deps.txt; {HOUSE}", fails=True))


def test_an_extra_of_a_setup_py_holds_no_version_back_in_production(world: AirGap) -> None:
    connected = with_setup_py(world, {"old": ["glue<2"]})
    connected.run(f"echo glue > deps.txt; dpip prefetch --build; {HOUSE}")
    assert pins_in(world) == ["glue==1.0"]
    assert pins_in(world, "requirements-production.txt") == ["glue==2.0"]


def test_extras_of_a_setup_py_that_exclude_each_other_are_left_out(world: AirGap) -> None:
    connected = with_setup_py(world, {"old": ["glue<2"], "new": ["glue>=2"]})
    assert "cannot be installed together" in connected.run(HOUSE)
    assert pins_in(world) == ["desk==1.0"]
    connected.run(f"echo '.[old]' > old.txt; dpip prefetch --build old.txt; {HOUSE} old.txt")
    assert pins_in(world) == ["desk==1.0", "glue==1.0"]


def test_the_groups_of_poetry_stay_out_of_production_without_a_lock(world: AirGap) -> None:
    connected = world.connected("connected")
    group = "[tool.poetry.group.dev.dependencies]\nsaw = '*'\n"
    text = project("poetry", SOURCES["PyPI"])["pyproject.toml"]
    connected.write({"pyproject.toml": text + group})
    connected.run(f"dpip prefetch --build; {HOUSE}")
    assert pins_in(world) == ["desk==1.0", "saw==1.0"]
    assert pins_in(world, "requirements-production.txt") == ["desk==1.0"]
    connected.write({"pyproject.toml": "[tool.poetry]\npackage-mode = false\n" + group})
    said = connected.run(f"dpip prefetch --build; {HOUSE}")
    assert "for production, because there is no lock file; run `poetry lock`" in said


def test_only_the_files_with_builds_are_tried_also_those_of_conda(world: AirGap) -> None:
    connected = world.connected("connected")
    environment = f"dependencies:\n- pip:\n  - git+{STOOL_URL}\n"
    connected.write({"environment.yml": environment, "requirements.txt": "desk"})
    advice = advice_in(connected.run(CAR))
    assert advice == "dpip prefetch --build environment.yml"
    assert "1 project: 1 stored" in connected.run(f"{advice}; {CAR}")


def test_the_advice_works_although_an_excluded_package_cannot_be_had(world: AirGap) -> None:
    connected, _ = with_hidden_needs(world)
    connected.write({"requirements.txt": f"lamp\ngone\nstool @ git+{STOOL_URL}"})
    create = f"{CAR} --exclude gone"
    connected.run(advice_in(connected.run(create)), fails=True)
    said = connected.run(create)
    assert "install lamp, stool with `dpip prefetch -- COMMAND`" in said
    assert "the warning stays for stool:" in said
    connected.run("dpip prefetch -- uv pip install lamp")
    assert "1 project: 1 stored" in connected.run(f"{create} --exclude stool")


def test_no_secret_in_the_error_of_a_trial_is_kept(world: AirGap) -> None:
    connected = world.connected("connected")
    error = f"error: no answer from https://me:{PASSWORD}@{COMPANY}/a.zip?key={PASSWORD}"
    connected.write(
        {**project("uv", SOURCES["PyPI"]), ".venv/bin/uv": f"#!/bin/sh\necho '{error}'; exit 1"}
    )
    connected.run("chmod +x .venv/bin/uv; dpip prefetch --build", fails=True)
    said = connected.run(CAR)
    assert f"no answer from https://{COMPANY}/a.zip" in said
    assert PASSWORD not in said
    stored = b"".join(path.read_bytes() for path in connected.home.rglob("state.db*"))
    assert b"no answer from" in stored
    assert PASSWORD.encode() not in stored


@pytest.mark.promise(name="blocks")
def test_a_block_applies_to_a_recorded_repository_of_another_name(world: AirGap) -> None:
    world.forge.commit("maker/furniture", sources_of(Wheel("bench", "1.0", "git")))
    connected = world.connected("connected")
    connected.run(f"dpip prefetch -- uv pip install git+https://{FORGE}/maker/furniture.git")
    assert "steals" in connected.run(f"dpip block bench --why steals; {CAR}", fails=True)
    assert "steals" in connected.run("dpip prefetch --check", fails=True)
    connected.run(f"{CAR} --exclude bench")


def test_a_recording_outlives_the_password_in_its_command(world: AirGap) -> None:
    connected = world.connected("connected")
    index = f"https://me:{PASSWORD}@{COMPANY}/simple"
    connected.run(f"rm ~/.netrc; dpip prefetch -- uv pip install safe --index {index}")
    connected.run(f"{HOUSE} --include-private; ls ../../house/safe-*")


def test_the_guide_builds_source_archives_beforehand(world: AirGap) -> None:
    guide = (ROOT / "docs/manual/snapshots.md").read_text().replace("/media/usb", "../..")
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


def test_a_tool_with_a_cache_of_its_own_is_told_how_to_empty_it(world: AirGap) -> None:
    # With a warm cache, the real pixi fetches as little as this one.
    commands = "ln -s /bin/true .venv/bin/pixi; dpip prefetch -- pixi install"
    assert "run `pixi clean cache --pypi`" in world.connected("connected").run(commands)


def test_a_source_archive_at_a_url_gets_the_advice_to_build_without_its_password(
    world: AirGap,
) -> None:
    connected, index = with_hidden_needs(world)
    [archive] = index.projects["lamp"]
    world.network.hosts[FORGE] = lambda _request: Response(200, archive.content)
    line = f"lamp @ https://me:{PASSWORD}@{FORGE}/{archive.filename}"
    assert PASSWORD not in connected.run(f"{HOUSE} --with '{line}'", fails=True)
    connected.write({"requirements.txt": line})
    create = f"{HOUSE} --include-private"
    connected.run(advice_in(connected.run(create, fails=True)))
    assert "1 project: 1 stored\n" in connected.run(create)
    assert pins_in(world) == ["desk==1.0", "lamp==1.0"]
