from __future__ import annotations

import hashlib
import os
import threading
from pathlib import Path

import pytest
from tests.ipfs.stores import multihashes
from tests.lib.systems import needs_symlinks
from tests.store.backup.packing import pack_with_manifest
from tests.store.homes import ACME, add_uploads

from dpip.base.errors import OutputNotWritable
from dpip.features.private.packages import PrivatePackages
from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID
from dpip.ipfs.disk.store import DiskBlockstore
from dpip.store.backup import BackupFailed, HomeNotEmpty, backup, restore
from dpip.store.databases import Databases


def test_restored_home_is_identical(tmp_path: Path) -> None:
    home = tmp_path / "home"
    for name in ("keys/self.pem", "archives/whole/ab/c/f.whl", "config.toml"):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(f"# {name}")
    for name in ("node.log", "node.json", "archives/arriving/x.part", "old.damaged-1.sqlite3"):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_bytes(b"not this")
    with Databases(add_uploads(home, ACME)):
        copied = backup(home, tmp_path / "backup.tar")
    again = tmp_path / "again"
    assert restore(tmp_path / "backup.tar", again).manifest == copied
    found = sorted(
        path.relative_to(again).as_posix() for path in again.rglob("*") if path.is_file()
    )
    assert (
        [name for name in found if name != ".gitignore" and not name.endswith(".lock")]
        == [
            f"archives/readers/{ACME.sha256}",
            "archives/whole/ab/c/f.whl",
            "blocks/index.sqlite",  # created when the restore looks for absent cached files
            "cache.db",
            "config.toml",
            "indexes/restored",
            "keys/self.pem",
            "state.created",
            "state.db",
            f"uploads/whole/{ACME.sha256[:2]}/{ACME.sha256}/{ACME.filename}",
        ]
    )
    with Databases(again) as databases:
        assert PrivatePackages(databases.state).projects() == ["acme"]


def test_backup_is_consistent_during_writes(tmp_path: Path) -> None:
    home = tmp_path / "home"
    store = DiskBlockstore(home / "blocks")
    promised: list[CID] = []
    stop = threading.Event()

    def write() -> None:
        while not stop.is_set():
            data = os.urandom(2000)
            store.put([Block(CID.of(data), data)])
            promised.append(CID.of(data))

    writer = threading.Thread(target=write)
    writer.start()
    while len(promised) < 20:
        pass
    before = list(promised)
    backup(home, tmp_path / "backup.tar")
    stop.set()
    writer.join()
    store.close()
    restore(tmp_path / "backup.tar", tmp_path / "again")
    copy = DiskBlockstore(tmp_path / "again" / "blocks")
    for multihash in multihashes(copy):
        assert hashlib.sha256(copy.get(CID.v1(0x55, multihash))).digest() == multihash[2:]
    assert all(copy.has(cid) for cid in before)
    copy.close()


def test_restore_refuses_full_homes_and_invalid_files(tmp_path: Path) -> None:
    (tmp_path / "home").mkdir()
    (tmp_path / "home" / "config.toml").write_text("")
    backup(tmp_path / "home", tmp_path / "backup.tar")
    with pytest.raises(HomeNotEmpty):
        restore(tmp_path / "backup.tar", tmp_path / "home")
    (tmp_path / "garbage").write_bytes(b"no tar")
    for bad in ("garbage", "absent"):
        with pytest.raises(BackupFailed) as caught:
            restore(tmp_path / bad, tmp_path / "new")
        assert "\n" not in caught.value.message
        assert not (tmp_path / "new").exists()
    with pytest.raises(BackupFailed):
        backup(tmp_path / "absent", tmp_path / "x.tar")


def test_restore_rejects_path_traversal(tmp_path: Path) -> None:
    pack_with_manifest(tmp_path / "evil.tar", {"../../escaped": b"x", "config.toml": b""})
    with pytest.raises(BackupFailed, match="leads outside"):
        restore(tmp_path / "evil.tar", tmp_path / "deep" / "home")
    assert not (tmp_path / "escaped").exists()


def test_backup_is_readable_by_its_owner_only_and_outside_the_home(tmp_path: Path) -> None:
    home = tmp_path / "home"
    home.mkdir()
    (home / "config.toml").write_text("")
    backup(home, tmp_path / "backup.tar")
    assert os.name != "posix" or (tmp_path / "backup.tar").stat().st_mode & 0o077 == 0
    for place in (home / "inside.tar", tmp_path, tmp_path / "home"):
        with pytest.raises(BackupFailed):
            backup(home, place)
    assert [path.name for path in home.iterdir()] == ["config.toml"]
    with pytest.raises(OutputNotWritable, match=r"x\.tar: there is no directory"):
        backup(home, tmp_path / "absent" / "x.tar")
    with pytest.raises(BackupFailed):
        restore(tmp_path, tmp_path / "new")


@needs_symlinks
def test_what_links_in_a_home_lead_to_is_restored(tmp_path: Path) -> None:
    home, disk = tmp_path / "home", tmp_path / "other-disk"
    for folder in (home, disk):
        folder.mkdir()
    (tmp_path / "dotfiles.toml").write_text("cooldown = '7 days'")
    (disk / "private.whl").write_text("the only copy")
    (disk / "same.whl").hardlink_to(disk / "private.whl")
    (disk / "loop").symlink_to(home)
    (home / "config.toml").symlink_to(tmp_path / "dotfiles.toml")
    (home / "archives").symlink_to(disk)
    (home / "dangling").symlink_to(tmp_path / "absent")
    copied, again = backup(home, tmp_path / "backup.tar"), tmp_path / "again"
    restored = restore(tmp_path / "backup.tar", again)
    files = (path for path in again.rglob("*") if path.is_file())
    assert {path.relative_to(again).as_posix(): path.read_text() for path in files} == {
        "archives/private.whl": "the only copy",
        "archives/same.whl": "the only copy",
        "config.toml": "cooldown = '7 days'",
    }
    assert restored.manifest == copied
