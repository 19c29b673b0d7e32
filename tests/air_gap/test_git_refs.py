"""Git requirements with a branch, a tag or only the URL cross the gap, with real tools."""

from __future__ import annotations

import pytest
from tests.air_gap import pytorch
from tests.air_gap.projects import THROUGH_DPIP, Dependency, project
from tests.air_gap.world import STOOL_URL, AirGap, AirGapMachine, sources_of, stool_commit
from tests.lib.network import COMPANY, FORGE
from tests.lib.wheels import Wheel

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

BENCH_URL = f"https://{FORGE}/joiner/bench"
UV_PIP = "dpip run -- uv pip install -r requirements.txt"


def release(world: AirGap, name: str, maker: str, *requires: str, tag: str = "") -> str:
    """Commit a project whose wheel says who made it; return the commit."""
    wheel = Wheel(name, "1.0", maker, more_metadata=tuple(f"Requires-Dist: {x}" for x in requires))
    files = sources_of(wheel)
    files["pyproject.toml"] = files["pyproject.toml"].replace("= []", f"= {[*requires]}")
    return world.forge.commit(f"joiner/{name}", files, tag)


def cross(world: AirGap, connected: AirGapMachine, options: str = "") -> AirGapMachine:
    connected.run(f"dpip snapshot create -o ../../a.car {options}")
    closed = world.closed("closed")
    closed.write(connected.files())
    closed.run(f"dpip snapshot use ../../a.car {options}")
    return closed


@pytest.mark.full_except(UV_PIP)
@pytest.mark.parametrize("install", [UV_PIP, THROUGH_DPIP["pip"]])
def test_the_advice_for_an_unpinned_requirement_lets_the_unchanged_file_install(
    world: AirGap, install: str
) -> None:
    bench = release(world, "bench", "main")
    release(world, "stool", "main")
    closed, connected = world.closed("closed"), world.connected("connected")
    for machine in (closed, connected):
        machine.write({"requirements.txt": f"git+{BENCH_URL}\nstool @ git+{STOOL_URL}@v1.0\n"})
    said = closed.run(install, fails=True)
    assert "'v1.0' is not stored; run `dpip prefetch` or `dpip snapshot create`" in said

    commits = [
        f"the default branch of {FORGE}/joiner/bench is commit {bench}",
        f"v1.0 of {FORGE}/joiner/stool is commit {stool_commit()}",
    ]
    made = connected.run("dpip snapshot create -o ../../a.car")
    said = closed.run(f"dpip snapshot use ../../a.car; {install}")
    assert closed.installed() == {"bench 1.0 by main", "stool 1.0 by a repository"}
    assert all(line in made and line in said for line in commits)


@pytest.mark.full
def test_a_recorded_commit_is_only_for_its_ref_and_only_while_the_host_is_absent(
    world: AirGap,
) -> None:
    machine = world.connected("laptop")

    def installs(revision: str) -> set[str]:
        machine.start_afresh()
        machine.run(f"dpip run -- uv pip install git+{STOOL_URL}{revision} || true")
        return machine.installed()

    machine.write({"requirements.txt": f"-e git+{STOOL_URL}@main#egg=stool"})
    machine.run("dpip prefetch || true")
    release(world, "stool", "later work")
    assert installs("@main") == {"stool 1.0 by later work"}
    world.network.is_down = True
    assert installs("@main") == {"stool 1.0 by a repository"}
    assert installs("") == installs("@other") == set()
    assert "warning: the host was not reached" in machine.run("dpip prefetch || true")
    assert f"is commit {stool_commit()}" in machine.run("dpip resolve -r requirements.txt")

    # The last prefetch counts, even if the branch has been set back.
    for maker in ("later work", "a repository"):
        world.network.is_down = False
        machine.run("dpip prefetch || true")
        world.network.is_down = True
        assert installs("@main") == {f"stool 1.0 by {maker}"}
        world.forge.git("joiner/stool", "reset", "-q", "--hard", stool_commit())

    world.network.is_down = False
    world.forge.git("joiner/stool", "branch", "-m", "trunk")
    assert "it has no branch, tag or commit 'main'" in machine.run(
        "dpip snapshot create", fails=True
    )


@pytest.mark.full
@pytest.mark.parametrize("is_private", [False, True])
def test_the_snapshot_that_was_imported_last_counts(world: AirGap, is_private: bool) -> None:
    connected = world.connected("connected")
    world.network.hosts[COMPANY] = world.forge
    url = STOOL_URL.replace(FORGE, COMPANY) if is_private else STOOL_URL
    connected.write({"requirements.txt": f"git+{url}@main"})
    options = "--include-private" if is_private else ""
    release(world, "stool", "a mistake")
    closed = cross(world, connected, options)
    world.forge.git("joiner/stool", "reset", "-q", "--hard", stool_commit())
    connected.run(f"dpip snapshot create -o ../../b.car {options}")
    closed.run(f"dpip snapshot use ../../b.car {options}; {UV_PIP}")
    assert closed.installed() == {"stool 1.0 by a repository"}
    assert "missing" not in closed.run("dpip prefetch --check || true")


@pytest.mark.full
@pytest.mark.parametrize("where", ["repository", "local project", "wheel", "archive", "build"])
def test_a_branch_among_the_dependencies_of_a_dependency(world: AirGap, where: str) -> None:
    stool = f"stool @ git+{STOOL_URL}@main"
    wheel = Wheel("bench", "1.0", "main", more_metadata=(f"Requires-Dist: {stool}",))
    connected = world.connected("connected")
    files = {"requirements.txt": "bench"}
    if where == "repository":
        release(world, "bench", "main", stool)
        files = {"requirements.txt": f"git+{BENCH_URL}"}
    elif where in {"wheel", "archive"}:
        # pip lets no package of PyPI itself require a URL.
        world.pytorch.wheels.append(wheel)
        line = f"--extra-index-url {pytorch.INDEX}\nbench"
        files = {"requirements.txt": line if where == "wheel" else pytorch.url_of(wheel)}
    elif where == "local project":
        files = {**sources_of(wheel), "requirements.txt": "."}
        files["pyproject.toml"] = files["pyproject.toml"].replace("= []", f"= ['{stool}']")
    else:
        files = {**sources_of(Wheel("bench", "1.0", "main")), "requirements.txt": "."}
        files["pyproject.toml"] = files["pyproject.toml"].replace("'saw'", f"'saw', '{stool}'")
    connected.write(files)
    closed = cross(world, connected, "--include-private")
    assert "missing" not in closed.run("dpip prefetch --check || true")
    said = closed.run(THROUGH_DPIP["pip"])
    assert "bench 1.0 by main" in closed.installed()
    assert f"main of {FORGE}/joiner/stool is commit {stool_commit()}" in said
    if where == "wheel":
        # Every command is given that repository, but only one that uses it hears of it.
        assert "stool" not in closed.run("dpip run -- true")


@pytest.mark.full
@pytest.mark.parametrize("key", ["branch = 'fix/legs'", "tag = 'v1.0'", "rev = '{short}'"])
@pytest.mark.parametrize("tool", ["uv", "poetry"])
def test_a_source_in_a_project_without_a_lock_file(world: AirGap, tool: str, key: str) -> None:
    world.forge.git("joiner/stool", "branch", "fix/legs")
    release(world, "stool", "later work")
    files = project(tool, Dependency("stool"))
    table = {"uv": "tool.uv.sources", "poetry": "tool.poetry.dependencies"}[tool]
    source = f"{key.format(short=stool_commit()[:8])}, git = '{STOOL_URL}'"
    files["pyproject.toml"] += f"[{table}]\nstool = {{ {source} }}\n"
    connected = world.connected("connected")
    connected.write(files)
    closed = cross(world, connected)
    closed.run(THROUGH_DPIP[tool].removesuffix(" --locked"))
    assert closed.installed() == {"stool 1.0 by a repository"}
    assert stool_commit() in closed.files()[f"{tool}.lock"]


@pytest.mark.full
def test_a_blocked_package_stays_out_even_if_it_is_from_git(world: AirGap) -> None:
    connected = world.connected("connected")
    connected.write({"requirements.txt": f"stool @ git+{STOOL_URL}"})
    command = "dpip block stool --why steals; dpip snapshot create -o ../../a.car"
    assert "steals" in connected.run(command, fails=True)


@pytest.mark.full
def test_a_block_of_one_release_applies_by_the_version_in_the_repository(world: AirGap) -> None:
    connected = world.connected("connected")
    connected.write({"requirements.txt": f"git+{STOOL_URL}"})
    create = "dpip snapshot create -o ../../a.car"
    assert "blocked" not in connected.run(f"dpip block stool==2.0 --why steals; {create}")
    assert "steals" in connected.run(f"dpip block stool==1.0 --why steals; {create}", fails=True)

    text = world.forge.git("joiner/stool", "show", "HEAD:pyproject.toml")
    text = text.replace("version = '1.0'", "dynamic = ['version']")
    world.forge.commit("joiner/stool", {"pyproject.toml": text})
    assert "warning: releases of stool are blocked" in connected.run(create)


@pytest.mark.full
def test_a_name_that_is_both_a_branch_and_a_tag_is_refused(world: AirGap) -> None:
    world.forge.git("joiner/stool", "tag", "stable")
    world.forge.commit("joiner/stool", {"NEWS": "later"})
    world.forge.git("joiner/stool", "branch", "stable")
    connected = world.connected("connected")
    connected.write({"requirements.txt": f"stool @ git+{STOOL_URL}@stable"})
    assert "both a branch and a tag" in connected.run("dpip snapshot create", fails=True)


@pytest.mark.full
def test_the_users_own_clone_keeps_its_branches(world: AirGap) -> None:
    world.forge.git("joiner/stool", "branch", "topic")
    connected = world.connected("connected")
    connected.write({"requirements.txt": "desk"})
    connected.run(f"dpip prefetch -- git clone -q {STOOL_URL} ../../clone")
    connected.run("dpip snapshot create -o ../../a.car")
    closed = world.closed("closed")
    closed.run("dpip snapshot use ../../a.car")
    before = closed.run("git -C ../../clone branch -r")
    closed.run("cd ../../clone; dpip run -- git fetch --prune", fails=True)
    for command in ("fetch --prune", "fetch -qp", "pull -p", "remote prune origin"):
        closed.run(f"dpip run -- git -C ../../clone {command}", fails=True)
    assert closed.run("git -C ../../clone branch -r") == before
    closed.run("git config --global fetch.prune true; dpip run -- git -C ../../clone fetch")
    assert set(closed.run("git -C ../../clone branch -r").split()) >= set(before.split())
