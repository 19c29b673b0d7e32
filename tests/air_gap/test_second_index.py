"""Among several indexes, a snapshot has what the real tool chooses."""

from __future__ import annotations

import hashlib
import json

import pytest
from tests.air_gap import pytorch
from tests.air_gap.projects import INSTALL, LOCK, SOURCES, THROUGH_DPIP, Dependency, project
from tests.air_gap.world import AirGap
from tests.lib.network import PUBLIC
from tests.lib.wheels import Wheel

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


@pytest.mark.parametrize("tool", ["pip", "pdm"])
def test_an_old_copy_on_pytorchs_index_is_not_taken(world: AirGap, tool: str) -> None:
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


def for_uv(strategy: str, shelf: str) -> tuple[dict[str, str], str]:
    text = project("uv", Dependency("bulb"), Dependency("desk"), Dependency(shelf))[
        "pyproject.toml"
    ]
    text += f"[tool.uv]\nindex-strategy = '{strategy}'\nindex = [{{url = '{pytorch.INDEX}'}}]"
    return {"pyproject.toml": text}, "uv sync; rm uv.lock"


def for_poetry(of_pytorch: str, of_pypi: str) -> tuple[dict[str, str], str]:
    text = project("poetry", *map(Dependency, ("bulb", "desk", "shelf>1")))["pyproject.toml"]
    first = f"{{name = 'torch', url = '{pytorch.INDEX}', priority = '{of_pytorch}'}}"
    text += f"source = [{first}, {{name = 'PyPI', priority = '{of_pypi}'}}]"
    return {"pyproject.toml": text}, "poetry install; rm poetry.lock"


def for_pipenv(search_all: str) -> tuple[dict[str, str], str]:
    text = f"""
        [[source]]
        name = "pypi"
        url = "https://{PUBLIC}/simple"
        verify_ssl = true
        [[source]]
        name = "torch"
        url = "{pytorch.INDEX}"
        verify_ssl = true
        [packages]
        bulb = {{version = "*", index = "torch"}}
        desk = "*"
        shelf = "*"
        [pipenv]
        install_search_all_sources = {search_all}
    """
    return {"Pipfile": text}, "pipenv lock; pipenv sync"


RULES = {
    "uv first-index": for_uv("first-index", "shelf"),
    "uv unsafe-first-match": for_uv("unsafe-first-match", "shelf>1"),
    "uv unsafe-best-match": for_uv("unsafe-best-match", "shelf"),
    "poetry both primary": for_poetry("primary", "primary"),
    "poetry PyPI supplemental": for_poetry("primary", "supplemental"),
    "poetry PyPI primary": for_poetry("supplemental", "primary"),
    "pipenv": for_pipenv("false"),
    "pipenv all sources": for_pipenv("true"),
}
"""The files of a project, and the commands that install it. Without a lock, dpip has to choose."""


@pytest.mark.parametrize("rule", RULES)
def test_a_snapshot_has_the_files_that_the_tool_chooses(world: AirGap, rule: str) -> None:
    # PyTorch's index has an older bulb, an older shelf, and another build of the same desk.
    world.pypi.wheels.append(Wheel("shelf", "2.0", "PyPI"))
    world.pytorch.wheels += [Wheel(name, "1.0", "PyTorch") for name in ("shelf", "desk")]
    files, install = RULES[rule]
    connected = world.connected("connected")
    connected.write(files)
    connected.run(f"{install}; dpip snapshot create -o ../a.car")
    shown = json.loads(connected.run("dpip snapshot show --json ../a.car 2>/dev/null"))
    by_hash = {
        hashlib.sha256(wheel.content).hexdigest(): f"{wheel.name} {wheel.version} by {wheel.maker}"
        for wheel in (*world.pypi.wheels, *world.pytorch.wheels)
    }
    assert len(connected.installed()) == 3
    assert {by_hash[file["sha256"]] for file in shown["files"]} == connected.installed()
