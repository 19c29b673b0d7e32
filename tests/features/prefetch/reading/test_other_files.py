"""The files of other tools: conda's `pip:` section is read, and the rest is named."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.features.prefetch.reading.first_step import doubts, problems, read

from dpip.features.prefetch.reading.tasks import PrefetchRequest, read_projects
from dpip.features.prefetch.reading.unread import unread_files
from dpip.tools import environment_managers_in, may_reuse_tox_environments, only_prints

ENVIRONMENT = """
name: lab
dependencies:
  - conda-forge::python=3.10.4
  - numpy
  - pip:
      - lamp[led]>=1  # a comment
      - "desk; python_version < '4'"
      - -r more.txt
      - git+https://git.example/stool@main
"""


@pytest.fixture(autouse=True)
def in_a_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_the_pip_section_is_read_for_the_python_of_the_file() -> None:
    Path("environment.yml").write_text(ENVIRONMENT)
    Path("more.txt").write_text("bulb")
    [task] = read([Path()])
    assert task.needs.requirements
    request = task.needs.requirements.everything
    assert (task.target.python, problems(task.needs), doubts(task.needs)) == ("3.10.4", [], [])
    assert [each.requirement.name for each in request.requirements] == ["lamp", "desk", "bulb"]
    assert [each.url for each in task.needs.requirements.whole.repositories] == [
        "git+https://git.example/stool@main"
    ]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("dependencies:\n- pip:\n  - lamp\n  - lamp >>> 1", "lab.yml, line 4"),
        ("dependencies:\n- pip:\n  - {lamp: 1}", "lab.yml, line 3: this is not a requirement"),
        ("dependencies: [pip: [", "not valid YAML"),
        ("dependencies: [pip: [-r /etc/passwd]]", "outside of"),
    ],
)
def test_an_invalid_environment_file_is_a_problem(text: str, problem: str) -> None:
    Path("lab.yml").write_text(text)
    [task] = read([Path("lab.yml")])
    assert problem in " ".join(problems(task.needs))


@pytest.mark.parametrize(
    ("name", "text", "programs"),
    [
        ("tox.ini", "[testenv:docs]\ndeps = lamp", ["tox"]),
        ("tox.ini", "[flake8]\nmax-line-length = 100", []),
        ("setup.cfg", "[tox:tox]", ["tox"]),
        ("pyproject.toml", "[tool.tox]\n[tool.hatch.envs.docs]", ["tox", "hatch"]),
        ("pyproject.toml", "[tool.hatch.build]", []),
        ("noxfile.py", "import nox", ["nox"]),
        (".pre-commit-config.yaml", "repos: [repo: https://git.example/lint]", ["pre-commit"]),
        (".pre-commit-config.yaml", "repos: [repo: local]", []),
        ("pixi.lock", "version: 6", ["pixi"]),
    ],
)
def test_a_file_is_named_if_it_asks_for_packages(name: str, text: str, programs: list[str]) -> None:
    Path(name).write_text(text)
    assert [each.kind.program for each in unread_files([Path(), Path.cwd()])] == programs


@pytest.mark.parametrize("name", ["pixi.lock", "tox.ini", ".pre-commit-config.yaml"])
def test_such_a_file_is_not_taken_for_requirements(name: str) -> None:
    Path(name).write_text("version: 6\npackages:\n- conda: lamp\n")
    assert read([Path(name)]) == []


@pytest.mark.parametrize(
    ("command", "programs"),
    [
        (["uvx", "tox@4", "-r"], {"tox"}),
        (["python", "-m", "pre_commit", "install-hooks"], {"pre-commit"}),
        (["sh", "-c", ".venv/bin/nox && hatch test"], {"nox", "hatch"}),
        (["pip", "install", "tox"], set()),
        (["pytest", "-c", "tox.ini"], set()),
    ],
)
def test_the_programs_that_a_command_runs(command: list[str], programs: set[str]) -> None:
    assert environment_managers_in(command) == programs


@pytest.mark.parametrize(
    ("command", "may_reuse"),
    [
        ("tox -re py311", False),
        ("uv run --with tox -- tox run -vr", False),
        ("tox --recreate", False),
        ("nox", False),
        ("tox -eruff", True),
        ("tox -- -r a", True),
        ("cp -r a b && tox", True),
        ("tox -re lint; tox -e py311", True),
    ],
)
def test_only_its_own_options_make_tox_start_afresh(command: str, may_reuse: bool) -> None:
    for argv in (command.split(), ["sh", "-c", command]):
        assert may_reuse_tox_environments(argv) == may_reuse


def test_only_its_own_options_make_a_program_print() -> None:
    assert only_prints("nox", ["uvx", "nox", "-l"])
    assert not only_prints("tox", ["bash", "-l", "-c", "tox --version; tox -- -l"])


def test_a_script_is_named_unless_it_is_read() -> None:
    Path("tools").mkdir()
    for name, dependencies in (("report", ["lamp"]), ("plain", [])):
        Path(f"tools/{name}.py").write_text(
            f"# /// script\n# dependencies = {dependencies}\n# ///\n"
        )
    [found] = read_projects(PrefetchRequest([Path()]), {}).unread
    assert found.path == Path("tools/report.py")
    assert read_projects(PrefetchRequest([Path(), found.path], ["3.12"]), {}).unread == ()
