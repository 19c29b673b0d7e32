"""Output files: what is there keeps its type, links, mode and owner; nothing is left beside it."""

from __future__ import annotations

import contextlib
import os
import socket
import stat
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from tests.base.files.output_folders import names, root_only
from tests.lib.programs import ROOT

from dpip.base.errors import DiskFull, OutputNotWritable
from dpip.base.files import output

pytestmark = pytest.mark.process

NOBODY = 65534
BODY = b"flask==3.1\n"
WRITE = (
    "import sys; from dpip.base.files import output; output.write(sys.argv[1], b'flask==3.1\\n')"
)


@contextlib.contextmanager
def unprivileged() -> Iterator[None]:
    """Give up root's rights for a while, if there are any: root may write everywhere."""
    before = os.geteuid()
    if before == 0:
        os.seteuid(NOBODY)
    try:
        yield
    finally:
        os.seteuid(before)


@pytest.fixture
def folder() -> Iterator[Path]:
    """Yield a directory of the user without root's rights, who cannot look into tmp_path."""
    with tempfile.TemporaryDirectory() as name:
        if os.geteuid() == 0:
            os.chown(name, NOBODY, NOBODY)
        yield Path(name)


@pytest.mark.parametrize("mode", [0o600, 0o640, 0o664, 0o755])
def test_a_file_is_replaced_whole_and_keeps_its_mode(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "lock.txt"
    path.write_text("old")
    path.chmod(mode)
    inode = path.stat().st_ino
    with path.open() as reader:
        output.write(path, BODY)
        assert reader.read() == "old", "who reads it goes on reading the old one"
    assert path.read_bytes() == BODY
    assert path.stat().st_ino != inode
    assert stat.S_IMODE(path.stat().st_mode) == mode
    assert names(tmp_path) == ["lock.txt"]


def test_a_new_file_has_the_mode_that_the_user_set(tmp_path: Path) -> None:
    before = os.umask(0o027)
    try:
        output.write(tmp_path / "plain", BODY)
        output.write(tmp_path / "program", BODY, executable=True)
        output.write(tmp_path / "secret", BODY, private=True)
    finally:
        os.umask(before)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in tmp_path.iterdir()}
    assert modes == {"plain": 0o640, "program": 0o750, "secret": 0o600}


@pytest.mark.parametrize(
    ("before", "executable", "private"), [(0o600, 0o700, 0o600), (0o644, 0o755, 0o600)]
)
def test_options_change_only_the_named_permissions(
    tmp_path: Path, before: int, executable: int, private: int
) -> None:
    for option, wanted in (("executable", executable), ("private", private)):
        path = tmp_path / option
        path.write_text("old")
        path.chmod(before)
        output.write(path, BODY, **{option: True})
        assert stat.S_IMODE(path.stat().st_mode) == wanted


def test_links_are_followed_and_stay(tmp_path: Path) -> None:
    (tmp_path / "dotfiles").mkdir()
    (tmp_path / "dotfiles" / "real").write_text("old")
    (tmp_path / "second").symlink_to("dotfiles/real")
    (tmp_path / "first").symlink_to(tmp_path / "second")
    (tmp_path / "dangling").symlink_to("dotfiles/new")
    output.write(tmp_path / "first", BODY)
    output.write(tmp_path / "dangling", BODY)
    assert (tmp_path / "first").readlink() == tmp_path / "second"
    assert (tmp_path / "dangling").is_symlink()
    assert (tmp_path / "dotfiles" / "real").read_bytes() == BODY
    assert (tmp_path / "dotfiles" / "new").read_bytes() == BODY
    assert names(tmp_path / "dotfiles") == ["new", "real"]


def test_hard_links_show_the_new_content(tmp_path: Path) -> None:
    (tmp_path / "one").write_text("much longer than the new content")
    (tmp_path / "two").hardlink_to(tmp_path / "one")
    output.write(tmp_path / "one", BODY)
    assert (tmp_path / "two").read_bytes() == BODY
    assert names(tmp_path) == ["one", "two"]


def test_a_failure_leaves_a_file_with_a_hard_link_as_it_was(tmp_path: Path) -> None:
    (tmp_path / "one").write_text("old content")
    (tmp_path / "two").hardlink_to(tmp_path / "one")
    with suppress(KeyError), output.OutputFile(tmp_path / "one") as file:
        file.write(b"new")
        raise KeyError
    assert (tmp_path / "one").read_text() == "old content"


def test_a_fifo_is_written_to_and_a_socket_is_refused(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    got: list[bytes] = []
    reader = threading.Thread(target=lambda: got.append((tmp_path / "fifo").read_bytes()))
    reader.start()
    output.write(tmp_path / "fifo", BODY)
    reader.join()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "socket"))
        with pytest.raises(OutputNotWritable, match="it is a socket"):
            output.write(tmp_path / "socket", BODY)
    assert got == [BODY]
    assert stat.S_ISFIFO((tmp_path / "fifo").stat().st_mode)
    assert stat.S_ISSOCK((tmp_path / "socket").stat().st_mode)
    assert names(tmp_path) == ["fifo", "socket"]


@root_only
def test_a_device_is_written_to(tmp_path: Path) -> None:
    device = tmp_path / "null"
    os.mknod(device, stat.S_IFCHR | 0o666, os.makedev(1, 3))
    before = device.stat()
    output.check(device)
    output.write(device, BODY, executable=True, private=True)
    after = device.stat()
    assert (after.st_mode, after.st_rdev, after.st_ino) == (
        before.st_mode, before.st_rdev, before.st_ino,
    )  # fmt: skip
    assert names(tmp_path) == ["null"]
    os.mknod(tmp_path / "full", stat.S_IFCHR | 0o666, os.makedev(1, 7))
    with pytest.raises(DiskFull, match="full: No space left"):
        output.write(tmp_path / "full", BODY)


def written(path: str, **options: object) -> subprocess.CompletedProcess[bytes]:
    command = [sys.executable, "-c", WRITE, path]
    return subprocess.run(command, check=True, **options)  # type: ignore[call-overload, no-any-return]


@pytest.mark.parametrize("name", ["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1", "link"])
def test_standard_output_whatever_it_is(tmp_path: Path, name: str) -> None:
    (tmp_path / "link").symlink_to("/proc/self/fd/1")
    path = str(tmp_path / "link") if name == "link" else name
    if not Path(path).exists():
        pytest.skip(f"no {path} here")
    assert written(path, stdout=subprocess.PIPE).stdout == BODY
    log = tmp_path / "log"
    log.write_bytes(b"before\n")
    with log.open("ab") as appended:
        written(path, stdout=appended)
    with log.open("r+b", buffering=0) as positioned:
        positioned.seek(0, os.SEEK_END)
        written(path, stdout=positioned)
        positioned.write(b"after\n")
    assert log.read_bytes() == b"before\n" + BODY + BODY + b"after\n"
    ours, theirs = socket.socketpair()
    with ours, theirs:
        written(path, stdout=theirs)
        assert ours.recv(100) == BODY
    assert names(tmp_path) == ["link", "log"]


def test_a_file_in_a_directory_that_takes_no_new_ones(folder: Path) -> None:
    path = folder / "lock.txt"
    path.write_text("old, and longer than what comes")
    path.chmod(0o666)
    folder.chmod(0o555)
    try:
        with unprivileged():
            output.write(path, BODY)
            with pytest.raises(OutputNotWritable, match="no permission to create files in"):
                output.check(folder / "new")
    finally:
        folder.chmod(0o755)
    assert path.read_bytes() == BODY
    assert names(folder) == ["lock.txt"]


@root_only
def test_the_owner_stays(folder: Path) -> None:
    path = folder / "lock.txt"
    path.write_text("old")
    os.chown(path, 1234, 4321)
    path.chmod(0o666)
    output.write(path, BODY)
    assert (path.stat().st_uid, path.stat().st_gid) == (1234, 4321)
    with unprivileged():
        output.write(path, BODY * 2)
    assert (path.stat().st_uid, path.stat().st_gid) == (1234, 4321)
    assert path.read_bytes() == BODY * 2
    assert names(folder) == ["lock.txt"]


@root_only
def test_a_file_that_is_mounted_by_itself(tmp_path: Path) -> None:
    for name in ("outside", "inside"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "lock.txt").write_text("old, and longer than what comes")
    script = 'mount --bind "$1/outside/lock.txt" "$1/inside/lock.txt" && shift && exec "$@"'
    place = str(tmp_path / "inside" / "lock.txt")
    command = ["unshare", "-m", "sh", "-c", script, "sh", str(tmp_path)]
    done = subprocess.run(
        [*command, sys.executable, "-c", WRITE, place], capture_output=True, text=True, check=False
    )
    if "mount" in done.stderr or "unshare" in done.stderr:
        pytest.skip(f"cannot mount here: {done.stderr.strip()}")
    assert done.stderr == ""
    assert (tmp_path / "outside" / "lock.txt").read_bytes() == BODY
    assert names(tmp_path / "inside") == ["lock.txt"]


def test_unwritable_output_is_reported_at_once(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    (tmp_path / "loop").symlink_to("loop")
    for path, reason in (
        (tmp_path / "absent" / "out", "there is no directory .*absent$"),
        (tmp_path, "it is a directory"),
        (f"{tmp_path}/new/", "there is no directory"),
        (tmp_path / "file" / "out", "Not a directory"),
        (tmp_path / "loop", "symbolic links"),
    ):
        with pytest.raises(OutputNotWritable, match=reason) as error:
            output.check(path)
        assert error.value.message.startswith(f"cannot write {path}: ")
    assert names(tmp_path) == ["file", "loop"]


@pytest.mark.parametrize("there", [True, False])
@pytest.mark.parametrize("error", [KeyboardInterrupt, OSError])
def test_interrupted_write_leaves_nothing(
    tmp_path: Path, error: type[BaseException], there: bool
) -> None:
    path = tmp_path / "out"
    if there:
        path.write_text("old")

    def interrupted() -> None:
        with output.OutputFile(path) as file:
            file.write(b"half")
            raise error

    with pytest.raises(error):
        interrupted()
    assert names(tmp_path) == ["out"] * there
    assert not there or path.read_text() == "old"


def test_an_unchanged_file_is_only_touched(tmp_path: Path) -> None:
    path = tmp_path / "lock.txt"
    output.write(path, BODY)
    os.utime(path, (1, 1))
    before = path.stat()
    output.write(path, BODY)
    assert path.stat().st_ino == before.st_ino
    assert path.stat().st_mtime > before.st_mtime


def test_no_slow_import() -> None:
    slow = {"re", "pathlib", "typing", "tempfile", "contextlib", "dpip.base.errors"}
    code = f"import sys; import dpip.base.files.output; assert not {slow} & set(sys.modules)"
    environ = {"PYTHONPATH": str(ROOT / "src")}
    subprocess.run([sys.executable, "-S", "-c", code], check=True, env=environ)
