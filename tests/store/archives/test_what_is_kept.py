"""What a collection leaves, in a home and in a team's bucket, and the marks of files."""

from __future__ import annotations

import shutil
import time
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from tests.features.guard.guarded_home import ACME, OLD, YOUNG, GuardedHome
from tests.node.nodes import dpip
from tests.store.homes import add_to_cache, add_uploads
from tests.systems import needs_symlinks

from dpip.home import Home
from dpip.store.archives.content_store import Limit, opened
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.archives.pinned_content import PinnedContent, PinnedFile
from dpip.store.archives.team_bucket import TeamUploadStore
from dpip.store.archives.team_pins import TeamPins
from dpip.store.databases import Databases
from dpip.store.state.prefetched import keep_prefetched, prefetched_names
from dpip.store.state.restores import note_restore
from dpip.store.state.sql import insert_into


@pytest.mark.parametrize(
    ("options", "cached"),
    [
        ([], [OLD, YOUNG]),
        (["--deleted"], [YOUNG]),
        (["--cache"], []),
        (["--cache", "--dry-run"], [OLD, YOUNG]),
    ],
)
def test_gc_removes_only_what_its_options_name(
    tmp_path: Path, options: list[str], cached: list[object]
) -> None:
    with GuardedHome(add_uploads(tmp_path, ACME)) as home, opened(tmp_path) as archives:
        for archive in (OLD, YOUNG):
            add_to_cache(tmp_path, archive)
            home.note_download(archive)
        archives.add(OLD.sha256, split=False)
        home.put_page(YOUNG)
        home.home.repositories.mkdir(parents=True)
        assert (
            dpip("store", "gc", "--grace", "0", *options, "--home", str(tmp_path)).returncode == 0
        )
        for is_there in (archives.has, home.catalog.is_stored):
            assert [each for each in (ACME, OLD, YOUNG) if is_there(each.sha256)] == [ACME, *cached]
        assert home.home.repositories.exists() == bool(cached)


@needs_symlinks
def test_the_files_of_a_linked_lock_file_stay_as_long_as_the_link(tmp_path: Path) -> None:
    lock, target = tmp_path / "uv.lock", tmp_path / "generation-1"
    target.touch()
    lock.symlink_to(target)
    with Databases(tmp_path / "home") as databases:
        keep_prefetched(databases.state, "install", lock, [OLD.filename], replace=True)
        target.unlink()
        assert prefetched_names(databases.state) == {OLD.filename}
        lock.unlink()
        assert prefetched_names(databases.state) == set()


def test_the_record_of_an_upload_is_never_forgotten(tmp_path: Path) -> None:
    with GuardedHome(add_uploads(tmp_path, ACME)) as home, opened(tmp_path) as archives:
        home.note_download(OLD)
        limit = Limit(home, 0)
        limit.forget(ACME.sha256)
        limit.forget_lost(archives)
        assert {each.sha256 for each in home.catalog.archives()} == limit.spared() == {ACME.sha256}


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_bucket_keeps_the_files_of_a_removed_pin_for_a_week(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_restored: bool
) -> None:
    uploads = Mock(TeamUploadStore, pinned=Mock(), cache=Mock())
    with Databases(tmp_path) as databases:
        monkeypatch.setattr(databases.state, "require_database", lambda: None)
        for name, days, is_withdrawn in (("held", 8, 0), ("recent", 6, 1), ("old", 8, 1)):
            body = msgspec.json.encode(
                PinnedContent((PinnedFile(name, "a.zip", 1),), (f"{name} blocks", 1))
            )
            statement = insert_into("team_pins", ["cid", "name", "at", "is_withdrawn", "body"])
            databases.state.write(
                statement, name, name, time.time() - days * 86400, is_withdrawn, body
            )
        note_restore(databases.state, None, had_members=is_restored)
        TeamPins(databases, Mock(), uploads, OwnerFiles(tmp_path)).remove_unused()
    spared = [call.args[0] for call in uploads.pinned.remove_unused.call_args_list]
    assert spared == ([] if is_restored else [{"held", "held blocks", "recent", "recent blocks"}])


def test_marks_reach_other_processes_and_outlast_their_folder(tmp_path: Path) -> None:
    ours, theirs = OwnerFiles(tmp_path), OwnerFiles(tmp_path)
    hashes = [OLD.sha256, YOUNG.sha256]
    for sha256 in hashes:
        assert sha256 not in theirs
        ours.add(sha256)
        assert sha256 in theirs
    shutil.rmtree(Home(tmp_path).owner_files)
    assert OLD.sha256 in ours
    ours.restore()
    ours.discard(OLD.sha256)
    assert [each for each in hashes if each in ours] == list(OwnerFiles(tmp_path)) == [YOUNG.sha256]
