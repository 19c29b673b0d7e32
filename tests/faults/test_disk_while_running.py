"""A disk that becomes full, or read-only, under a running node."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.faults.asking import ask, parts, pip_succeeds
from tests.faults.disks import MAKE_EXT4
from tests.faults.upstream import FaultyIndex
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A small disk of its own, made in a file."""
    image, place = tmp_path / "image", tmp_path / "disk"
    place.mkdir()
    with image.open("wb") as file:
        file.truncate(64 * 2**20)
    try:
        subprocess.run([*MAKE_EXT4, "-F", str(image)], check=True, capture_output=True)
        mount = ["mount", "-o", "loop", str(image), str(place)]
        subprocess.run(mount, check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError):
        pytest.skip("no disk can be mounted here")
    try:
        yield place
    finally:
        subprocess.run(["umount", "--lazy", str(place)], check=True)


def fill(disk: Path) -> None:
    with (disk / "filler").open("wb", buffering=0) as file:
        for size in (2**20, 2**12):
            try:
                while True:
                    file.write(bytes(size))
                    os.fsync(file.fileno())
            except OSError:
                continue


def forbid_writing(disk: Path) -> None:
    """Do what the system does with a disk that has errors."""
    subprocess.run(["mount", "-o", "remount,abort", str(disk)], check=True)
    with pytest.raises(OSError, match="Read-only"):
        (disk / "new").write_text("")


@pytest.mark.full_except("fill")
@pytest.mark.parametrize("trouble", [fill, forbid_writing])
def test_stored_packages_are_served_and_new_ones_are_passed_on(
    disk: Path, trouble: Callable[[Path], None]
) -> None:
    stored, new = wheel("stored", "1.0", size=50_000), wheel("new", "1.0", size=2_000_000)
    with FixtureIndex() as index:
        index.add("stored", stored)
        index.add("new", new)
        with node_process(disk / "home", "--index-url", index.url) as running:

            def has(name: str) -> bool:
                file = index.projects[name][0]
                where = f"{running.url}/files/{file.sha256}/{file.filename}"
                return (
                    file.sha256 in str(ask(f"{running.simple}{name}/"))
                    and ask(where) == (200, file.content)
                    and ask(f"{where}.metadata") == (200, file.metadata)
                )

            assert has("stored")
            assert ask(f"{running.url}/readyz")[1]["status"] == "ok"
            trouble(disk)
            assert has("stored")
            assert has("new")
            assert ask(f"{running.simple}unknown/")[0] == 404
            until(lambda: "disk" in parts(running))
            assert "disk" in dpip("status", "--home", str(running.home)).stdout
            assert running.stop() == 0
            assert running.process.stderr is not None
            for line in running.process.stderr:
                assert re.match(r"\S+ \S+ (INFO|WARNING|ERROR) ", line), (
                    "only the log, no traceback"
                )


def test_an_upload_is_told_that_the_disk_is_full(disk: Path) -> None:
    with FixtureIndex() as index, node_process(disk / "home", "--index-url", index.url) as running:
        secret = token(running)
        fill(disk)
        assert "disk is full" in str(upload(running, secret, wheel("acme", "1.0", size=50_000)))


def test_a_command_says_that_the_disk_is_full(disk: Path) -> None:
    assert dpip("ipfs", "key", "gen", "first", DPIP_HOME=str(disk / "home")).returncode == 0
    fill(disk)
    done = dpip("index", "publish", DPIP_HOME=str(disk / "home"))
    assert (done.returncode, "space" in done.stderr) == (3, True), done.stderr


@pytest.mark.parametrize("fault", ["half", "flipped"])
def test_pip_gets_a_file_that_broke_off_while_it_was_passed_on(
    disk: Path, tmp_path: Path, fault: str
) -> None:
    with FaultyIndex() as index:
        index.add("new", wheel("new", "1.0", size=2_000_000))
        with node(disk / "home", "--index-url", index.url) as running:
            assert ask(f"{running.simple}new/")[0] == 200
            fill(disk)
            index.fail(fault, under="/packages/new-1.0-py3-none-any.whl")
            assert pip_succeeds(running.simple, "new", tmp_path / "downloaded")
            assert index.failed[fault] >= 1


def test_files_are_stored_again_when_space_is_freed(disk: Path) -> None:
    with FixtureIndex() as index:
        index.add("new", wheel("new", "1.0", size=50_000))
        with node(disk / "home", "--index-url", index.url) as running:
            fill(disk)
            until(lambda: "disk" in parts(running))
            (disk / "filler").unlink()
            until(lambda: parts(running) == [])
            file = index.projects["new"][0]
            assert ask(f"{running.simple}new/")[0] == 200
            assert ask(f"{running.url}/files/{file.sha256}/{file.filename}")[0] == 200
            assert list((disk / "home" / "archives" / "whole").glob(f"*/{file.sha256}/*"))
