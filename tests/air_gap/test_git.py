"""Git dependencies cross the gap, with real tools."""

from __future__ import annotations

import pytest
from tests.air_gap.projects import LOCK, SOURCES, THROUGH_DPIP, Dependency, project
from tests.air_gap.world import STOOL_URL, AirGap, stool_commit

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


@pytest.mark.parametrize("tool", LOCK)
def test_a_locked_commit_installs_after_its_branch_has_moved(world: AirGap, tool: str) -> None:
    branch = Dependency("stool", f" @ git+{STOOL_URL}@main")
    connected = world.connected("connected")
    connected.write(project(tool, SOURCES["git"] if tool == "pip" else branch))
    connected.run(LOCK[tool])
    newer = world.forge.commit("joiner/stool", {"README": "newer"})
    connected.run("dpip snapshot create -o ../../a.car")

    closed = world.closed("closed")
    closed.write(connected.files())
    closed.run("dpip snapshot use ../../a.car")
    closed.run(THROUGH_DPIP[tool])
    assert closed.installed() == {"stool 1.0 by a repository"}
    assert closed.files() == connected.files()
    record = closed.run("cat .venv/lib/*/site-packages/stool-*/direct_url.json")
    assert STOOL_URL in record
    assert stool_commit() in record

    if tool == "uv":
        closed.run("dpip run -- uv lock --upgrade", fails=True)
        assert "stored" in connected.run("dpip prefetch --build")
        connected.run("dpip run -- uv lock --upgrade")
        assert newer in connected.files()["uv.lock"]


def test_resolve_and_pack_read_the_stored_commit(world: AirGap) -> None:
    connected = world.connected("connected")
    connected.write(project("uv", Dependency("stool", f" @ git+{STOOL_URL}@main")))
    connected.run("uv lock; dpip snapshot create -o ../../a.car")
    resolve = f"dpip resolve 'stool @ git+{STOOL_URL}@{stool_commit()}'"
    pinned = f"\nstool @ git+{STOOL_URL}@{stool_commit()}"
    assert pinned in "\n" + connected.run(f"{resolve} --offline")

    closed = world.closed("closed")
    closed.write(connected.files())
    closed.run(resolve, fails=True)
    closed.run("dpip snapshot use ../../a.car")
    assert pinned in "\n" + closed.run(resolve)
    closed.run("dpip resolve -r pyproject.toml", fails=True)
    assert "includes stool" in closed.run("dpip pack -r pyproject.toml -m stool -o ../a.pyz")
