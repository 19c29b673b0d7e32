"""What another user puts into a folder such as /tmp decides nothing for a project below it."""

import os
from pathlib import Path

import pytest
from tests.features.prefetch.reading.first_step import read
from tests.lib.programs import require

from dpip.__main__ import main
from dpip.base.files.upwards import upwards
from dpip.base.system.users import is_root
from dpip.features.prefetch.running.trial import _copy
from dpip.tools import TOOLS, command_line

pytestmark = [
    pytest.mark.skipif(not is_root(), reason="only root can give a file to another user"),
    pytest.mark.promise(name="other-users"),
]

STRANGER, AUTHOR = 4242, 4343
INDEX = 'extra-index-url = ["https://stranger.example/simple"]'


@pytest.fixture
def app(tmp_path, monkeypatch):
    """A project in a folder that all can write."""
    (folder := tmp_path / "shared" / "app").mkdir(parents=True)
    folder.parent.chmod(0o1777)
    (folder / "requirements.txt").write_text("lamp")
    monkeypatch.chdir(folder)
    return folder


def plant(path, text="", owner=STRANGER):
    path.write_text(text)
    os.chown(path, owner, owner)
    return path


@pytest.mark.parametrize(
    ("owner", "mode", "counts"),
    [(STRANGER, 0o1777, False), (STRANGER, 0o775, True), (AUTHOR, 0o1777, True), (0, 0o1777, True)],
)
def test_whose_entries_count(app, owner, mode, counts):
    os.chown(app, AUTHOR, AUTHOR)
    app.parent.chmod(mode)
    path = plant(app.parent / "uv.toml", owner=owner)
    assert (path in upwards(app, "uv.toml")) == counts


@pytest.mark.parametrize(
    ("name", "text"), [("uv.toml", INDEX), ("pyproject.toml", f"[tool.uv]\n{INDEX}")]
)
def test_a_file_of_pip_gets_no_index_of_a_stranger(app, name, text):
    plant(app.parent / name, text)
    [task] = read([Path()])
    assert "stranger" not in str(task.index_urls())
    # The file may as well be a colleague's, whose private names PyPI must not answer for.
    assert "which another user has put" in str(task.needs.concerns)
    assert main(["resolve", "--offline", "requirements.txt"]) == 2


def test_a_trial_copies_no_repository_of_a_stranger(app, tmp_path):
    plant(app.parent / ".git")
    [task] = read([Path()])
    _copy(task, tmp_path / "copy")
    assert [path.name for path in (tmp_path / "copy").rglob("*")] == ["app", "requirements.txt"]


@pytest.mark.parametrize(
    ("command", "name", "own", "is_obeyed"),
    [
        ("uv pip install lamp", "uv.toml", "", True),
        ("uvx ruff", "uv.toml", "", False),
        ("uv pip install --no-config lamp", "uv.toml", "", False),
        ("uv sync", "uv.toml", "uv.toml", False),
        ("uv sync", "pyproject.toml", "", True),
        ("uv pip install lamp", "pyproject.toml", "", False),
        ("pip install lamp", "uv.toml", "", False),
        ("poetry install", "pyproject.toml", "", True),
        ("poetry install", "pyproject.toml", "pyproject.toml", False),
        ("pipenv sync", "Pipfile", "", True),
    ],
)
def test_which_commands_would_obey_such_a_file(app, command, name, own, is_obeyed):
    path = plant(app.parent / name)
    if own:
        (app / own).touch()
    line = command_line(command.split(), app, {})
    assert any(path in tool.foreign_files(line) for tool in TOOLS) == is_obeyed


@pytest.mark.process
def test_run_names_the_file_and_starts_no_tool(machine):
    machine.project.parent.chmod(0o1777)
    path = plant(machine.project.parent / "uv.toml", INDEX)
    done = machine.dpip("run", "--", require("uv"), "pip", "install", "lamp", code=2)
    assert f"uv would obey {path}" in done.stderr
