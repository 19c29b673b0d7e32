"""dpip calls a lock file outdated only if its tool does."""

from __future__ import annotations

import pytest
from tests.air_gap.world import AirGap
from tests.features.prefetch.reading.first_step import doubts, read
from tests.lib.network import PUBLIC

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(600)]
POETRY = "[tool.poetry]\npackage-mode = false\n"
PROJECT = "[project]\nname = 'a'\nversion = '1'\nrequires-python = '>=3.9'\n"
SOURCE = f"[[source]]\nname = 'main'\nurl = 'https://{PUBLIC}/simple'\nverify_ssl = true\n"
FILES = {"poetry": ("pyproject.toml", "poetry.lock"), "pipenv": ("Pipfile", "Pipfile.lock")}
FILES["pdm"] = ("pyproject.toml", "pdm.lock")
CHECK = {"poetry": "poetry check --lock", "pipenv": "pipenv verify", "pdm": "pdm lock --check"}


@pytest.mark.parametrize(
    ("tool", "text"),
    [
        ("poetry", POETRY + "[tool.poetry.group.dev.dependencies]\nDesk = '*'"),
        ("poetry", POETRY + PROJECT + "dependencies = ['Desk']"),
        ("poetry", POETRY + PROJECT + "[dependency-groups]\ndev = ['Desk']"),
        ("pipenv", "[packages]\nDesk = '*'\n[scripts]\nhello = 'true'"),
        ("pipenv", SOURCE + "[docs]\nDesk = {version = '*'}"),
        ("pdm", PROJECT + "dependencies = ['desk']\n[dependency-groups]\nDesk = ['saw']"),
    ],
    ids=["tool.poetry", "project", "dependency-groups", "no source", "category", "pdm"],
)
def test_the_tool_agrees(world: AirGap, tool: str, text: str) -> None:
    connected, (project, lock) = world.connected("connected"), FILES[tool]
    connected.write({project: text})
    connected.run(f"{tool} lock; echo ' # a comment' >> {project}; {CHECK[tool]}")
    [task] = read([connected.project / lock], ["3.12"])
    assert doubts(task.needs) == []

    connected.write({project: text.replace("Desk", "saw")})
    connected.run(CHECK[tool], fails=True)
    [task] = read([connected.project / lock], ["3.12"])
    assert doubts(task.needs) == [f"{project} has changed since it was locked"]


REWRITTEN_BY_UV = """
dependencies = [
    "Desk >=0.1.0, <99, !=0.5.*",
    "saw>0.1-RC1; platform_system == 'Windows'",
    "saw<99; python_version >= '3.8'",
    "never; python_version < '3'",
    "member[More_Tools]>=1",
]
optional-dependencies = { Big_One = ["saw>=0.2"], all = ["a[big-one]"], empty = [] }
[dependency-groups]
Lint_It = ["saw"]
dev = [{ include-group = "Lint_It" }, "a[all]"]
new = ["desk"]
[tool.uv]
dev-dependencies = ["desk<98"]
override-dependencies = ["saw<97"]
dependency-groups.new.requires-python = ">=3.13"
workspace.members = ["member"]
sources.member.workspace = true
"""


def test_uv_agrees(world: AirGap) -> None:
    connected, text = world.connected("connected"), PROJECT + REWRITTEN_BY_UV
    member = PROJECT.replace("'a'", "'member'") + "optional-dependencies.More_Tools = ['saw']"
    (connected.project / "member").mkdir()
    connected.write({"pyproject.toml": text, "member/pyproject.toml": member})
    connected.run("uv lock")
    for task in read([connected.project], ["3.9", "3.13"]):
        assert task.needs.concerns == ()

    connected.write({"pyproject.toml": text.replace("Desk >=0.1.0", "Desk >=50")})
    connected.run("uv lock --check", fails=True)
    [task] = read([connected.project], ["3.12"])
    [reason] = doubts(task.needs)
    assert reason.startswith("the lock file lacks desk")
