"""dpip calls a poetry.lock or a Pipfile.lock outdated exactly when its tool does."""

from __future__ import annotations

import pytest
from tests.air_gap.world import World
from tests.features.prefetch.reading import doubts, read
from tests.parity.network import PUBLIC

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(600)]
POETRY = "[tool.poetry]\npackage-mode = false\n"
PROJECT = "[project]\nname = 'a'\nversion = '1'\nrequires-python = '>=3.9'\n"
SOURCE = f"[[source]]\nname = 'main'\nurl = 'https://{PUBLIC}/simple'\nverify_ssl = true\n"
FILES = {"poetry": ("pyproject.toml", "poetry.lock"), "pipenv": ("Pipfile", "Pipfile.lock")}
CHECK = {"poetry": "poetry check --lock", "pipenv": "pipenv verify"}


@pytest.mark.parametrize(
    ("tool", "text"),
    [
        ("poetry", POETRY + "[tool.poetry.group.dev.dependencies]\nDesk = '*'"),
        ("poetry", POETRY + PROJECT + "dependencies = ['Desk']"),
        ("poetry", POETRY + PROJECT + "[dependency-groups]\ndev = ['Desk']"),
        ("pipenv", "[packages]\nDesk = '*'\n[scripts]\nhello = 'true'"),
        ("pipenv", SOURCE + "[docs]\nDesk = {version = '*'}"),
    ],
    ids=["tool.poetry", "project", "dependency-groups", "no source", "category"],
)
def test_the_tool_agrees(world: World, tool: str, text: str) -> None:
    connected, (project, lock) = world.connected("connected"), FILES[tool]
    connected.write({project: text})
    connected.run(f"{tool} lock; echo ' # a comment' >> {project}; {CHECK[tool]}")
    [task] = read([connected.project / lock], ["3.12"])
    assert doubts(task.needs) == []

    connected.write({project: text.replace("Desk", "saw")})
    connected.run(CHECK[tool], fails=True)
    [task] = read([connected.project / lock], ["3.12"])
    assert doubts(task.needs) == [f"{project} has changed since it was locked"]
