"""dpip's own way leaves the environment complete or as it was, and keeps its bytecode safely."""

from __future__ import annotations

import dataclasses
import errno
import io
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.features.install.sides import Sides, mounted
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

from dpip.client.environments.target_environment import STAGING_FOLDER
from dpip.features.install.placing import staging
from dpip.resolver.errors import CannotWrite

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.add("lamp", wheel("lamp", "1.0", requires=["bulb"], files={"lamp/off.py": b"1/0"}))
        fixture.add("bulb", wheel("bulb", "1.0"))
        yield fixture


@pytest.fixture
def sides(tmp_path: Path, index: FixtureIndex) -> Sides:
    made = Sides(tmp_path, "pip")
    made.environ["PIP_INDEX_URL"] = index.url
    return made


@pytest.fixture
def outdated(sides: Sides) -> Sides:
    """The environment has older versions of both packages."""
    for name in ("lamp", "bulb"):
        old = wheel(name, "0.1", files={f"{name}/old/gone.py": b""})
        (sides.folder / old.filename).write_bytes(old.content)
    sides.installed = list(sides.folder.glob("*.whl"))
    sides.reset()
    return sides


UPGRADE = ("install", "lamp==1.0", "bulb==1.0")


def fail_at_last_move(monkeypatch: pytest.MonkeyPatch, error: BaseException | None) -> None:
    """Let the second .dist-info fail to arrive; without an error, because of Ctrl-C."""
    rename, arrived = Path.rename, []

    def failing(source: Path, target: Path) -> Path:
        if target.suffix == ".dist-info" and STAGING_FOLDER not in target.parts:
            arrived.append(target)
            if len(arrived) == 2:
                if error:
                    raise error
                signal.raise_signal(signal.SIGINT)
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", failing)


def test_a_full_disk_changes_nothing(outdated: Sides, monkeypatch: pytest.MonkeyPatch) -> None:
    before = outdated.files()
    fail_at_last_move(monkeypatch, OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
    with pytest.raises(CannotWrite, match="no space left"):
        outdated.by_dpip(*UPGRADE)
    assert outdated.files() == before


def test_a_full_temporary_folder_is_not_taken_for_the_environment(sides: Sides) -> None:
    (sides.folder / "room").mkdir()
    (sides.folder / "room/pyproject.toml").touch()
    (folder := sides.folder / "small").mkdir()
    with (
        mounted(folder, "-t", "tmpfs", "-o", "size=4k", "tmpfs"),
        patch.object(tempfile, "tempdir", str(folder)),
    ):
        (folder / "filler").write_bytes(bytes(4096))
        with pytest.raises(CannotWrite, match=f"no space left in {folder}"):
            sides.by_dpip("install", "./room")


def test_ctrl_c_changes_nothing(outdated: Sides, monkeypatch: pytest.MonkeyPatch) -> None:
    before = outdated.files()
    fail_at_last_move(monkeypatch, None)
    done = outdated.by_dpip(*UPGRADE)
    assert (done.code, done.files) == (130, before)


def test_ctrl_c_at_the_very_end_leaves_no_staging_folder(
    sides: Sides, monkeypatch: pytest.MonkeyPatch
) -> None:
    complete, remove = sides.by_dpip("install", "lamp").files, shutil.rmtree
    sides.reset()

    def interrupted(folder: Path, **options: Any) -> None:
        if folder.name == STAGING_FOLDER and folder.exists():
            signal.raise_signal(signal.SIGINT)
        remove(folder, **options)

    monkeypatch.setattr(shutil, "rmtree", interrupted)
    done = sides.by_dpip("install", "lamp")
    assert (done.code, done.files) == (130, complete)


def test_a_download_that_is_stopped_leaves_no_folder(
    sides: Sides, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "dpip.features.install.placing.placing.replace",
        lambda *_: signal.raise_signal(signal.SIGINT),
    )
    assert sides.by_dpip("download", "lamp", "-d", "saved/wheels").code == 130
    assert not (sides.folder / "saved").exists()


def killed_at_each_move(sides: Sides, action: Callable[[], object]) -> list[Path]:
    """Return copies of the environment, as a kill after each move of an action would leave it."""
    moments = []

    def copying(move: Callable[[Path, Path], Path]) -> Callable[[Path, Path], Path]:
        def move_and_copy(source: Path, target: Path) -> Path:
            move(source, target)
            if (sides.prefix / staging.JOURNAL).exists():
                copy = sides.folder / os.urandom(4).hex()
                moments.append(shutil.copytree(sides.prefix, copy, symlinks=True))
            return target

        return move_and_copy

    with patch.multiple(Path, rename=copying(Path.rename), replace=copying(Path.replace)):
        action()
    return moments


def go_back_to(moment: Path, sides: Sides) -> None:
    shutil.rmtree(sides.prefix)
    shutil.copytree(moment, sides.prefix, symlinks=True)


def test_the_next_command_repairs_what_a_kill_has_left(outdated: Sides) -> None:
    before = outdated.files()
    moments = killed_at_each_move(outdated, lambda: outdated.by_dpip(*UPGRADE))
    complete = outdated.files()
    # The repair may be killed too.
    go_back_to(moments[-1], outdated)
    moments += killed_at_each_move(outdated, lambda: staging.repair([str(outdated.python)], {}))
    assert len(moments) == 16
    for moment in moments:
        go_back_to(moment, outdated)
        again = outdated.by_dpip("install", "bulb")
        assert (again.fallback_to_pip, again.files) == ("", before)
    go_back_to(moments[5], outdated)
    assert outdated.by_dpip(*UPGRADE).files == complete


@pytest.mark.full
def test_a_command_for_pip_repairs_too(outdated: Sides) -> None:
    before = outdated.files()
    go_back_to(killed_at_each_move(outdated, lambda: outdated.by_dpip(*UPGRADE))[5], outdated)
    done = dpip("install", "--no-node", "--no-index", "bulb", VIRTUAL_ENV=str(outdated.prefix))
    assert "after an interrupted install" in done.stderr
    assert outdated.files() == before


@pytest.mark.full
@pytest.mark.parametrize(
    ("name", "expected"),
    [("lamp", "bulb==1.0 lamp==1.0"), ("desk", "bulb==1.0 desk==1.0 lamp==0.1")],
)
@pytest.mark.parametrize("is_conda", [False, True])
def test_a_repair_keeps_what_pip_has_done_since_the_kill(
    outdated: Sides, index: FixtureIndex, name: str, expected: str, is_conda: bool
) -> None:
    if is_conda:
        (outdated.prefix / "conda-meta").mkdir()  # dpip then writes the same RECORD as pip.
    index.add("desk", wheel("desk", "1.0", requires=["bulb>=1"]))
    go_back_to(killed_at_each_move(outdated, lambda: outdated.by_dpip(*UPGRADE))[6], outdated)
    with outdated:
        assert outdated.by_pip("install", name).code == 0
        assert staging.repair([str(outdated.python)], {})
        assert outdated.by_pip("freeze").output.split() == expected.split()
    assert expected[-3:] in (outdated.site / "lamp/__init__.py").read_text()


def test_a_repair_keeps_the_files_of_others_in_a_folder_that_was_new(
    sides: Sides, index: FixtureIndex
) -> None:
    """With --user, that folder may be ~/.local/share."""
    index.add("desk", wheel("desk", "1.0", files={"desk-1.0.data/data/share/desk/icon": b""}))
    before = sides.files()
    moments = killed_at_each_move(sides, lambda: sides.by_dpip("install", "--no-compile", "desk"))
    go_back_to(moments[-1], sides)
    (sides.prefix / "share/diary").touch()
    subprocess.run([sides.python, "-Ic", "import desk"], check=True)  # It writes bytecode.
    assert staging.repair([str(sides.python)], {})
    assert sides.files().keys() - before.keys() == {"venv/share", "venv/share/diary"}


@pytest.mark.full
def test_a_package_that_is_uninstalled_after_a_kill_does_not_come_back(outdated: Sides) -> None:
    go_back_to(killed_at_each_move(outdated, lambda: outdated.by_dpip(*UPGRADE))[-1], outdated)
    assert dpip("uninstall", "-y", "lamp", VIRTUAL_ENV=str(outdated.prefix)).returncode == 0
    outdated.by_dpip("install", "bulb")
    assert not list(outdated.site.glob("lamp*"))


def test_old_files_that_cannot_be_deleted_do_not_end_the_fast_path(outdated: Sides) -> None:
    """Such as bytecode that root has written, or files on NFS that are still open."""
    unlink = os.unlink

    def refusing(path: str, **options: Any) -> None:
        if Path(path).name == "gone.py":
            raise PermissionError
        unlink(path, **options)

    with patch("os.unlink", refusing):
        first = outdated.by_dpip("install", "lamp==1.0")
        assert not outdated.by_dpip("install", "bulb==1.0").fallback_to_pip
    assert "cannot delete" in first.output


def test_a_journal_that_came_with_a_repository_is_not_obeyed(sides: Sides) -> None:
    clone = sides.folder / "clone"
    (clone / STAGING_FOLDER).mkdir(parents=True)
    (clone / STAGING_FOLDER / "x").write_text("planted")
    entry = json.dumps(["remove", f"{STAGING_FOLDER}/x", ".env"])
    (clone / staging.JOURNAL).write_text(f"{entry}\n")
    subprocess.run(["sh", "-c", "git init -q && git add ."], cwd=clone, check=True)
    (clone / ".env").write_text("the user's")
    with pytest.raises(staging.RepairFailed, match="tracked by git"):
        sides.by_dpip("install", "bulb", "--target", "clone")
    assert (clone / ".env").read_text() == "the user's"


def test_a_planted_lock_creates_nothing_outside(sides: Sides) -> None:
    (sides.prefix / f"{STAGING_FOLDER}.lock").symlink_to(sides.folder / "nologin")
    assert sides.by_dpip("install", "bulb").fallback_to_pip
    assert not (sides.folder / "nologin").exists()


@pytest.mark.promise(name="archives")
@pytest.mark.parametrize(
    "path", ["../precious", "link/precious", "link/..", ".git/hooks", "inner/.git/hooks"]
)
def test_a_planted_journal_changes_nothing_outside(tmp_path: Path, path: str) -> None:
    (tmp_path / "precious").touch()
    (tmp_path / "clone" / STAGING_FOLDER).mkdir(parents=True)
    (tmp_path / "clone/link").symlink_to(tmp_path)
    entry = json.dumps(["add", f"{STAGING_FOLDER}/x", path])
    (tmp_path / "clone" / staging.JOURNAL).write_text(f"{entry}\n")
    with pytest.raises(staging.RepairFailed, match="journal names"):
        staging.repair([sys.executable, "--target", str(tmp_path / "clone")], {})
    assert (tmp_path / "precious").exists()


@pytest.mark.promise(name="archives")
def test_nothing_outside_is_removed_whatever_record_says(outdated: Sides) -> None:
    # pip takes this folder for a part of the environment, because its name begins alike.
    outside = outdated.folder / "venv-other"
    outside.mkdir()
    (outside / "precious").touch()
    (outdated.site / "link").symlink_to(outside)
    rows = [
        outside,
        "../../../../venv-other/precious",
        "link/precious",
        "link/",
        "../../../..",
        ".",
    ]
    with (outdated.site / "lamp-0.1.dist-info/RECORD").open("a") as record:
        record.writelines(f"{row},,\n" for row in rows)
    done = outdated.by_dpip("install", "lamp==1.0")
    assert "Successfully installed lamp-1.0" in done.output
    assert "WARNING: Not removing" in done.output
    assert (outside / "precious").exists()
    assert (outdated.site / "bulb").exists()


@pytest.mark.full
def test_packages_of_a_lower_layer_are_replaced_or_put_back(outdated: Sides) -> None:
    def on_overlay(lower: Path) -> AbstractContextManager[None]:
        upper, work = (tempfile.mkdtemp(dir=outdated.folder) for _ in range(2))
        options = f"lowerdir={lower},upperdir={upper},workdir={work},redirect_dir=off"
        return mounted(outdated.prefix, "-t", "overlay", "-o", options, "overlay")

    (outdated.site / "lamp/old").chmod(0o750)
    before = outdated.files()
    image = shutil.copytree(outdated.prefix, outdated.folder / "image", symlinks=True)
    complete = outdated.by_dpip(*UPGRADE).files
    with on_overlay(image):
        moments = killed_at_each_move(outdated, lambda: outdated.by_dpip(*UPGRADE))
        assert outdated.files() == complete
    assert len(moments) > 8, "folders were moved file by file"
    for moment in moments:
        with on_overlay(moment):
            assert outdated.by_dpip("install", "bulb").files == before


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"odd/../inside.py": b""}, "points outside"),
        ({"odd/./x.py": b""}, "it has a file"),
        ({"odd-1.0.data/purelib/odd/__init__.py": b""}, "the same place"),
        (
            {"odd-1.0.dist-info/entry_points.txt": b"[console_scripts]\neasy_install = a:main"},
            "script",
        ),
        ({"bulb": b""}, "another kind of file"),
        ({"odd-1.0.data/data/.dpip-staging/journal": b""}, "does not write"),
    ],
)
def test_an_odd_wheel_falls_back_to_pip(
    sides: Sides, index: FixtureIndex, files: dict[str, bytes], reason: str
) -> None:
    index.add("odd", wheel("odd", "1.0", files=files))
    assert reason in sides.compare("install", "lamp", "odd").fallback_to_pip


def test_a_wheel_with_a_rare_compression_is_left_to_pip(sides: Sides, index: FixtureIndex) -> None:
    """dpip unzips with its own Python, which may have modules that the user's Python lacks."""
    content = io.BytesIO((odd := wheel("odd", "1.0")).content)
    with zipfile.ZipFile(content, "a", zipfile.ZIP_BZIP2) as archive:
        archive.writestr("odd/rare.py", "")
    index.add("odd", dataclasses.replace(odd, content=content.getvalue()))
    assert "compression" in sides.compare("install", "odd").fallback_to_pip


def test_a_wrong_file_changes_nothing(sides: Sides, index: FixtureIndex) -> None:
    index.switches.wrong_bytes = True
    assert "sha256 is" in sides.compare("install", "lamp").fallback_to_pip


def test_bytecode_is_compiled_once_and_again_if_it_is_damaged(sides: Sides) -> None:
    def compilations() -> int:
        sides.reset()
        sides.compilations = 0
        assert sides.by_dpip("install", "lamp").files == expected
        return sides.compilations

    expected = sides.by_dpip("install", "lamp").files
    assert compilations() == 0
    entry = min((sides.folder / "home" / "bytecode").iterdir())
    data = bytearray(entry.read_bytes())
    data[len(data) // 2] ^= 1
    entry.write_bytes(data)
    assert (compilations(), compilations()) == (1, 0)


def test_stored_bytecode_names_the_new_environment(sides: Sides) -> None:
    sides.by_dpip("install", "lamp")
    other = Sides(sides.folder, "pip", "other")
    other.environ = sides.environ
    other.by_dpip("install", "lamp")
    done = subprocess.run(
        [other.python, "-vc", "import lamp.off"], capture_output=True, text=True, check=False
    )
    (source,) = other.prefix.glob("lib/*/site-packages/lamp/off.py")
    assert f"matches {source}" in done.stderr
    assert f'File "{source}", line 1' in done.stderr
