"""Another user can write to /tmp, and a folder that the user names may have their own work."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest
from tests.base.output_folders import names, root_only
from tests.features.prefetch.prefetching import add_source
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import dpip_process
from tests.lib.systems import not_on_windows
from tests.lib.wheels import wheel

from dpip.base import output
from dpip.base.errors import OutputNotWritable

pytestmark = [pytest.mark.process, not_on_windows("Windows has no folder that all users share")]
OTHER_USER = 1234
LAMP = wheel("lamp", "1.0")


@pytest.fixture
def shared(tmp_path: Path) -> Path:
    """A folder like /tmp."""
    (folder := tmp_path / "shared").mkdir()
    folder.chmod(0o1777)
    return folder


def plant(path: Path, kind: str) -> None:
    if kind == "pipe":
        os.mkfifo(path)
    else:
        path.touch()
    path.chmod(0o666)
    os.chown(path, OTHER_USER, OTHER_USER)


# Tools in temporary folders


@pytest.mark.full_except("uv.toml")
@pytest.mark.parametrize("name", ["uv.toml", "pyproject.toml"])
def test_a_trial_obeys_no_settings_above_its_folder(
    machine: Machine, index: FixtureIndex, shared: Path, name: str
) -> None:
    """The data directory is in the shared folder too. The user's own uv.toml names their index."""
    folders = (programs.require("uv").parent, Path(sys.executable).parent, machine.environ["PATH"])
    machine.environ |= {
        "PATH": os.pathsep.join(map(str, folders)),
        "TMPDIR": str(shared),
        "DPIP_HOME": str(shared / "dpip"),
        "XDG_CONFIG_HOME": str(machine.home / "config"),
    }
    for variable in ("UV_NO_CONFIG", "UV_DEFAULT_INDEX", "UV_INDEX_URL"):
        machine.environ.pop(variable, None)
    (machine.home / "config/uv").mkdir(parents=True)
    (machine.home / "config/uv/uv.toml").write_text(f"index-url = '{index.url}'")
    add_source(index)
    project = "[project]\nname = 'app'\nversion = '1'\ndependencies = ['source']\n"
    machine.write({"pyproject.toml": project})
    with FixtureIndex() as stranger:
        text = f"extra-index-url = ['{stranger.url}']\n"
        if name == "pyproject.toml":
            text = f"[tool.uv]\n{text}workspace.members = ['**/copy/*']"
        (shared / name).write_text(text)
        [answer] = machine.json("prefetch", "--build")["projects"]
        assert answer["proved_by"][0].startswith("uv sync")
        assert stranger.requests == []


# Journals


@pytest.mark.parametrize("command", ["download --dest", "install --target"])
def test_no_journal_is_obeyed_in_a_shared_folder(
    machine: Machine, index: FixtureIndex, shared: Path, command: str
) -> None:
    """By a race, another user can make dpip take their journal for its own, as this one is."""
    index.add("lamp", LAMP)
    (shared / ".dpip-staging").mkdir()
    (shared / ".dpip-staging/old-1").write_text("the other user's")
    entry = ["remove", ".dpip-staging/old-1", "moved"]
    (shared / ".dpip-staging/journal").write_text(json.dumps(entry) + "\n")
    machine.dpip(*command.split(), shared, "lamp")
    assert {"lamp", LAMP.filename} & set(names(shared))
    assert names(shared / ".dpip-staging") == ["journal", "old-1"]
    assert not (shared / "moved").exists()


# Outputs


@root_only
@pytest.mark.parametrize("kind", ["file", "pipe"])
def test_no_output_goes_into_what_another_user_has_put_there(shared: Path, kind: str) -> None:
    plant(path := shared / "out", kind)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        with pytest.raises(OutputNotWritable, match="another user"):
            output.write(path, b"lamp==1.0")
        assert os.read(reader, 100) == b""
        assert path.stat().st_size == 0
    finally:
        os.close(reader)


@root_only
@pytest.mark.parametrize("name", ["to-file", "to-folder/.profile"])
def test_no_output_follows_another_users_link(shared: Path, tmp_path: Path, name: str) -> None:
    (tmp_path / ".profile").write_text("mine")
    for link, target in (("to-file", tmp_path / ".profile"), ("to-folder", tmp_path)):
        (shared / link).symlink_to(target)
        os.lchown(shared / link, OTHER_USER, OTHER_USER)
    with pytest.raises(OutputNotWritable, match="another user"):
        output.write(shared / name, b"lamp==1.0")
    assert (tmp_path / ".profile").read_text() == "mine"


@root_only
def test_a_mounted_project_gets_output_unless_that_is_private(tmp_path: Path) -> None:
    (project := tmp_path / "project").mkdir()
    project.chmod(0o777)
    os.chown(project, OTHER_USER, OTHER_USER)
    plant(path := project / "out", "file")
    output.write(path, b"lamp==1.0")
    with pytest.raises(OutputNotWritable, match="another user"):
        output.write(path, b"secret", private=True)
    assert (path.read_bytes(), path.stat().st_uid) == (b"lamp==1.0", OTHER_USER)


@root_only
def test_no_command_writes_into_another_users_file(
    machine: Machine, index: FixtureIndex, shared: Path
) -> None:
    index.add("lamp", LAMP)
    machine.dpip("install", "lamp")
    machine.write({"requirements.txt": "lamp"})
    for name in ("out", f"{LAMP.filename}.part"):
        plant(shared / name, "file")
    (shared / "wheels").mkdir()
    os.chown(shared / "wheels", OTHER_USER, OTHER_USER)
    for command in (
        f"node backup {shared}/out",
        f"snapshot create --include-private -o {shared}/out",
        f"snapshot create --format wheelhouse -o {shared}/wheels",
        f"resolve lamp --download {shared}",
    ):
        assert "another user" in machine.dpip(*command.split(), code=None).stderr, command
    assert not any(path.is_file() and path.read_bytes() for path in shared.rglob("*"))


# The data directory


@pytest.mark.full_except("repositories")
@pytest.mark.parametrize("name", ["repositories", "archives", "bytecode", "tools"])
def test_a_folder_with_the_users_work_is_no_data_directory(tmp_path: Path, name: str) -> None:
    (work := tmp_path / "work" / name / "thesis").mkdir(parents=True)
    for command in ("config set cooldown 1d", "store gc --cache"):
        done = dpip_process(*command.split(), DPIP_HOME=str(tmp_path / "work"))
        assert done.returncode == 2
        assert "is not a data directory" in done.stderr
    assert sorted((tmp_path / "work").rglob("*")) == [work.parent, work]


@pytest.mark.parametrize("name", [".bashrc", "config.toml", "archives/lost+found/"])
def test_a_folder_with_other_files_can_become_one(
    machine: Machine, index: FixtureIndex, name: str
) -> None:
    """These are a service's home directory, prepared settings, and an empty volume."""
    index.add("lamp", LAMP)
    machine.data.mkdir(exist_ok=True)
    if name.endswith("/"):
        (machine.data / name).mkdir(parents=True)
    else:
        (machine.data / name).touch()
    machine.dpip("install", "lamp")
    machine.dpip("store", "gc", "--cache")
