"""Files that mean something else because of the files around them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from tests.features.prefetch.reading.first_step import doubts, problems, read

from dpip import projects
from dpip.features.prefetch.reading.needs import InstallTask
from dpip.features.prefetch.reading.tasks import PrefetchRequest, read_projects

DOCS = "[project.optional-dependencies]\ndocs = ['yak']\n"
BUILD = "[build-system]\nrequires = ['setuptools']\n"
WORKSPACE = "[tool.uv.workspace]\nmembers = ['parts/*']\n"
PYLOCK = "lock-version = '1.0'\npackages = [{ name = 'yak', version = '1' }]"
COMPUTED = "setup(install_requires=read('deps.txt'))"
LOCK = """version = 1
requires-python = ">=3.11"
manifest.members = ["api", "app"]
[[package]]
name = "app"
version = "1"
source.editable = "."
dependencies = [{ name = "ant" }]
dev-dependencies.dev = [{ name = "yak" }]
metadata.requires-dist = [{ name = "ant", specifier = ">=1,<3" }]
metadata.requires-dev.dev = [{ name = "yak" }]
[[package]]
name = "api"
source.virtual = "parts/api"
dependencies = [{ name = "yak" }]
metadata.requires-dist = [{ name = "yak" }]
[[package]]
name = "ant"
version = "1"
[[package]]
name = "yak"
version = "1"
"""


def project(name: str, *dependencies: str) -> str:
    return f"[project]\nname = '{name}'\nversion = '1'\ndependencies = {list(dependencies)}\n"


APP = project("app", "Ant<3,>=1.0") + WORKSPACE + "[dependency-groups]\ndev = ['yak']\n"
UNLOCKED = {"pyproject.toml": APP, "parts/api/pyproject.toml": project("api", "yak")}
LOCKED = UNLOCKED | {"uv.lock": LOCK}


@pytest.fixture(autouse=True)
def in_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def tasks(files: dict[str, str], place: str = ".") -> dict[str, InstallTask]:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    return {task.project.path.as_posix(): task for task in read([Path(place)], ["3.12"])}


def required(task: InstallTask) -> set[str]:
    assert task.needs.requirements
    return {each.requirement.name for each in task.needs.requirements.everything.requirements}


@pytest.mark.parametrize(
    "app", [{"app/pyproject.toml": project("app", "core")}, {"app/setup.py": COMPUTED}]
)
def test_no_index_is_asked_for_the_local_sibling_of_a_project(app: dict[str, str]) -> None:
    files = {"requirements.txt": "-e ./lib\n-e ./app", "lib/pyproject.toml": project("core", "ant")}
    found = tasks(files | app)
    assert found.keys().isdisjoint(app)
    assert required(found["requirements.txt"]) == {"ant"}


def test_a_project_keeps_its_extras_beside_a_file_that_installs_it() -> None:
    found = tasks({"requirements.txt": "-e .", "pyproject.toml": project("app", "ant") + DOCS})
    assert required(found["pyproject.toml"]) == {"ant", "yak"}


@pytest.mark.parametrize("lines", ["./lib\n./app", "core[docs]\n./lib"])
def test_the_extras_of_a_local_project_are_asked_for_by_name(lines: str) -> None:
    files = {
        "lib/pyproject.toml": project("core", "ant") + DOCS,
        "app/pyproject.toml": project("app", "core[docs]"),
        "requirements.txt": lines,
    }
    assert required(tasks(files)["requirements.txt"]) == {"ant", "yak"}


def test_paths_start_where_they_lead_to_a_project() -> None:
    name = "docs/requirements.txt"
    assert "has no pyproject.toml" in problems(tasks({name: ".[docs]"})[name].needs)[0]
    assert required(tasks({"pyproject.toml": project("app", "ant") + DOCS})[name]) == {"ant", "yak"}
    assert projects.read(Path(name)).install_commands() == [
        ("pip", "install", "-r", str(Path(name)))
    ]
    assert required(tasks({name: "..[docs]"})[name]) == {"ant", "yak"}


def test_constraints_are_no_requirements() -> None:
    files = {"constraints.txt": "yak==1", "base.txt": "ant", "dev.txt": "-c base.txt\nbee"}
    found = tasks({f"requirements/{name}": text for name, text in files.items()})
    assert list(found) == ["requirements/base.txt", "requirements/dev.txt"]


@pytest.mark.parametrize(
    ("place", "production"), [(".", "ant"), ("pyproject.toml", "ant"), ("parts/api", "yak")]
)
def test_a_project_stands_for_its_lock_file(place: str, production: str) -> None:
    [task] = tasks(LOCKED, place).values()
    assert [each.name for each in task.needs.lock.production or ()] == [production]
    assert not task.needs.concerns


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("uv.lock", LOCK),
        ("uv.lock", "version = 1\nsupported-markers = ['sys_platform == \"linux\"']"),
        ("poetry.lock", "metadata.python-versions = '^3.11'"),
        ("pdm.lock", "metadata.targets = [{ requires_python = '>=3.11' }]"),
        ("pdm.lock", "metadata.targets = [{ platform = 'manylinux_2_17_x86_64' }]"),
        (
            "pdm.lock",
            (
                "metadata.targets = [{ platform = 'manylinux_2_17_x86_64' },"
                " { requires_python = '>=3.12', platform = 'windows_amd64' },"
                " { requires_python = '>=3.9', platform = 'windows_arm64' }]"
            ),
        ),
    ],
    ids=["uv", "environments", "poetry", "pdm", "pdm platform", "pdm targets"],
)
def test_a_lock_file_must_cover_the_target(name: str, text: str) -> None:
    Path(name).write_text(text)
    [task] = read_projects(PrefetchRequest([Path()], ["3.9"], ["windows"]), {}).tasks
    [concern] = task.needs.concerns
    assert concern.is_problem
    assert concern.reason.startswith("it is locked")
    covered = read_projects(PrefetchRequest([Path()], ["3.11"], ["linux"]), {}).tasks
    assert not any(each.needs.concerns for each in covered)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("['Ant", "['gnu', 'Ant", ["the lock file lacks gnu"]),
        (">=1.0", ">=2", ["the lock file lacks ant<3,>=2"]),
        # Only `uv lock --check` knows all of uv's other reasons to lock again.
        ("<3", "<4", []),
        ("'1'", "'2'", []),
    ],
)
def test_a_lock_file_must_have_each_requirement(old: str, new: str, expected: list[str]) -> None:
    found = tasks(LOCKED | {"pyproject.toml": APP.replace(old, new)})
    assert doubts(found["uv.lock"].needs) == expected


def test_the_folder_of_a_locked_member_may_be_missing() -> None:
    lock = LOCK.replace("source.virtual", "source.editable")
    lock = lock.replace('[{ name = "ant" }]', '[{ name = "ant" }, { name = "api" }]')
    found = tasks({"uv.lock": lock, "pyproject.toml": APP.replace("['Ant", "['api', 'Ant")})
    assert doubts(found["uv.lock"].needs) == [
        f"the folder {Path('parts/api')} is missing, so its build requirements are unknown"
    ]


def test_a_root_without_a_project_has_its_groups_in_uv_lock() -> None:
    lock = "version = 1\nmanifest.dependency-groups.dev = [{ name = 'yak' }]\n"
    lock += "[[package]]\nname = 'yak'\nversion = '1'"
    root = "dependency-groups.dev = ['yak']"
    assert doubts(tasks({"uv.lock": lock, "pyproject.toml": root})["uv.lock"].needs) == []
    [reason] = doubts(tasks({"pyproject.toml": root.replace("yak", "gnu")})["uv.lock"].needs)
    assert reason == "the lock file lacks gnu"


def test_computed_dependencies_need_a_new_trial_when_an_included_file_changes() -> None:
    dynamic = APP.replace("dependencies = ['Ant<3,>=1.0']", "dynamic = ['dependencies']")
    files = {"pyproject.toml": dynamic, "setup.py": COMPUTED, "deps.txt": "-r more/a.txt"}
    before = tasks(LOCKED | files | {"more/a.txt": "-r b.txt", "more/b.txt": "ant"})["uv.lock"]
    assert "only a build can tell" in doubts(before.needs)[0]
    assert tasks({"notes.txt": "bee"})["uv.lock"].needs.digest == before.needs.digest
    assert tasks({"more/b.txt": "bee"})["uv.lock"].needs.digest != before.needs.digest


@pytest.mark.parametrize("hook", ["hatch_build.py", "scripts/hook.py"])
def test_a_changed_hook_of_hatch_needs_a_new_trial(hook: str) -> None:
    project = APP.partition("[build-system]")[0] + (
        "\n[build-system]\nrequires = ['hatchling']\nbuild-backend = 'hatchling.build'\n"
        "[tool.hatch.build.hooks.custom]\n"
    )
    project += "" if hook == "hatch_build.py" else f"path = '{hook}'"
    before = tasks(LOCKED | {"pyproject.toml": project, hook: "NEEDS = ['ant']"})["uv.lock"]
    assert tasks({hook: "NEEDS = ['bee']"})["uv.lock"].needs.digest != before.needs.digest


def test_a_workspace_needs_a_lock_file() -> None:
    [concern] = tasks(UNLOCKED)["pyproject.toml"].needs.concerns
    assert concern.remedy == "run `uv lock`"


@pytest.mark.parametrize(
    ("more", "tool"),
    [
        ({}, "pip"),
        ({"app/uv.toml": ""}, "uv"),
        ({"app/pyproject.toml": f"{project('app', 'ant')}{BUILD}[tool.uv]"}, "uv"),
        ({"pyproject.toml": WORKSPACE.replace("parts/", "")}, "uv"),
    ],
)
def test_the_tool_of_a_package_does_not_depend_on_what_is_installed(
    monkeypatch: pytest.MonkeyPatch,
    more: dict[str, str],
    tool: str,
) -> None:
    Path("uv.exe" if os.name == "nt" else "uv").touch(0o755)
    monkeypatch.setenv("PATH", str(Path.cwd()))
    monkeypatch.setenv("PIP_CONSTRAINT", "limits.txt")
    name = "app/pyproject.toml"
    task = tasks({name: project("app", "ant") + BUILD, "limits.txt": "ant<2"} | more, name)[name]
    assert projects.read(Path(name)).install_commands()[0][0] == tool
    assert task.needs.requirements
    assert bool(task.needs.requirements.everything.constraints) == (tool == "pip")
    assert task.is_for_pip == (tool == "pip")


SCRIPT = "# /// script\n# requires-python = '>=3.97'\n# dependencies = ['ant<3']\n# ///\n"
SCRIPT_LOCK = """version = 1
manifest.requirements = [{ name = "ant", specifier = "<3" }]
package = [{ name = "ant", version = "1" }]
"""


def test_a_script_is_installed_from_its_lock_file() -> None:
    [task] = tasks({"tool.py": SCRIPT, "tool.py.lock": SCRIPT_LOCK}, "tool.py").values()
    assert (task.project.path, task.needs.concerns) == (Path("tool.py.lock"), ())
    assert (
        projects.read(task.project.path).install_commands()
        == projects.read(Path("tool.py")).install_commands()
    )
    assert [each.python for each in read([Path()])] == ["3.97"]
    [task] = tasks({"tool.py": SCRIPT.replace("'ant", "'yak', 'ant")}).values()
    [concern] = task.needs.concerns
    assert concern.reason == "the lock file lacks yak"
    assert concern.remedy == "run `uv lock --script tool.py`"


def test_the_members_of_a_workspace_need_no_note(capsys):
    lock = "version = 1\n[[package]]\nname = 'app'\nsource.virtual = '.'\n"
    lock += "[[package]]\nname = 'lib'\nsource.virtual = 'examples/lib'\n"
    lock += "dependencies = [{ name = 'ant' }]\n[[package]]\nname = 'ant'\nversion = '1'\n"
    root = project("app") + "[tool.uv.workspace]\nmembers = ['examples/*']"
    member = {"examples/lib/pyproject.toml": project("lib", "ant")}
    assert len(tasks({"uv.lock": lock, "pyproject.toml": root} | member)) == 1
    assert capsys.readouterr().err == ""


def test_a_dependency_by_path_has_groups_that_are_not_locked(
    capsys: pytest.CaptureFixture[str],
) -> None:
    lock = "version = 1\n[[package]]\nname = 'app'\nsource.virtual = '.'\n"
    lock += "dependencies = [{ name = 'lib' }, { name = 'ant' }]\n"
    lock += "[[package]]\nname = 'ant'\nversion = '1'\n"
    lock += "[[package]]\nname = 'lib'\nsource.virtual = '../lib'\n"
    lock += "metadata.requires-dist = [{ name = 'yak', marker = \"extra == 'docs'\" }]"
    files = {"app/uv.lock": lock, "app/pyproject.toml": project("app", "lib", "ant")}
    [task] = tasks(files | {"lib/pyproject.toml": project("lib") + DOCS}).values()
    assert not task.needs.concerns
    assert "counts only as" in capsys.readouterr().err
    _, named = read([Path("app"), Path("lib/pyproject.toml")], ["3.12"])
    assert required(named) == {"yak"}


@pytest.mark.parametrize(
    ("name", "text", "hides"),
    [
        ("pylock.docs.toml", PYLOCK, False),
        ("Pipfile.lock", '{"_meta": {}, "default": {"yak": {"version": "==1"}}}', False),
        ("pylock.toml", PYLOCK, True),
    ],
    ids=["other pylock", "pipenv", "pylock"],
)
def test_only_its_own_lock_file_hides_a_project(name: str, text: str, hides: bool) -> None:
    found = tasks({name: text, "pyproject.toml": project("app", "ant") + BUILD})
    assert found.keys() == ({name} if hides else {name, "pyproject.toml"})


def test_the_folder_requirements_may_be_the_current_one(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("requirements").mkdir()
    monkeypatch.chdir("requirements")
    assert list(tasks({"base.txt": "ant"})) == ["base.txt"]
