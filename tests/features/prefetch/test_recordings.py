"""What a recording replaces, what it counts for, and until when."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.features.prefetch.reading.first_step import doubts, read
from tests.lib.nodes import dpip

from dpip.features.prefetch.reading.needs import LocalProject
from dpip.features.prefetch.reading.tasks import (
    PrefetchRequest,
    project_of_requirement,
    read_projects,
)
from dpip.features.prefetch.recordings import (
    RecordedFile,
    Recording,
    Trial,
    load_recordings,
    save_recording,
)
from dpip.features.prefetch.running.command import pythons_named_in
from dpip.features.prefetch.running.observed_files import SeenPackage
from dpip.home import prepare
from dpip.resolver.stored import dependencies_in
from dpip.store.databases import Databases
from dpip.store.state.prefetched import prefetched_names

INDEX = "https://index.example/simple/"
LAMP_1, LAMP_2, DESK = "lamp-1.0.tar.gz", "lamp-2.0.tar.gz", "desk-1.0.tar.gz"
WHEEL_2 = "lamp-2.0-cp313-cp313-win32.whl"


def recording(identity: str, *filenames: str, trial: Trial | None = None) -> Recording:
    files = tuple(RecordedFile.named(name, "0" * 64, INDEX) for name in filenames)
    return Recording(identity, files, trial=trial)


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        (recording("tox", LAMP_1), {LAMP_1, DESK}),
        (recording("tox", WHEEL_2), {LAMP_2, WHEEL_2, DESK}),
        (recording("nox", LAMP_1), {LAMP_1, LAMP_2, DESK}),
        (recording("tox", LAMP_1, trial=Trial("", "")), {LAMP_1}),
        (recording("tox", trial=Trial("", "", failure="no network")), {LAMP_2, DESK}),
    ],
)
def test_what_a_second_run_replaces(tmp_path: Path, second: Recording, expected: set[str]) -> None:
    prepare(home := tmp_path / "home")
    save_recording(home, tmp_path, recording("tox", LAMP_2, DESK))
    save_recording(home, tmp_path, second)
    [found] = load_recordings(home).values()
    assert {file.filename for each in found for file in each.files} == expected
    with Databases(home) as databases:
        assert prefetched_names(databases.state) == expected


def test_a_failed_trial_inherits_nothing_from_an_earlier_state_of_the_project() -> None:
    earlier = recording("trial", DESK, trial=Trial("", "before"))
    assert not recording("trial", trial=Trial("", "now", failure="no network")).after(earlier).files


def test_no_secret_in_a_dependency_is_recorded() -> None:
    metadata = b"Metadata-Version: 2.1\nName: lamp\nVersion: 1\nRequires-Dist: rug\n"
    metadata += b"Requires-Dist: desk @ https://me:secret@files.example/desk.zip?key=secret\n"
    seen = SeenPackage(dependencies_in(metadata, LAMP_1))
    assert set(seen.as_tried().requires) == {"rug", "desk @ https://files.example/desk.zip"}


def test_pure_wheels_are_enough_only_for_the_python_of_their_command(tmp_path: Path) -> None:
    files = recording("tox", "lamp-1.0-py3-none-any.whl").files
    recordings = {tmp_path: [Recording("tox", files, pythons=("3.13",))]}
    same, other = read_projects(PrefetchRequest([tmp_path], ["3.13", "3.9"]), recordings).tasks
    assert doubts(same.needs) == []
    assert doubts(other.needs) == [
        "they were fetched for Python 3.13, so the command may need more"
    ]


def test_each_command_has_its_own_pythons(tmp_path: Path) -> None:
    files = recording("", "lamp-1.0-py3-none-any.whl").files
    old, new = (Recording(x, files, pythons=(x,)) for x in ("3.9", "3.13"))
    request = PrefetchRequest([tmp_path], ["3.9"])
    assert doubts(read_projects(request, {tmp_path: [old, new]}).tasks[0].needs)
    assert not doubts(read_projects(request, {tmp_path: [new.after(old)]}).tasks[0].needs)
    assert Recording("", recording("", LAMP_2).files, pythons=("3.13",)).after(old).pythons == (
        "3.13",
    )


@pytest.mark.parametrize(
    ("arguments", "left"),
    [
        ("requirements-dev.txt", {"tox", "requirements.txt", "uv.lock", "lamp"}),
        ("--with lamp", {"tox", "requirements.txt", "requirements-dev.txt", "uv.lock"}),
        ("member", {"tox", "requirements.txt", "requirements-dev.txt", "lamp"}),
        (".", set()),
    ],
)
def test_forget_spares_the_neighbours(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: str, left: set[str]
) -> None:
    prepare(home := tmp_path / "home")
    monkeypatch.chdir(tmp_path)
    Path("member").mkdir()
    Path("member/pyproject.toml").write_text("[project]\nname = 'member'")
    Path("pyproject.toml").write_text("[tool.uv.workspace]\nmembers = ['member']")
    save_recording(home, tmp_path, recording("tox", DESK))
    projects = {"lamp": project_of_requirement("lamp")}
    for name in ("requirements.txt", "requirements-dev.txt", "uv.lock"):
        Path(name).touch()
        projects[name] = LocalProject(Path(name))
    for name, project in projects.items():
        save_recording(home, tmp_path, recording(name, DESK, trial=Trial(project.identity, "")))
    assert dpip("prefetch", "--forget", "typo", DPIP_HOME=str(home)).returncode == 2
    assert dpip("prefetch", "--forget", *arguments.split(), DPIP_HOME=str(home)).returncode == 0
    assert {x.identity for own in load_recordings(home).values() for x in own} == left


@pytest.mark.parametrize(
    ("command", "pythons"),
    [
        ("tox -e py39,py313-lint", ["3.13", "3.9"]),
        ("/usr/bin/python3.9 -m pip install lamp", ["3.9"]),
        ("uvx --python=3.12.3 lamp", ["3.12"]),
        ("python3 -m pip install lamp==3.9 desk-1-py38-none-any.whl", []),
    ],
)
def test_a_command_may_name_its_pythons(command: str, pythons: list[str]) -> None:
    assert pythons_named_in(command.split()) == pythons


@pytest.mark.parametrize(
    ("code", "edited", "ends_trial"),
    [
        ("open('deps.txt')", "deps.txt", True),
        ("glob('reqs/*')", "reqs/base.txt", True),
        ("from room._deps import ALL", "room/_deps.py", True),
        ("import helper", "needs.json", True),
        ("open('README.md')", "README.md", False),
        ("import room", "room/views.py", False),
        ("import room", "output.txt", False),
    ],
)
def test_a_trial_ends_with_a_file_that_setup_py_may_read(
    tmp_path: Path, code: str, edited: str, ends_trial: bool
) -> None:
    (tmp_path / "setup.py").write_text(f"{code}\nsetup(install_requires=computed())")
    (tmp_path / "helper.py").write_text("open('needs.json')")
    (tmp_path / edited).parent.mkdir(exist_ok=True)
    (tmp_path / edited).write_text("lamp")
    [before] = read([tmp_path], ["3.12"])
    (tmp_path / edited).write_text("desk")
    [after] = read([tmp_path], ["3.12"])
    assert (before.needs.digest != after.needs.digest) == ends_trial
