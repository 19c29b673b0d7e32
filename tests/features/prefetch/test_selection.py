"""`--no-dev` and its kin choose what the project's own tool installs with the printed command."""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING

import pytest
from tests.lib import programs
from tests.lib.wheels import wheel

from dpip.features.prefetch.reading.tasks import PrefetchRequest, read_projects
from dpip.projects.model import PartSelection

if TYPE_CHECKING:
    from tests.lib.fixture_index import FixtureIndex
    from tests.lib.machine import Machine

pytestmark = pytest.mark.process

NAMES = ("lamp", "bulb", "rug", "desk", "chair", "vase", "sofa", "stool", "shelf")
SHOP = """
[project]
name = "shop"
version = "1"
requires-python = ">=3.11"
dependencies = ["lamp"]
optional-dependencies = { Soft_Floor = ["rug"] }
[dependency-groups]
dev = ["desk"]
docs = ["chair"]
"""
API = """
[project]
name = "api"
version = "1"
requires-python = ">=3.11"
dependencies = ["vase"]
optional-dependencies = { seats = ["sofa"] }
[dependency-groups]
dev = ["stool"]
lint = ["shelf"]
"""
WORKSPACE = '[tool.uv.workspace]\nmembers = ["api"]\n'
CONFLICTS = """
[project]
name = "shop"
version = "1"
requires-python = ">=3.11"
dependencies = ["lamp"]
optional-dependencies = { old = ["bulb==1.0"], new = ["bulb==2.0"] }
[dependency-groups]
dev = ["shop[old]"]
[tool.uv]
conflicts = [[{ extra = "old" }, { extra = "new" }]]
"""
NO_DEV, DOCS = PartSelection(no_dev=True), PartSelection(groups=("docs",))
OF_SHOP = [
    NO_DEV,
    DOCS,
    PartSelection(no_groups=("docs",)),
    PartSelection(extras=("soft-floor",)),
    PartSelection(no_groups=("dev", "docs"), groups=("docs",), extras=("soft-floor",)),
]
OF_API = [
    PartSelection(packages=("api",)),
    PartSelection(packages=("api",), no_dev=True, extras=("seats",), groups=("lint",)),
    PartSelection(packages=("api",), groups=("docs",)),
]
PROJECTS = {
    "uv": (SHOP, OF_SHOP),
    "uv with all groups": (f'{SHOP}[tool.uv]\ndefault-groups = "all"', OF_SHOP),
    "uv workspace": (
        SHOP + WORKSPACE,
        [*OF_SHOP, *OF_API, PartSelection(packages=("api", "shop"))],
    ),
    "uv workspace with defaults": (
        f'{SHOP}{WORKSPACE}[tool.uv]\ndefault-groups = ["docs"]',
        [*OF_API, PartSelection(packages=("api", "shop"))],
    ),
    "uv workspace without a project": (
        f'[dependency-groups]\ndev = ["desk"]\ndocs = ["chair"]\n{WORKSPACE}',
        [NO_DEV, DOCS, PartSelection(extras=("seats",), groups=("lint",)), *OF_API],
    ),
    "uv workspace whose member has no group": (
        SHOP + WORKSPACE.replace("api", "plain"),
        [PartSelection(packages=("api",))],
    ),
    "uv workspace in which only the root has groups": (
        '[dependency-groups]\ndev = ["desk"]\n' + WORKSPACE.replace("api", "plain"),
        [PartSelection(packages=("api",)), PartSelection(extras=("seats",))],
    ),
    "uv with conflicts": (
        CONFLICTS,
        [NO_DEV, PartSelection(groups=("dev",)), PartSelection(no_dev=True, extras=("new",))],
    ),
    "poetry": (f"{SHOP}[tool.poetry]\npackage-mode = false", OF_SHOP),
    "poetry with an optional group": (
        f"{SHOP}[tool.poetry]\npackage-mode = false\ngroup.docs.optional = true",
        [NO_DEV, DOCS],
    ),
    "pdm": (f"{SHOP}[tool.pdm]\ndistribution = false", OF_SHOP),
}
DRY_RUN = {
    "uv": r"\+ (\w+)==([\d.]+)",
    "poetry": r"(?m)Installing (\w+) \(([\d.]+)\)$",
    "pdm": r"- (\w+) ([\d.]+)",
}


@pytest.fixture(autouse=True)
def _releases(index: FixtureIndex, machine: Machine) -> None:
    for name in NAMES:
        index.add(name, wheel(name, "1.0", requires=["bulb"] if name == "lamp" else []))
    index.add("bulb", wheel("bulb", "2.0"))
    machine.environ |= dict.fromkeys(
        ("UV_DEFAULT_INDEX", "PDM_PYPI_URL", "DPIP_INDEX_URL"), index.url
    )
    machine.environ |= {"UV_PYTHON": sys.executable, "PDM_CHECK_UPDATE": "0"}


@pytest.mark.parametrize(
    "name",
    [x if x.startswith("uv") else pytest.param(x, marks=pytest.mark.full) for x in PROJECTS],
)
def test_the_choice_is_that_of_the_tool(machine: Machine, index: FixtureIndex, name: str) -> None:
    tool, (text, selections) = name.split(maxsplit=1)[0], PROJECTS[name]
    program = programs.require(tool)
    if tool == "poetry":
        text += f'\nsource = [{{ name = "own", url = "{index.url}" }}]'
    machine.write({"pyproject.toml": text})
    for folder, member in {"api": API, "plain": API.partition("[dependency-groups]")[0]}.items():
        if f'members = ["{folder}"]' in text:
            (machine.project / folder).mkdir()
            machine.write({f"{folder}/pyproject.toml": member})
    machine.call(program, "lock", *(["--group=:all"] if tool == "pdm" else []))
    for selection in selections:
        request = PrefetchRequest([machine.project], ["3.12"], selection=selection)
        [task] = read_projects(request, {}).tasks
        [(_, *arguments)] = task.project.install_commands()
        if tool == "uv":
            assert arguments == ["sync", *selection.options()]
        done = machine.call(program, *arguments, "--dry-run")
        installed = set(re.findall(DRY_RUN[tool], done.stdout + done.stderr))
        chosen = {(package.name, package.version) for package in task.needs.lock.packages}
        assert (selection, chosen) == (selection, installed)


def test_a_project_installs_offline_without_its_development_tools(
    machine: Machine, index: FixtureIndex
) -> None:
    uv = programs.require("uv")
    machine.environ["PATH"] += f":{uv.parent}"
    machine.write({"pyproject.toml": SHOP})
    assert "would first resolve all groups" in machine.dpip("prefetch", "--no-dev", code=1).stdout
    machine.call(uv, "lock", "--no-cache")
    del index.projects["desk"]
    refused = machine.dpip("prefetch", "--group", "doc", code=2).stderr
    assert "there is no group 'doc'\nhint: the groups are: dev, docs" in refused
    assert ": 2 files, for `uv sync --no-dev`" in machine.dpip("prefetch", "--no-dev").stdout
    tried = machine.dpip("prefetch", "--no-dev", "--build").stdout
    assert "it installs offline with `uv sync --no-dev`" in tried
    machine.dpip("prefetch", "--check", code=1)

    create = ("snapshot", "create", "--no-dev", "--extra", "soft_floor")
    made = machine.dpip(*create, "-o", "shop.car").stderr
    assert "dpip run -- uv sync --no-dev --extra soft-floor --locked" in made
    machine.dpip(*create, "--format", "wheelhouse", "-o", "house")
    pins = (machine.project / "house" / "requirements.txt").read_text()
    assert re.findall(r"(?m)^(\w+)==", pins) == ["bulb", "lamp", "rug"]
    index.stop()
    machine.dpip("run", "--", "uv", "sync", "--locked", "--no-dev", "--no-cache")


def test_uv_checks_an_archive_by_url_in_a_group_that_is_left_out(
    machine: Machine, index: FixtureIndex
) -> None:
    uv = programs.require("uv")
    url = f"{index.origin}/packages/desk-1.0-py3-none-any.whl"
    machine.write({"pyproject.toml": SHOP.replace('"desk"', f'"desk @ {url}"')})
    machine.call(uv, "lock", "--no-cache")
    machine.dpip("prefetch", "--no-dev")
    index.stop()
    machine.dpip("run", "--", uv, "sync", "--locked", "--no-dev", "--no-cache")


def test_a_note_names_what_no_dev_does_not_leave_out(machine: Machine) -> None:
    project = f'{SHOP}[tool.uv]\ndefault-groups = "all"'
    machine.write({"requirements-dev.txt": "desk", "pyproject.toml": project})
    machine.call(programs.require("uv"), "lock")
    done = machine.dpip("prefetch", "--no-dev")
    assert "still go along: docs;" in done.stderr
    assert "--no-dev does not apply to requirements-dev.txt" in done.stderr


def test_the_parts_of_a_package_without_a_lock_file(machine: Machine) -> None:
    machine.write({"pyproject.toml": f"{SHOP}[build-system]\nrequires = []"})
    selection = PartSelection(extras=("soft-floor",))
    [task] = read_projects(PrefetchRequest([machine.project], selection=selection), {}).tasks
    assert task.needs.requirements
    given = task.needs.requirements.everything.requirements
    assert {line.requirement.name for line in given} == {"lamp", "rug", "desk"}
    assert task.project.install_commands() == [
        ("pip", "install", "-e", ".[soft-floor]", "--group=dev")
    ]
