"""A backup never destroys a better one, and a damaged one is never restored."""

from __future__ import annotations

import gzip
import json
import lzma
import os
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.contract.make_home import fetch
from tests.faults.disks import in_own_mounts, small_disk
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel
from tests.store.homes import (
    ACME,
    LAMP,
    add_to_cache,
    add_uploads,
    erase_page_with,
    file_of,
    flip_a_bit,
)

from dpip.base.errors import DiskFull
from dpip.base.system import files
from dpip.store.archives.content_store import opened
from dpip.store.backup import BackupDamaged, BackupFailed, BackupWouldLoseData, backup, restore
from dpip.store.databases import Databases
from dpip.store.state.state import StateLost


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    home = add_uploads(tmp_path / "home", ACME)
    add_to_cache(home, LAMP)
    monkeypatch.setenv("DPIP_HOME", str(home))
    return home


@pytest.fixture
def nightly(home: Path) -> Path:
    backup(home, home.parent / "nightly.tar")
    return home.parent / "nightly.tar"


def members(path: Path) -> list[tarfile.TarInfo]:
    with tarfile.open(path) as archive:
        return archive.getmembers()


def repack(path: Path, without: str) -> None:
    with tarfile.open(path) as source, tarfile.open(path.with_suffix(".new"), "w") as target:
        for member in source:
            if without not in member.name:
                target.addfile(member, source.extractfile(member))
    path.with_suffix(".new").replace(path)


def assert_refused(path: Path) -> None:
    with pytest.raises(BackupDamaged):
        restore(path, path.parent / "new" / "home")
    assert not (path.parent / "new").exists()


# Writing


@pytest.mark.process
def test_tar_can_put_a_lost_upload_back(home: Path, nightly: Path) -> None:
    shutil.rmtree(home / "uploads")
    assert dpip("store", "verify").returncode == 1
    subprocess.run(["tar", "-xf", nightly, "-C", home, "uploads"], check=True)
    assert dpip("store", "verify").returncode == 0


@pytest.mark.parametrize("accident", [Path.unlink, flip_a_bit])
def test_a_home_with_a_loss_is_backed_up_only_to_a_new_file(
    tmp_path: Path, home: Path, nightly: Path, accident: Callable[[Path], None]
) -> None:
    good = nightly.read_bytes()
    accident(file_of(home, ACME))
    with pytest.raises(BackupWouldLoseData, match=ACME.filename):
        backup(home, nightly)
    assert nightly.read_bytes() == good

    written = dpip("node", "backup", str(tmp_path / "new.tar"))
    restored = dpip("node", "restore", str(tmp_path / "new.tar"), "--home", str(tmp_path / "again"))
    assert (written.returncode, restored.returncode) == (1, 0)
    for done in (written, restored):
        assert f"warning: the backup lacks {ACME.filename}" in done.stderr
    with Databases(tmp_path / "again") as databases:
        assert databases.routes().source_of("acme") == "private"
        assert [loss.filename for loss in databases.state.lost_uploads()] == [ACME.filename]

    assert dpip("private", "delete", ACME.filename).returncode == 0
    assert not backup(home, nightly).lost_uploads


@pytest.mark.parametrize("accident", [Path.unlink, flip_a_bit])
def test_the_last_copy_of_a_pinned_file_is_not_replaced(
    home: Path, nightly: Path, accident: Callable[[Path], None], caplog: pytest.LogCaptureFixture
) -> None:
    with opened(home) as archives:
        root = archives.add(LAMP.sha256, split=False).root
        archives.pins.add(root, "mine")
        good = nightly.read_bytes()
        accident(file_of(home, LAMP))
        with pytest.raises(BackupWouldLoseData, match=LAMP.filename):
            backup(home, nightly)
        assert nightly.read_bytes() == good
        backup(home, nightly.with_name("new.tar"))
        assert f"lacks 1 pinned file, such as {LAMP.filename}" in caplog.text
        archives.pins.remove(root, "mine")
    backup(home, nightly)


def test_a_damaged_state_replaces_no_backup(home: Path, nightly: Path) -> None:
    good = nightly.read_bytes()
    add_uploads(home, *(wheel("acme", f"2.{number}") for number in range(10, 50)))
    erase_page_with(home / "state.db", b"Version: 2.49")
    with pytest.raises(StateLost, match=r"state\.db"):
        backup(home, nightly)
    assert nightly.read_bytes() == good


def test_the_empty_home_on_a_new_disk_replaces_no_backup(home: Path, nightly: Path) -> None:
    shutil.rmtree(home)
    Databases(home).close()
    with pytest.raises(BackupWouldLoseData, match=ACME.filename):
        backup(home, nightly)


def test_a_backup_with_the_key_of_a_team_is_not_replaced_by_one_without(
    home: Path, nightly: Path
) -> None:
    (home / "koi").mkdir()
    (home / "koi" / "identity.pem").write_text("the key that members know")
    backup(home, nightly)
    backup(home, nightly)
    (home / "koi" / "identity.pem").write_text("made after its loss")
    with pytest.raises(BackupWouldLoseData, match="key"):
        backup(home, nightly)


@pytest.mark.parametrize("situation", ["plain", "hard link", "closed folder"])
def test_a_backup_that_the_disk_has_garbled_replaces_nothing(
    home: Path, nightly: Path, monkeypatch: pytest.MonkeyPatch, situation: str
) -> None:
    def garble(descriptor: int) -> None:
        os.lseek(descriptor, 2000, os.SEEK_SET)
        os.write(descriptor, b"rubbish")

    def refuse(*_: object) -> None:
        raise PermissionError

    if situation == "hard link":
        nightly.with_name("weekly.tar").hardlink_to(nightly)
    elif situation == "closed folder":
        monkeypatch.setattr(files, "create", refuse)
    good = nightly.read_bytes()
    add_uploads(home, wheel("acme", "2.0"))
    with monkeypatch.context() as faulty:
        faulty.setattr(files, "sync", garble)
        with pytest.raises(BackupFailed, match="was not written"):
            backup(home, nightly)
    assert nightly.read_bytes() == good
    assert backup(home, nightly) == restore(nightly, home.parent / "again").manifest
    assert situation != "hard link" or nightly.with_name("weekly.tar").read_bytes() == good


def test_a_damaged_cache_is_left_out(tmp_path: Path, home: Path, nightly: Path) -> None:
    flip_a_bit(file_of(home, LAMP))
    (home / "blocks").mkdir()
    for name in ("cache.db", "blocks/index.sqlite"):
        (home / name).write_bytes(b"rubbish" * 1000)
    done = dpip("node", "backup", str(nightly))
    assert (done.returncode, "left out 3 damaged files" in done.stderr) == (0, True)
    restore(nightly, tmp_path / "again")
    assert dpip("store", "verify", "--home", str(tmp_path / "again")).returncode == 0
    assert file_of(tmp_path / "again", ACME).read_bytes() == ACME.content


def test_a_backup_outlasts_a_deletion_and_a_collection(home: Path, nightly: Path) -> None:
    def meanwhile(_total: int, _done: int, name: str) -> None:
        if name == "cache.db" and list(home.rglob(ACME.filename)):
            dpip("private", "delete", ACME.filename)
            dpip("store", "gc", "--cache", "--grace", "0")

    backup(home, nightly, progress=meanwhile)
    assert not list(home.rglob("*.whl"))
    assert not restore(nightly, home.parent / "again").manifest.lost_uploads


@pytest.mark.parametrize(
    ("change", "undo"),
    [
        ("block corp --why broken", "block --undo corp"),
        ("private token add corp", "private token remove corp"),
        ("rules route set corp-* private", "rules route remove corp-*"),
    ],
)
def test_a_recovered_home_does_not_replace_a_backup_that_has_more(
    home: Path, nightly: Path, change: str, undo: str
) -> None:
    assert dpip(*change.split()).returncode == 0
    backup(home, nightly)
    recovered = shutil.copytree(home, home.with_name("recovered"))
    (recovered / "state.db").unlink()
    assert dpip("node", "recover", "--home", str(recovered)).returncode == 0
    with pytest.raises(BackupWouldLoseData, match=r"it has [a-z ]+ corp"):
        backup(recovered, nightly)

    assert dpip(*undo.split()).returncode == 0
    backup(home, nightly)

    restore(nightly, home.with_name("restored"))
    assert dpip(*change.split()).returncode == 0
    backup(home, nightly)
    with pytest.raises(BackupWouldLoseData, match=r"it has [a-z ]+ corp"):
        backup(home.with_name("restored"), nightly)


@pytest.mark.process
def test_a_backup_of_packages_has_the_pages_of_a_route_but_not_its_password(
    tmp_path: Path, home: Path
) -> None:
    chair, again = wheel("chair", "1.0"), tmp_path / "again"
    with FixtureIndex() as upstream, FixtureIndex() as company:
        company.switches.credentials = "me", "hunter2"
        company.add("chair", chair)
        dpip("rules", "route", "set", "chair", company.url)
        with node(home, "--index-url", upstream.url) as running:
            assert fetch(running.url, "chair") == chair.content
            assert dpip("store", "pin", "chair").returncode == 0
    backup(home, tmp_path / "packages.tar", packages_only=True)
    assert b"hunter2" not in (tmp_path / "packages.tar").read_bytes()
    restore(tmp_path / "packages.tar", again)
    dpip("rules", "route", "set", "chair", company.url, "--home", str(again))
    with node(again, "--index-url", upstream.url, "--offline") as running:
        assert fetch(running.url, "chair") == chair.content


def test_the_last_copy_of_a_publishing_key_is_not_replaced(home: Path, nightly: Path) -> None:
    (home / "keys").mkdir()
    (home / "keys" / "self.pem").write_text("the key that followers know")
    backup(home, nightly)
    shutil.rmtree(home / "keys")
    with pytest.raises(BackupWouldLoseData, match=r"keys/self\.pem"):
        backup(home, nightly)


@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="mounts a disk")
def test_a_full_disk_does_not_destroy_a_backup_that_is_mounted_as_a_file(
    request: pytest.FixtureRequest, tmp_path: Path, home: Path, nightly: Path
) -> None:
    if not in_own_mounts(request):
        return
    good = nightly.read_bytes()
    outside = shutil.copy(nightly, small_disk(tmp_path / "disk", len(good) + 50_000))
    subprocess.run(["mount", "--bind", outside, nightly], check=True)
    (home / "config.toml").write_text("#" * 500_000)
    with pytest.raises(DiskFull):
        backup(home, nightly)
    assert nightly.read_bytes() == good


@pytest.mark.process
def test_a_terminated_backup_leaves_no_temporary_file(home: Path, nightly: Path) -> None:
    program = (
        "import argparse, pathlib, signal, sys; from dpip.cli.commands.node import backup\n"
        "home, file = map(pathlib.Path, sys.argv[1:])\n"
        "backup.Progress.show = lambda *a: 'verifying' in a and signal.raise_signal(15)\n"
        "backup.run_backup(home, argparse.Namespace(file=file, packages_only=False))"
    )
    command = [sys.executable, "-c", program, str(home), str(nightly)]
    assert b"KeyboardInterrupt" in subprocess.run(command, check=False, capture_output=True).stderr
    assert not list(nightly.parent.glob(".dpip-*"))


@pytest.mark.process
def test_the_next_backup_removes_what_a_killed_one_has_left(home: Path, nightly: Path) -> None:
    program = (
        "import os, pathlib, sys; from dpip.store.backup.writing import backup\n"
        "die = lambda *step: 'verifying' in step and os._exit(9)\n"
        "backup(*map(pathlib.Path, sys.argv[1:]), progress=die)"
    )
    subprocess.run([sys.executable, "-c", program, str(home), str(nightly)], check=False)
    (left,) = nightly.parent.glob(".dpip-*")
    if sys.platform == "win32":
        os.utime(left, (0, 0))  # There, only its age tells.
    backup(home, nightly.with_name("another night.tar"))
    assert not left.exists()


# Restoring


def test_a_damaged_header_or_a_missing_end_is_refused(nightly: Path) -> None:
    good = nightly.read_bytes()
    for member in members(nightly):
        before, after = good[: member.offset], good[member.offset :]
        damaged = [before, before + b"?" + after[1:], before + bytes(1024) + after[1024:]]
        if member.name != "manifest.json":
            damaged.append(before + bytes(len(after)))
        for content in damaged:
            nightly.write_bytes(content)
            assert_refused(nightly)


@pytest.mark.parametrize("name", ["acme", "state.db", "manifest.json"])
def test_a_backup_that_lacks_a_file_is_refused(nightly: Path, name: str) -> None:
    repack(nightly, without=name)
    assert_refused(nightly)


def test_a_changed_package_or_state_is_refused(nightly: Path) -> None:
    good = nightly.read_bytes()
    for member in members(nightly):
        if member.name.endswith((".whl", "state.db")):
            nightly.write_bytes(good)
            flip_a_bit(nightly, member.offset_data)
            assert_refused(nightly)


def test_a_changed_date_in_the_manifest_is_refused(nightly: Path) -> None:
    flip_a_bit(nightly, nightly.read_bytes().rindex(b'"created": "2') + 14)
    assert_refused(nightly)


def test_restore_prints_the_date_and_the_tokens(tmp_path: Path, home: Path, nightly: Path) -> None:
    for name in ("bob", "left-earlier"):
        dpip("private", "token", "add", name)
    dpip("private", "token", "remove", "left-earlier")
    created = backup(home, nightly).created
    printed = dpip("node", "restore", str(nightly), "--home", str(tmp_path / "one")).stdout
    assert f"made on {created:%Y-%m-%d}" in printed
    assert ("  bob\n" in printed, "left-earlier" in printed) == (True, False)
    done = dpip("node", "restore", str(nightly), "--json", "--home", str(tmp_path / "two"))
    assert [token["name"] for token in json.loads(done.stdout)["tokens"]] == ["bob"]

    backup(home, tmp_path / "packages.tar", packages_only=True)
    assert restore(tmp_path / "packages.tar", tmp_path / "three").tokens == []
    assert file_of(tmp_path / "three", ACME).read_bytes() == ACME.content


@pytest.mark.process
def test_no_node_starts_after_a_killed_restore(tmp_path: Path, nightly: Path) -> None:
    again = tmp_path / "again"
    program = (
        "import os, sys; from pathlib import Path; from dpip.store.backup import restore\n"
        "source, home = map(Path, sys.argv[1:])\n"
        "restore(source, home, lambda *_: any(home.rglob('*.whl')) and os._exit(9))"
    )
    assert (
        subprocess.run([sys.executable, "-c", program, nightly, again], check=False).returncode == 9
    )
    assert "has not finished" in dpip("node", "run", "--port", "0", "--home", str(again)).stderr
    restore(nightly, again)
    assert dpip("store", "verify", "--home", str(again)).returncode == 0


@pytest.mark.full
@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="mounts a disk")
def test_restore_into_a_mount_point(
    request: pytest.FixtureRequest, tmp_path: Path, nightly: Path
) -> None:
    if not in_own_mounts(request):
        return
    too_small = small_disk(tmp_path / "small", 50_000)
    with pytest.raises(DiskFull):
        restore(nightly, too_small)
    assert not list(too_small.iterdir())
    disk = small_disk(tmp_path / "disk", 20_000_000)
    (disk / "lost+found").mkdir()
    restore(nightly, disk)
    assert file_of(disk, ACME).read_bytes() == ACME.content
    assert files.is_private(disk)


@pytest.mark.parametrize("compress", [gzip.compress, lzma.compress])
def test_a_damaged_compressed_backup_is_refused_and_can_be_replaced(
    home: Path, nightly: Path, compress: Callable[[bytes], bytes]
) -> None:
    nightly.write_bytes(compress(nightly.read_bytes()))
    flip_a_bit(nightly, -100)
    assert_refused(nightly)
    backup(home, nightly)


@pytest.mark.skipif(sys.platform != "linux", reason="names of files are always Unicode")
def test_a_file_whose_name_is_not_utf8_is_named(home: Path, nightly: Path) -> None:
    name, good = os.fsdecode(b"caf\xe9"), nightly.read_bytes()
    (home / name).touch()
    with pytest.raises(BackupFailed, match=r"caf.*not UTF-8"):
        backup(home, nightly)
    assert nightly.read_bytes() == good
    (home / "blocks").mkdir()
    in_cache = (home / name).rename(home / "blocks" / name)
    assert backup(home, nightly).left_out == ["blocks/caf\\udce9"]
    with tarfile.open(nightly, "a") as archive:
        archive.add(in_cache, name)
    with pytest.raises(BackupDamaged, match=r"caf.* is not in its manifest"):
        restore(nightly, home.parent / "again")


@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="mounts a disk")
def test_a_full_temporary_directory_is_not_blamed_on_the_home(
    request: pytest.FixtureRequest, tmp_path: Path, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not in_own_mounts(request):
        return
    monkeypatch.setattr("tempfile.tempdir", str(small_disk(tmp_path / "small", 16_000)))
    with pytest.raises(DiskFull, match=r"copy of a database in .*small"):
        backup(home, tmp_path / "lamp.tar")
