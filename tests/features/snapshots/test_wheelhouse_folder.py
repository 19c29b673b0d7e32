"""A wheelhouse replaces only what dpip has written. `tests/air_gap/` installs from wheelhouses."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.lib.systems import needs_symlinks, not_on_windows

from dpip.base.errors import OutputNotWritable
from dpip.features.prefetch.reading.search import WHEELHOUSE_LIST, find
from dpip.features.snapshots.wheelhouse import Wheelhouse
from dpip.features.snapshots.wheelhouse_folder import check_folder, write_wheelhouse
from dpip.home import prepare
from dpip.store.archives.content_store import NotInStore, StoreDamaged, opened

LAMP, DESK, PYTHON = "lamp-1.0.tar.gz", "desk-1.0.tar.gz", "python/20250115/cpython.tar.gz"
Write = Callable[..., None]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "project/house"


@pytest.fixture
def write(tmp_path: Path, folder: Path) -> Iterator[Write]:
    """Write a wheelhouse with some of the three files; any other one is not stored."""
    folder.parent.mkdir()
    prepare(tmp_path / "home")
    with opened(tmp_path / "home") as archives:
        for name in (LAMP, DESK, PYTHON):
            (tmp_path / "file").write_text(name)
            archives.files.put(tmp_path / "file", sha256(name), Path(name).name)

        def write(*names: str, private: bool = False) -> None:
            house = Wheelhouse({name: sha256(name) for name in names})
            write_wheelhouse(house, folder, archives, lambda *_: None, private=private)

        yield write


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def contents(folder: Path) -> dict[str, bytes]:
    paths = folder.rglob("*")
    return {x.relative_to(folder).as_posix(): x.read_bytes() if x.is_file() else b"" for x in paths}


def test_an_earlier_wheelhouse_is_replaced(write: Write, folder: Path) -> None:
    write(LAMP, PYTHON)
    write(DESK)
    listed = f"{sha256(DESK)}  {DESK}\n"
    assert contents(folder) == {DESK: DESK.encode(), WHEELHOUSE_LIST: listed.encode()}


@pytest.mark.parametrize("name", [".DS_Store", "python/Thumbs.db", ".gitkeep", ".git/HEAD"])
def test_what_desktops_and_version_control_leave_stays(
    write: Write, folder: Path, name: str
) -> None:
    write(LAMP, PYTHON)
    (folder / name).parent.mkdir(exist_ok=True)
    (folder / name).write_text("clutter")
    write(DESK)
    found = contents(folder)
    assert (found[name], DESK in found, LAMP in found) == (b"clutter", True, False)


def test_two_commands_write_one_after_the_other(write: Write, folder: Path) -> None:
    write(LAMP, DESK, PYTHON)
    whole = contents(folder)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: write(LAMP, DESK, PYTHON), range(8)))
    assert contents(folder) == whole


@pytest.mark.parametrize("name", ["notes.txt", LAMP, "python/notes.txt"])
@pytest.mark.parametrize("is_wheelhouse", [False, True])
def test_a_file_of_the_user_is_kept(
    write: Write, folder: Path, name: str, is_wheelhouse: bool
) -> None:
    if is_wheelhouse:
        write(LAMP)
    (folder / name).parent.mkdir(parents=True, exist_ok=True)
    (folder / name).write_text("mine")
    before = contents(folder)
    with pytest.raises(OutputNotWritable, match=f"{name} in it was not written by dpip"):
        write(LAMP, DESK)
    assert contents(folder) == before


def test_a_failure_changes_nothing(write: Write, folder: Path) -> None:
    with pytest.raises(NotInStore):
        write(DESK, "rug-1.0.tar.gz")
    assert not folder.exists()
    write(LAMP)
    before = contents(folder)
    with pytest.raises(NotInStore):
        write(DESK, "rug-1.0.tar.gz")
    assert contents(folder) == before


def test_its_requirements_are_not_taken_for_a_project(write: Write, folder: Path) -> None:
    write(LAMP)
    for each in (folder, folder.parent):
        (each / "requirements.txt").write_text("lamp")
    assert [each.folder for each in find([folder.parent]).projects] == [folder.parent]


def test_a_damaged_copy_replaces_no_wheelhouse(write: Write, folder: Path, tmp_path: Path) -> None:
    write(DESK)
    before = contents(folder)
    (stored,) = (tmp_path / "home").rglob(LAMP)
    stored.write_text(DESK)
    with pytest.raises(StoreDamaged):
        write(LAMP)
    assert contents(folder) == before


@needs_symlinks
@pytest.mark.parametrize("name", [LAMP, "python"])
def test_a_link_is_the_users_even_if_it_leads_to_the_same_content(
    write: Write, folder: Path, tmp_path: Path, name: str
) -> None:
    write(LAMP, PYTHON)
    (folder / name).symlink_to((folder / name).rename(tmp_path / "moved"))
    with pytest.raises(OutputNotWritable):
        write(DESK)


@not_on_windows("files have no modes there")
@pytest.mark.parametrize(("private", "mode"), [(True, 0o600), (False, 0o644)])
def test_private_packages_are_for_their_owner(
    write: Write, folder: Path, private: bool, mode: int
) -> None:
    write(LAMP, private=private)
    for name in (LAMP, WHEELHOUSE_LIST):
        assert (folder / name).stat().st_mode & 0o777 == mode


@not_on_windows("it has no such pipes")
def test_a_pipe_does_not_pass_for_the_lock(write: Write, folder: Path) -> None:
    write(LAMP)
    os.mkfifo(folder / ".dpip-wheelhouse.new.lock")
    with pytest.raises(OutputNotWritable, match="not written by dpip"):
        check_folder(folder)
