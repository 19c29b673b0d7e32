from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from dpip.base.files import output
from dpip.base.system import files, locks, processes
from dpip.base.system.files import write_atomically
from dpip.base.system.programs import find_program
from dpip.home import Home, prepare
from dpip.ipc.owner import Owner


def written(path: Path, content: bytes) -> Path:
    path.write_bytes(content)
    return path


def test_an_open_file_can_be_renamed_replaced_and_removed(tmp_path: Path) -> None:
    first, target = written(tmp_path / "a", b"first\r\n\x1a"), tmp_path / "target"
    with files.open_shared(first) as old:
        files.replace(first, target)
        files.replace(written(tmp_path / "b", b"second"), target)
        with files.open_shared(target) as new:
            files.remove(target)
            written(target, b"third")
            assert (old.read(), new.read()) == (b"first\r\n\x1a", b"second")
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"third"]


def test_a_missing_file_is_removed_but_not_opened(tmp_path: Path) -> None:
    files.remove(tmp_path / "a")
    with pytest.raises(FileNotFoundError):
        files.open_shared(tmp_path / "a")


def test_threads_read_ranges_of_one_descriptor(tmp_path: Path) -> None:
    content = bytes(range(256)) * 64
    with files.open_shared(written(tmp_path / "a", content)) as file, ThreadPoolExecutor() as pool:
        pieces = pool.map(lambda at: files.read_at(file.fileno(), 7, at), range(0, len(content), 7))
        assert b"".join(pieces) == content


def test_secrets_are_private_in_a_folder_that_is_not(tmp_path: Path) -> None:
    (home := tmp_path / "home").mkdir()
    home.chmod(0o755)
    written(home / "notes", b"").chmod(0o644)
    prepare(home)
    Owner(home)
    output.write(home / "secret", b"x", private=True)
    if files.is_private(home):
        pytest.skip("new folders are private here, as in a user's profile on Windows")
    assert not files.is_private(home / "notes")
    assert files.is_private(Home(home).owner_key)
    assert files.is_private(home / "secret")
    files.make_private(home)
    assert files.is_private(home)


def test_a_lock_has_one_holder(tmp_path: Path) -> None:
    release = locks.try_lock(tmp_path / "lock")
    with pytest.raises(TimeoutError):
        locks.try_lock(tmp_path / "lock")
    release()
    locks.try_lock(tmp_path / "lock")()


def test_writers_of_a_file_take_turns_although_each_renames_it(tmp_path: Path) -> None:
    part = tmp_path / "part"

    def write(number: int) -> bytes:
        with locks.writing(part):
            written(part, bytes([number]))
            return part.rename(tmp_path / str(number)).read_bytes()

    with ThreadPoolExecutor(4) as pool:
        assert b"".join(pool.map(write, range(20))) == bytes(range(20))


@pytest.mark.parametrize(("content", "stays"), [(b"", False), (b"half", True)])
def test_a_failed_writer_leaves_no_empty_file(tmp_path: Path, content: bytes, stays: bool) -> None:
    part = tmp_path / "part"
    with contextlib.suppress(KeyboardInterrupt), locks.writing(part, delete_if_empty=True):
        written(part, content)
        raise KeyboardInterrupt
    assert part.exists() == stays


def test_a_program_in_the_current_directory_is_not_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = written(tmp_path / ("git.cmd" if sys.platform == "win32" else "git"), b"")
    program.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    assert find_program("git", str(tmp_path / "elsewhere")) is None
    assert find_program("git", str(tmp_path)) == str(program)


@pytest.mark.process
@pytest.mark.parametrize("has_proc", {processes.HAS_PROC, False})
def test_a_process_has_a_start_time_until_it_ends(
    has_proc: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(processes, "HAS_PROC", has_proc)
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as child:
        started = processes.start_time(child.pid)
        assert started not in {None, processes.start_time(os.getpid())}
        assert processes.start_time(child.pid) == started
        child.communicate(b"\n")
    assert processes.start_time(child.pid) is None


def test_a_file_is_replaced_only_by_content_that_has_reached_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(descriptor: int) -> None:
        raise OSError(f"cannot sync {os.fstat(descriptor).st_size} bytes")

    write_atomically(tmp_path / "key", b"old")
    with pytest.raises(FileExistsError):
        write_atomically(tmp_path / "key", b"new", only_new=True)
    monkeypatch.setattr("dpip.base.system.files.sync", fail)
    with pytest.raises(OSError, match="cannot sync 3 bytes"):
        write_atomically(tmp_path / "key", b"new")
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"old"]
