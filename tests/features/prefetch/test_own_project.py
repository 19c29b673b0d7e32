"""The answer of `dpip prefetch` is short, is about the user's project, and has real reasons."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from tests.features.prefetch.prefetching import PYTHON, add_source
from tests.lib import programs
from tests.lib.wheels import wheel

if TYPE_CHECKING:
    from tests.lib.fixture_index import FixtureIndex
    from tests.lib.machine import Machine

pytestmark = pytest.mark.process

SUCCESS = f"1 project: 1 stored for offline use with Python {PYTHON}"
UNLOCKED_POETRY = """
[tool.poetry]
name = "demo"
dependencies.lamp = "*"
[build-system]
requires = ["poetry-core", "poetry-odd"]
build-backend = "poetry.core.masonry.api"
"""
SHOP = '[project]\nname = "shop"\nversion = "1"\nrequires-python = ">=3.11"\n'


def write(machine: Machine, files: dict[str, str]) -> None:
    for name in files:
        (machine.project / name).parent.mkdir(parents=True, exist_ok=True)
    machine.write(files)


def package(backend: str, *requires: str) -> str:
    return f"{SHOP}[build-system]\nbuild-backend = {backend!r}\nrequires = {list(requires)}\n"


@pytest.fixture(autouse=True)
def _releases(index: FixtureIndex, machine: Machine) -> None:
    machine.environ["DPIP_INDEX_URL"] = index.url
    for name in ("lamp", "rug", "poetry-core", "poetry-odd", "setuptools"):
        index.add(name, wheel(name, "1.0"))


def test_an_example_does_not_fail_its_project(machine: Machine) -> None:
    example = {"examples/demo/pyproject.toml": UNLOCKED_POETRY, "examples/demo/tox.ini": "[tox]"}
    project = f'{SHOP}dependencies = ["lamp"]'
    write(machine, {"pyproject.toml": project, "docs/requirements.txt": "rug"} | example)
    done = machine.dpip("prefetch")
    _, below, _, last = done.stdout.splitlines()
    assert "not stored: examples/demo/pyproject.toml (" in below
    assert last == SUCCESS
    assert "tox" not in done.stderr
    results = machine.json("prefetch", "--check")["projects"]
    assert [(row["folder"], row["status"], row["incidental"]) for row in results] == [
        (".", "stored", False),
        ("docs", "stored", True),
        ("examples/demo", "missing", True),
    ]

    machine.dpip("prefetch", ".", "examples", code=1)
    said = machine.dpip("prefetch", "examples/demo", code=1).stdout
    assert said.count("\n") == 2, said
    assert "run `poetry lock` in examples/demo" in said
    write(machine, {"pyproject.toml": SHOP})
    assert "3 projects: 2 stored, 1 missing" in machine.dpip("prefetch", code=1).stdout


@pytest.mark.parametrize("name", ["requirements-dev.txt", "requirements.txt"])
def test_requirements_above_a_service_do_not_make_it_incidental(machine: Machine, name) -> None:
    write(machine, {name: "lamp", "backend/requirements.txt": "nowhere"})
    for options in ([], ["--check"]):
        assert (
            "2 projects: 1 stored, 1 missing" in machine.dpip("prefetch", *options, code=1).stdout
        )


def test_the_lock_file_of_an_example_does_not_stand_for_the_project(machine: Machine) -> None:
    lock = 'version = 1\n[[package]]\nname = "shop"\nsource = { virtual = ".." }'
    write(machine, {"pyproject.toml": f'{SHOP}dependencies = ["rug"]', "example/uv.lock": lock})
    assert "rug-1.0-py3-none-any.whl" in machine.json("prefetch")["files"]


def test_a_member_decides_like_its_workspace(machine: Machine) -> None:
    root = f'{SHOP}dependencies = ["lamp"]\n[tool.uv.workspace]\nmembers = ["api"]'
    member = SHOP.replace("shop", "api") + 'dependencies = ["nowhere"]'
    write(machine, {"pyproject.toml": root, "api/pyproject.toml": member})
    assert "api/pyproject.toml: missing" in machine.dpip("prefetch", code=1).stdout


@pytest.mark.parametrize("lock", ["poetry.lock", "pdm.lock", "pylock.toml"])
def test_an_empty_lock_file_is_a_result(machine: Machine, lock: str) -> None:
    write(machine, {"web/pyproject.toml": SHOP, f"web/{lock}": "", "api/requirements.txt": "lamp"})
    assert f"{lock} is invalid: it is empty" in machine.dpip("prefetch", code=1).stdout


def test_one_note_covers_other_programs(machine: Machine) -> None:
    hooks = "repos: [{repo: 'https://git.example/hooks'}]"
    others = {"tox.ini": "[tox]", "noxfile.py": "import nox", ".pre-commit-config.yaml": hooks}
    write(machine, {"pylock.toml": 'lock-version = "1.0"'} | others)
    [note] = machine.dpip("prefetch", "-v").stderr.splitlines()
    assert note.startswith("note: ")
    assert all(name in note for name in others)
    named = machine.dpip("prefetch", "pylock.toml", "--json")
    assert (named.stderr, len(json.loads(named.stdout)["unread"])) == ("", 3)


def test_a_backend_gets_what_it_may_ask_for_if_that_exists(
    machine: Machine, index: FixtureIndex
) -> None:
    write(machine, {"pyproject.toml": package("setuptools.build_meta", "setuptools")})
    for command in (["prefetch"], ["snapshot", "create"]):
        assert "may ask for wheel, which your index does not" in machine.dpip(*command).stderr
    machine.dpip("prefetch", "--check")

    write(machine, {"pyproject.toml": package("setuptools.build_meta", "setuptools", "wheel")})
    assert "wheel" in machine.dpip("prefetch", code=1).stdout

    index.add("hatchling", wheel("hatchling", "1.0"))
    index.add("editables", wheel("editables", "1.0"))
    machine.dpip("prefetch", "--with", "hatchling", code=1)
    write(machine, {"pyproject.toml": package("hatchling.build", "hatchling")})
    assert "editables" in machine.dpip("prefetch", "--check", code=1).stdout
    assert machine.json("prefetch")["files"] == ["editables-1.0-py3-none-any.whl"]


@pytest.mark.parametrize(
    ("group", "code", "status"),
    [
        ("console_scripts", "", "stored"),
        ("setuptools.finalize_distribution_options", "", "unknown"),
        ("console_scripts", "from setuptools import setup\nsetup()", "unknown"),
    ],
)
def test_a_build_requirement_is_a_doubt_if_something_runs_it(
    machine: Machine, index: FixtureIndex, group: str, code: str, status: str
) -> None:
    entry_points = {"oil-1.0.dist-info/entry_points.txt": f"[{group}]\noil = oil:run\n".encode()}
    index.add("oil", wheel("oil", "1.0", files=entry_points))
    write(machine, {"pyproject.toml": package("setuptools.build_meta", "setuptools", "oil")})
    if code:
        write(machine, {"setup.py": code})
    for options in ([], ["--check"]):
        said = machine.dpip("prefetch", *options, code=int(status != "stored")).stdout
        assert f"pyproject.toml: {status} for" in said


def test_a_deleted_release_comes_with_the_command_that_leaves_it(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "2.0"))
    write(machine, {"pyproject.toml": f'{SHOP}dependencies = ["lamp"]'})
    machine.environ["UV_DEFAULT_INDEX"] = index.url
    machine.call(programs.require("uv"), "lock")
    index.projects["lamp"].pop()
    said = machine.dpip("prefetch", code=1).stdout
    assert "lamp 2.0: the release is deleted" in said
    assert "run `dpip run -- uv sync --upgrade-package lamp`" in said


@pytest.mark.parametrize("line", ["python=2.7", "python"])
def test_a_line_of_conda_without_one_python_is_a_doubt(machine: Machine, line: str) -> None:
    write(machine, {"environment.yml": f"dependencies: ['{line}', pip: [lamp]]"})
    assert "name each one that you need with --python" in machine.dpip("prefetch", code=1).stdout
    machine.dpip("prefetch", "--python", "3.12")


@pytest.mark.skipif(sys.platform == "win32", reason="it has no pseudo-terminals")
def test_a_terminal_is_offered_the_trial(machine: Machine, index: FixtureIndex) -> None:
    def answering(answer: str, *options: str) -> tuple[int, str]:
        keyboard, terminal = os.openpty()
        os.write(keyboard, f"{answer}\n".encode())
        with subprocess.Popen(
            [*machine.dpip_command, "prefetch", "-q", *options],
            cwd=machine.project, env=machine.environ,
            stdin=terminal, stdout=subprocess.DEVNULL, stderr=terminal,
        ) as process:  # fmt: skip
            code = process.wait()
        shown = os.read(keyboard, 2**16).decode()
        os.close(keyboard)
        os.close(terminal)
        return code, shown

    add_source(index)
    write(machine, {"requirements.txt": "source"})
    code, shown = answering("")
    assert code == 1
    assert "runs the project's code" in shown
    for option in ("--check", "--json"):
        code, shown = answering("y", option)
        assert (code, "[y/N]" in shown) == (1, False)
    assert answering("y")[0] == 0
    assert "1 installs offline" in machine.dpip("prefetch", "--check").stdout
