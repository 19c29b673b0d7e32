"""Output files of all commands, see `dpip.base.files.output`."""

from __future__ import annotations

import os
import stat
import subprocess
import sys
import tarfile
import threading
from pathlib import Path

import pytest
from tests.base.files.output_folders import names, root_only
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import dpip, dpip_process
from tests.lib.wheels import wheel

from dpip.__main__ import main

pytestmark = pytest.mark.process


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FixtureIndex:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    index = FixtureIndex(Switches(max_age=600))
    index.add("app", wheel("app", "1.0"))
    return index


def resolve(index: FixtureIndex, output: Path) -> int:
    return main(["resolve", "app", "--index-url", index.url, "-o", str(output)])


def test_a_resolve_keeps_links_and_modes_also_when_it_is_stored(
    index: FixtureIndex, tmp_path: Path
) -> None:
    folder = tmp_path / "out"
    folder.mkdir()
    (folder / "real.txt").write_text("old")
    (folder / "real.txt").chmod(0o640)
    (folder / "link.txt").symlink_to("real.txt")
    with index:
        for stored in (False, True):
            index.requests.clear()
            assert resolve(index, folder / "link.txt") == 0
            assert bool(index.requests) is not stored
            assert (folder / "link.txt").is_symlink()
            assert (folder / "real.txt").read_text().startswith("app==1.0")
            assert stat.S_IMODE((folder / "real.txt").stat().st_mode) == 0o640
            assert names(folder) == ["link.txt", "real.txt"]
            (folder / "real.txt").write_text("old")


@root_only
def test_a_resolve_writes_to_a_device(index: FixtureIndex, tmp_path: Path) -> None:
    device = tmp_path / "null"
    os.mknod(device, stat.S_IFCHR | 0o666, os.makedev(1, 3))
    with index:
        assert resolve(index, device) == resolve(index, device) == 0
    assert stat.S_ISCHR(device.stat().st_mode)


def test_a_resolve_writes_to_a_pipe(index: FixtureIndex, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    got: list[str] = []
    with index:
        for _ in range(2):
            reader = threading.Thread(target=lambda: got.append((tmp_path / "fifo").read_text()))
            reader.start()
            assert resolve(index, tmp_path / "fifo") == 0
            reader.join()
    assert [text.split()[0] for text in got] == ["app==1.0"] * 2


def test_a_resolve_writes_to_standard_output_by_its_name(
    index: FixtureIndex, tmp_path: Path
) -> None:
    (tmp_path / "link").symlink_to("/proc/self/fd/1")
    paths = [str(tmp_path / "link"), "/dev/stdout"]
    with index, (tmp_path / "log").open("a") as log:
        log.write("before\n")
        log.flush()
        for path in paths * 2:
            argv = ["resolve", "-q", "app", "--index-url", index.url, "-o", path]
            assert dpip_process(*argv).stdout.startswith("app==1.0")
            command = [sys.executable, "-m", "dpip", *argv]
            subprocess.run(command, stdout=log, check=True)
    lines = (tmp_path / "log").read_text().splitlines()
    assert [line.split()[0] for line in lines if not line.startswith(" ")] == [
        "before", *["app==1.0"] * 4,
    ]  # fmt: skip


def test_pack_adds_only_the_execute_permission(index: FixtureIndex, tmp_path: Path) -> None:
    packed = tmp_path / "app.pyz"
    with index:
        argv = ["pack", "app", "-q", "-m", "code", "--index-url", index.url, "-o", str(packed)]
        for before, after in ((0o640, 0o750), (0o600, 0o700)):
            packed.write_text("old")
            packed.chmod(before)
            assert main(argv) == 0
            assert stat.S_IMODE(packed.stat().st_mode) == after


@pytest.mark.parametrize("command", ["resolve", "pack"])
def test_an_unwritable_output_is_reported_before_any_request(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    with index:
        for place in (tmp_path, tmp_path / "absent" / "out"):
            argv = [command, "app", "--index-url", index.url, "-o", str(place)]
            assert main(argv) == 2
            assert capsys.readouterr().err.startswith(f"error: cannot write {place}: ")
    assert not [seen for seen in index.requests if "app" in seen.path]


def test_a_key_and_a_backup_are_for_their_owner(tmp_path: Path) -> None:
    for command in (["ipfs", "key", "export", "self", "-o"], ["node", "backup"]):
        assert dpip("ipfs", "key", "list").returncode == 0
        target = tmp_path / command[0]
        target.touch()
        target.chmod(0o644)
        assert dpip(*command, str(target)).returncode == 0
        assert stat.S_IMODE(target.stat().st_mode) == 0o600
        assert target.read_bytes()


@pytest.mark.parametrize("command", ["ipfs key export self -o", "node backup"])
def test_a_loop_of_links_is_reported(tmp_path: Path, command: str) -> None:
    assert dpip("ipfs", "key", "list").returncode == 0
    (loop := tmp_path / "loop").symlink_to("loop")
    assert dpip(*command.split(), str(loop)).stderr.startswith(f"error: cannot write {loop}: ")


def test_a_backup_can_be_written_to_a_pipe(tmp_path: Path) -> None:
    assert dpip("config", "set", "port", "4848").returncode == 0
    with (tmp_path / "piped.tar").open("wb") as target:
        command = [sys.executable, "-m", "dpip", "node", "backup", "/dev/stdout"]
        pipe = subprocess.run(command, capture_output=True, check=True)
        target.write(pipe.stdout)
    assert b"Wrote /dev/stdout: 2 files" in pipe.stderr
    with tarfile.open(tmp_path / "piped.tar") as archive:
        assert archive.getnames() == [".gitignore", "config.toml", "manifest.json"]


def test_backup_does_not_write_to_an_existing_temporary_file(tmp_path: Path) -> None:
    assert dpip("config", "set", "port", "4848").returncode == 0
    prepared = tmp_path / "backup.tar.part"
    prepared.write_text("somebody's")
    with prepared.open() as held:
        assert dpip("node", "backup", str(tmp_path / "backup.tar")).returncode == 0
        assert held.read() == "somebody's"
    assert prepared.exists()


def test_content_and_cars_are_written_to_pipes(tmp_path: Path) -> None:
    (tmp_path / "a.txt").write_text("hi")
    cid = dpip("ipfs", "add", "-q", str(tmp_path / "a.txt")).stdout.strip()
    assert dpip_process("ipfs", "cat", cid).stdout == "hi"
    (tmp_path / "link").symlink_to("all.car")
    assert dpip("ipfs", "car", "export", cid, "-o", str(tmp_path / "link")).returncode == 0
    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "all.car").read_bytes().endswith(b"hi")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="no device that is always full")
@pytest.mark.parametrize(
    "command", ["node backup", "ipfs key export self -o", "ipfs car export CID -o"]
)
def test_cleaning_the_home_is_not_suggested_for_a_full_output(tmp_path: Path, command: str) -> None:
    (tmp_path / "a.txt").write_text("hi" * 10_000)
    cid = dpip("ipfs", "add", "-q", str(tmp_path / "a.txt")).stdout.strip()
    assert dpip("ipfs", "key", "list").returncode == 0
    # By its descriptor, so that no fault can replace the device.
    with Path("/dev/full").open("wb") as full:
        done = dpip(*command.replace("CID", cid).split(), f"/dev/fd/{full.fileno()}")
    assert done.returncode == 3
    assert done.stderr.endswith("hint: free some space on the disk of that file\n")
