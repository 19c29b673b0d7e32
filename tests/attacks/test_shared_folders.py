"""Another user can write to /tmp, and a folder that the user names may have their own work."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import BinaryIO

import pytest
from tests.base.files.output_folders import names, root_only
from tests.features.prefetch.prefetching import add_source
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import dpip_process
from tests.lib.systems import not_on_windows
from tests.lib.wheels import wheel
from tests.resolver.metadata.source_archives import source

from dpip.base.errors import OutputNotWritable
from dpip.base.files import output
from dpip.base.system import files
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.install.placing.staging import staging
from dpip.resolver.metadata.isolated_build import BuildProcesses

pytestmark = [
    pytest.mark.process,
    not_on_windows("Windows has no folder that all users share"),
    pytest.mark.promise(name="other-users"),
]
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


@pytest.mark.parametrize("way", ["index", "url", "url --no-cache"])
def test_a_resolve_builds_nothing_in_a_shared_folder(
    machine: Machine, index: FixtureIndex, shared: Path, way: str
) -> None:
    """No file ends cargo's search for `.cargo/config.toml`, which can name a program."""
    backend = "import os\nraise SystemExit(f'in {os.getcwd()} with {os.getenv(\"PYTHONPATH\")}')"
    archive = source("lamp", [], backend)
    index.add("lamp", archive)
    (machine.project / archive.filename).write_bytes(archive.content)
    cache = machine.home / "new"
    argv = way.replace("index", "lamp").replace("url", f"./{archive.filename}").split()
    done = machine.dpip("resolve", *argv, code=1, TMPDIR=str(shared), DPIP_CACHE_DIR=str(cache))
    assert f"in {cache}" in " ".join(done.stderr.split())
    # Node.js, which some backends bring, looks for modules above its own files.
    assert f"with {cache}" in " ".join(done.stderr.split())


def test_a_build_finds_no_repository_around_the_cache(
    machine: Machine, index: FixtureIndex
) -> None:
    """CI jobs keep caches in their checkout. Its tag would become the version of a package."""
    subprocess.run([programs.require("git"), "init", "-q", machine.project], check=True)
    backend = "import os\nraise SystemExit(f'found: {os.system(\"git rev-parse\") == 0}')"
    index.add("lamp", source("lamp", [], backend))
    done = machine.dpip("resolve", "lamp", "--cache-dir", ".cache", code=1)
    assert "found: False" in " ".join(done.stderr.split())


def test_builds_work_if_the_cache_is_no_folder() -> None:
    with BuildProcesses(Path(os.devnull)).temporary_directory("dpip-") as folder:
        assert folder.is_dir()


def test_a_later_build_removes_what_a_killed_one_has_left(tmp_path: Path) -> None:
    for name in ("dpip-killed", "dpip-running", "thesis"):
        (tmp_path / "dpip-tmp" / name / "work").mkdir(parents=True)
        if name != "dpip-running":
            os.utime(tmp_path / "dpip-tmp" / name, (0, 0))
    BuildProcesses(tmp_path)
    assert names(tmp_path / "dpip-tmp") == ["dpip-running", "thesis"]


# Journals


@root_only
@pytest.mark.parametrize(
    ("where", "mode", "owner", "group", "is_refused"),
    [
        ("target", 0o775, 0, ("root", []), False),
        ("target", 0o775, 0, ("staff", []), True),
        ("target", 0o775, 0, ("root", ["mallory"]), True),
        ("target", 0o755, 0, ("staff", []), False),
        ("parent", 0o775, 0, ("staff", []), True),
        ("parent", 0o777, 0, ("root", []), True),
        ("parent", 0o1777, 0, ("root", []), False),
        ("parent", 0o1777, OTHER_USER, ("root", []), True),
        ("parent", 0o755, OTHER_USER, ("root", []), True),
    ],
)
def test_no_journal_is_kept_where_others_could_replace_it(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    where: str,
    mode: int,
    owner: int,
    group: tuple[str, list[str]],
    is_refused: bool,
) -> None:
    """`group` is the name of the user's primary group, and its other members."""
    (target := tmp_path / "parent/target").mkdir(parents=True)
    folder = target if where == "target" else target.parent
    os.chown(folder, owner, os.getegid())
    folder.chmod(mode)
    entry = SimpleNamespace(gr_name=group[0], gr_mem=group[1])
    monkeypatch.setattr("grp.getgrgid", lambda _: entry)
    outcome = pytest.raises(FallbackToPip, match="other users") if is_refused else nullcontext()
    with outcome, staging(target, is_environment=False):
        pass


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
@pytest.mark.parametrize("their_folder", ["", "open", "closed", "closed/inner"])
def test_no_output_follows_another_users_link(
    shared: Path, tmp_path: Path, name: str, their_folder: str
) -> None:
    (tmp_path / ".profile").write_text("mine")
    for part in Path(their_folder).parts:
        (shared := shared / part).mkdir()
        shared.chmod(0o777 if part == "open" else 0o755)
        os.chown(shared, OTHER_USER, OTHER_USER)
    for link, target in (("to-file", tmp_path / ".profile"), ("to-folder", tmp_path)):
        (shared / link).symlink_to(target)
        os.lchown(shared / link, OTHER_USER, OTHER_USER)
    with pytest.raises(OutputNotWritable, match="another user"):
        output.write(shared / name, b"lamp==1.0")
    assert (tmp_path / ".profile").read_text() == "mine"


@root_only
@pytest.mark.parametrize("target", ["shared/planted", "shared/planted/inner/.."])
def test_no_output_follows_another_users_link_behind_ones_own(
    shared: Path, tmp_path: Path, target: str
) -> None:
    """The user has ~/scratch as a link into /tmp, which has been emptied since."""
    (tmp_path / "home/inner").mkdir(parents=True)
    (tmp_path / "scratch").symlink_to(target)
    (shared / "planted").symlink_to(tmp_path / "home")
    output.check(tmp_path / "scratch/out")
    os.lchown(shared / "planted", OTHER_USER, OTHER_USER)
    with pytest.raises(OutputNotWritable, match="another user"):
        output.write(tmp_path / "scratch/out", b"lamp==1.0")


def test_no_output_goes_through_a_hard_link_in_a_shared_folder(
    shared: Path, tmp_path: Path
) -> None:
    """On macOS anybody can make one, and it has the owner of the file."""
    (tmp_path / ".profile").write_text("mine")
    (shared / "out").hardlink_to(tmp_path / ".profile")
    with pytest.raises(OutputNotWritable, match="another user"):
        output.write(shared / "out", b"lamp==1.0")
    assert (tmp_path / ".profile").read_text() == "mine"


def test_a_download_may_be_renamed_while_another_process_examines_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (part := tmp_path / "lamp.part").touch()
    lstat, looks = os.lstat, []

    def rename_before_second_look(path: str) -> os.stat_result:
        looks.append(path)
        if looks.count(str(part)) == 2:
            part.unlink(missing_ok=True)
        return lstat(path)

    with monkeypatch.context() as patch:
        patch.setattr(os, "lstat", rename_before_second_look)
        output.refuse_planted_path(part)
    assert str(part) in looks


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
@pytest.mark.parametrize(("user", "kind"), [(4321, "file"), (0, "pipe")])
def test_only_roots_files_are_exempt_in_a_folder_of_their_owner(
    shared: Path, monkeypatch: pytest.MonkeyPatch, user: int, kind: str
) -> None:
    os.chown(shared, OTHER_USER, OTHER_USER)
    plant(shared / "out", kind)
    monkeypatch.setattr(os, "geteuid", lambda: user)
    with pytest.raises(OutputNotWritable, match="another user"):
        output.check(shared / "out")


@root_only
def test_root_gives_away_no_file_that_is_swapped_in(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The owner of a project replaces root's new file by a link, as soon as it exists."""
    plant(path := tmp_path / "out", "file")
    (passwords := tmp_path / "passwords").touch(0o600)
    create = files.create

    def create_and_swap(name: str, mode: int) -> BinaryIO:
        file = create(name, mode)
        Path(name).unlink()
        Path(name).symlink_to(passwords)
        return file

    monkeypatch.setattr(files, "create", create_and_swap)
    output.write(path, b"lamp==1.0")
    assert (passwords.stat().st_uid, passwords.stat().st_mode & 0o777) == (0, 0o600)


@root_only
@pytest.mark.parametrize("kind", ["link", "file", "pipe"])
def test_a_download_takes_nothing_that_another_user_has_put_there(
    machine: Machine, index: FixtureIndex, shared: Path, kind: str
) -> None:
    """The file has the right hash now, but its owner can change it later."""
    index.add("lamp", LAMP)
    if kind == "link":
        (shared := shared / "wheels").symlink_to(machine.project)
        os.lchown(shared, OTHER_USER, OTHER_USER)
    elif kind == "file":
        (shared / LAMP.filename).write_bytes(LAMP.content)
        plant(shared / LAMP.filename, kind)
    else:
        plant(shared / f"{LAMP.filename}.part", kind)
    assert "another user" in machine.dpip("resolve", "lamp", "--download", shared, code=None).stderr
    assert LAMP.filename not in names(machine.project)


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
