"""Which files a backup has, and what a restore does with those that it finds."""

from __future__ import annotations

import random
import re
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from tests.lib.nodes import dpip
from tests.lib.stand_ins import raising, returning
from tests.lib.systems import needs_symlinks, not_on_windows
from tests.store.backup.packing import pack_with_manifest
from tests.store.homes import ACME, LAMP, add_to_cache, add_uploads, file_of

from dpip.archives import StoredArchive
from dpip.base.errors import DpipError
from dpip.base.system.locks import try_lock
from dpip.features.servers.backup import as_single_server
from dpip.features.servers.team_pins import PinFailure, TeamPins
from dpip.home import Home
from dpip.ipfs import CID
from dpip.store.archives.content_store import open_archives, opened
from dpip.store.backup import (
    BackupDamaged,
    BackupFailed,
    BackupWouldLoseData,
    backup,
    restore,
    writing,
)
from dpip.store.backup.restoring import HomeNotEmpty
from dpip.store.state.roles import Role
from dpip.store.state.state import State


def home_with(folder: Path, *names: Path | str) -> Path:
    for name in ("notes", *names):
        (folder / "home" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "home" / name).write_text("mine")
    return folder / "home"


def crafted(folder: Path, listed: dict[str, bytes], packed: dict[str, bytes] | None = None) -> Path:
    pack_with_manifest(folder / "backup.tar", listed, packed)
    return folder / "backup.tar"


def test_what_belongs_to_one_machine_or_moment_is_left_out(tmp_path: Path) -> None:
    folders = (
        Home.partial_downloads,
        Home.partial_uploads,
        Home.lock_summaries,
        Home.repositories,
        Home.staging,
        Home.sign_in,
        Path("lost+found"),
    )
    files = (
        Home.manifest,
        "node.json",
        "a.db-wal",
        "a.db-shm",
        "a.db-journal",
        "a.db.damaged",
        "a.db.format-7",
        "a.db.before-8",
    )
    home = home_with(tmp_path, *files, *(folder / "file" for folder in folders))
    assert list(backup(home, tmp_path / "backup.tar").files) == ["notes"]


@pytest.mark.parametrize(
    "folder",
    [Home.whole_archives, Home.blocks, Home.resolver_cache, Home.guard, Home.tools, Home.keys],
    ids=str,
)
def test_an_unreadable_file_is_left_out_only_if_it_can_be_fetched_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: Path
) -> None:
    home = home_with(tmp_path, folder / "file")
    (home / "notes").unlink()
    monkeypatch.setattr(writing, "open_shared", raising(PermissionError(13, "denied")))
    if folder == Home.keys:
        with pytest.raises(BackupFailed, match="cannot read"):
            backup(home, tmp_path / "backup.tar")
    else:
        assert backup(home, tmp_path / "backup.tar").left_out == [f"{folder.as_posix()}/file"]


@pytest.mark.parametrize("is_stream", [False, True])
def test_a_backup_starts_again_if_a_compaction_has_moved_blocks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_stream: bool
) -> None:
    def run(*arguments: str) -> str:
        done = dpip(*arguments, DPIP_HOME=str(tmp_path / "home"))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add(size: int) -> str:
        (tmp_path / "file").write_text(random.Random(size).randbytes(size).hex())
        return str(re.findall(r"ba\w{50,}", run("ipfs", "add", str(tmp_path / "file")))[0])

    def meanwhile(_total: int, _done: int, name: str) -> None:
        if name == "index.sqlite" and first_pack.exists():
            run("store", "gc", "--grace", "0")

    garbage, kept = add(2**20), add(100)
    run("store", "unpin", garbage, "--name", "")
    [first_pack] = (tmp_path / "home").rglob("*.pack")
    if is_stream:
        monkeypatch.setattr(writing, "TRIES", 1)  # A stream cannot be written again.
        with pytest.raises(BackupFailed, match="changed during the backup"):
            backup(tmp_path / "home", tmp_path / "backup.tar", progress=meanwhile)
        return
    backup(tmp_path / "home", tmp_path / "backup.tar", progress=meanwhile)
    assert not first_pack.exists()
    restore(tmp_path / "backup.tar", tmp_path / "again")
    with opened(tmp_path / "again") as archives:
        assert archives.store.get(CID.parse(kept))

    # A pack that is lost for good is damage, which stops no backup.
    for pack in (tmp_path / "home").rglob("*.pack"):
        pack.unlink()
    assert backup(tmp_path / "home", tmp_path / "new.tar").left_out


@needs_symlinks
@pytest.mark.parametrize(("home", "folder"), [("home", "link"), ("link", "home")])
def test_a_link_does_not_put_a_backup_inside_its_home(
    tmp_path: Path, home: str, folder: str
) -> None:
    (tmp_path / "link").symlink_to(home_with(tmp_path))
    with pytest.raises(BackupFailed, match="inside"):
        backup(tmp_path / home, tmp_path / folder / "backup.tar")


@pytest.mark.parametrize("key", [Home.node_key, Home.keys / "self.pem"], ids=str)
def test_a_backup_with_another_key_is_not_replaced(tmp_path: Path, key: Path) -> None:
    with pytest.raises(BackupWouldLoseData, match="the key"):
        backup(home_with(tmp_path, key), crafted(tmp_path, {key.as_posix(): b"earlier"}))


@pytest.mark.parametrize(
    ("packed", "reason"),
    [
        ({"a": b"2"}, "has changed"),
        ({"b": b"1"}, "is missing"),
        ({"a": b"1", "b": b""}, "not in its manifest"),
    ],
)
def test_a_backup_must_match_its_manifest(
    tmp_path: Path, packed: dict[str, bytes], reason: str
) -> None:
    with pytest.raises(BackupDamaged, match=reason):
        restore(crafted(tmp_path, {"a": b"1"}, packed), tmp_path / "home")


@pytest.mark.parametrize("name", ["poetry.lock", Home.staging / "file"], ids=str)
def test_a_folder_with_any_file_of_the_user_is_not_empty(tmp_path: Path, name: Path | str) -> None:
    home = home_with(tmp_path, name)
    (home / "notes").unlink()
    with pytest.raises(HomeNotEmpty):
        restore(crafted(tmp_path, {"a": b""}), home)


def test_a_home_that_is_filled_while_the_backup_is_verified_is_left_alone(tmp_path: Path) -> None:
    with pytest.raises(HomeNotEmpty):
        restore(crafted(tmp_path, {"a": b""}), tmp_path / "home", lambda *_: home_with(tmp_path))


@not_on_windows("files have no modes there")
def test_a_killed_restore_keeps_its_mark_until_one_has_finished(tmp_path: Path) -> None:
    home = Home(home_with(tmp_path, Home.restore_lock, Home.gitignore, Home.staging / "half"))
    (home.root / "notes").unlink()
    release = try_lock(home.restore_lock)
    with pytest.raises(HomeNotEmpty, match="another backup"):
        restore(crafted(tmp_path, {"a": b""}), home.root)
    release()
    with pytest.raises(BackupFailed, match="is not a backup"):
        restore(crafted(tmp_path, {"../a": b""}), home.root)
    assert home.restore_lock.exists()
    restore(crafted(tmp_path, {"a": b"", ".gitignore": b"", "node.json": b""}), home.root)
    assert {path.name: path.read_text() for path in home.root.iterdir()} == {
        "a": "",
        ".gitignore": "mine",
    }
    assert [path.stat().st_mode & 0o077 for path in (home.root, home.root / "a")] == [0, 0]


def test_a_failed_restore_leaves_no_folder(tmp_path: Path) -> None:
    with pytest.raises(BackupFailed):
        restore(crafted(tmp_path, {"../a": b""}), tmp_path / "new" / "home")
    assert not (tmp_path / "new").exists()


def test_the_backup_of_a_server_has_the_teams_key_and_not_its_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # SQLite stands in for PostgreSQL.
    monkeypatch.setattr(
        "dpip.features.servers.backup.State", lambda _: State(tmp_path / "database")
    )
    with closing(State(tmp_path / "copy")) as state:
        state.write("INSERT INTO team_files VALUES ('key', '', ?)", b"of the team")
        state.write("INSERT INTO cached_database VALUES ('id', 'team', 1, 1, '', 1, 'change', 1)")
    home = Home(home_with(tmp_path))
    shared = 'database_url = "postgresql://db"\narchive_url = "s3://bucket"\ncooldown = "1d"\n'
    home.config.write_text(f"{shared}port = 1\n")
    files = as_single_server(home, Home(tmp_path / "copy").state)
    assert files == {Path("key"): b"of the team", Home.config: b"port = 1\n"}
    with closing(State(tmp_path / "copy")) as state:
        assert not state.read("SELECT 1 FROM team_files"), "a backup of packages must have no key"


def test_a_backup_of_packages_has_them_all_but_no_key_or_setting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    of_team = {Home.node_key: b"of the team"}
    monkeypatch.setattr("dpip.features.servers.driver.as_single_server", lambda *_: of_team)
    monkeypatch.setattr(writing, "_is_from_database", returning(True))
    home = add_uploads(home_with(tmp_path, Home.node_key, Home.packs / "pack"), ACME)
    add_to_cache(home, LAMP)
    names = {Path(name).name for name in backup(home, tmp_path / "a.tar", packages_only=True).files}
    assert names >= {ACME.filename, LAMP.filename, Home.state.name, Home.catalog.name, "pack"}
    assert not names & {"notes", Home.node_key.name}
    backup(home, tmp_path / "whole.tar")
    restore(tmp_path / "whole.tar", tmp_path / "new")
    assert Home(tmp_path / "new").node_key.read_bytes() == b"of the team"


def test_a_restore_misses_only_an_upload_that_the_backup_has_not_declared_lost(
    tmp_path: Path,
) -> None:
    home = add_uploads(tmp_path / "home", ACME)
    file_of(home, ACME).unlink()
    assert backup(home, tmp_path / "honest.tar").lost_uploads
    with pytest.raises(BackupWouldLoseData, match="1 upload"):
        backup(home, tmp_path / "honest.tar")
    restore(tmp_path / "honest.tar", tmp_path / "new")
    silent = crafted(tmp_path, {Home.state.as_posix(): Home(home).state.read_bytes()})
    with pytest.raises(BackupDamaged, match="lacks 1 upload"):
        restore(silent, tmp_path / "other")


def test_a_backup_is_read_again_before_it_gets_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writing._Counted, "read", lambda _, size: bytes(size))
    with pytest.raises(BackupFailed, match="was not written"):
        backup(home_with(tmp_path), tmp_path / "backup.tar")
    assert not (tmp_path / "backup.tar").exists()


def test_the_backup_of_a_server_has_the_teams_pins_or_replaces_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Pins(TeamPins):
        def __init__(self) -> None:
            add_to_cache(tmp_path / "bucket", LAMP)

        def files(self) -> list[StoredArchive]:
            return list(open_archives(tmp_path / "bucket"))

        def fetch(self, *_: object, **__: object) -> list[PinFailure]:
            return [PinFailure(None, DpipError("the bucket has lost another pin"))]

    pins, checks = Pins(), iter([returning(None)] * 2 + [raising(DpipError("outdated"))])
    monkeypatch.setattr(
        "dpip.features.servers.team_pins.open_team_pins", lambda _: nullcontext(pins)
    )
    monkeypatch.setattr(writing, "role_of", lambda _: Role.SERVER)
    monkeypatch.setattr(State, "require_good_copy", lambda _: next(checks)())
    home, target = home_with(tmp_path), tmp_path / "backup.tar"
    target.touch()  # as by mktemp
    assert any(name.endswith(LAMP.filename) for name in backup(home, target).files)
    with pytest.raises(BackupWouldLoseData, match="would lack a pin"):
        backup(home, target)
    with pytest.raises(DpipError, match="outdated"):
        backup(home, tmp_path / "new.tar")
