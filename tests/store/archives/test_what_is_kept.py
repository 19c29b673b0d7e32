"""What a collection leaves, in a home and in a team's bucket, and the marks of files."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import msgspec
import pytest
from tests.features.guard.guarded_home import ACME, OLD, YOUNG, GuardedHome, project_with
from tests.lib.nodes import dpip
from tests.lib.systems import needs_symlinks
from tests.lib.wheels import wheel
from tests.store.homes import add_to_cache, add_uploads

from dpip.features.servers.pinned_content import (
    FileOrigin,
    PinnedContent,
    PinnedFile,
    add_origin,
    origins_of,
)
from dpip.features.servers.team_bucket import PinnedObjects, TeamBucket, TeamUploadStore
from dpip.features.servers.team_pins import TeamPins
from dpip.home import Home
from dpip.ipfs.disk import Archives
from dpip.simple.model import File, Project
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.archives.content_store import Limit, opened
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles
from dpip.store.bucket import BucketArchives
from dpip.store.catalog.file_records import to_records
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.tombstones import Circumstance, Reason, vouched_mark
from dpip.store.databases import Databases
from dpip.store.state.prefetched import keep_prefetched, prefetched_names
from dpip.store.state.restores import note_restore
from dpip.store.state.sql import insert_into


def team_pins(databases: Databases, archives: Archives, hidden: list[str]) -> TeamPins:
    """Return pins whose bucket is never asked. They add the hashes of private files to `hidden`."""
    home, bucket = databases.home, (databases.home.archives, "s3://bucket")
    uploads = TeamUploadStore(
        home, TeamBucket(*bucket), BucketArchives(*bucket), PinnedObjects(*bucket)
    )
    return TeamPins(databases, archives, uploads, OwnerFiles(home.root), hidden.extend)


@pytest.mark.parametrize(
    ("options", "cached"),
    [
        ([], [OLD, YOUNG]),
        (["--deleted"], [YOUNG]),
        (["--cache"], [OLD]),
        (["--cache", "--deleted"], []),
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
        assert home.home.repositories.exists() == (YOUNG in cached)


def test_the_limit_spares_a_mirror_whose_catalog_is_new(tmp_path: Path) -> None:
    large = wheel("lamp", "1.0", size=10_000)
    add_to_cache(tmp_path, large)
    Home(tmp_path).mirror_config.write_text("[mirror]\n")
    with opened(tmp_path) as archives:
        archives.add(large.sha256, split=False)
        done = dpip("store", "gc", "--grace", "0", DPIP_HOME=str(tmp_path), DPIP_STORE_SIZE="1kB")
        assert (done.returncode, archives.has(large.sha256)) == (0, True)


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
        assert (
            {each.sha256 for each in home.catalog.archives()}
            == limit.spared(archives)
            == {ACME.sha256}
        )


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_bucket_keeps_the_files_of_a_removed_pin_for_a_week(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_restored: bool
) -> None:
    spared: list[set[str]] = []
    monkeypatch.setattr(PinnedObjects, "remove_unused", lambda _, used, _time: spared.append(used))
    with Databases(tmp_path) as databases, opened(tmp_path) as archives:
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
        team_pins(databases, archives, []).remove_unused()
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


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_origin_of_a_pinned_file_reaches_other_servers_without_secrets(
    tmp_path: Path, is_deleted: bool
) -> None:
    file = File(OLD.filename, "https://me:secret@files.example/a?secret", {"sha256": OLD.sha256})
    with Databases(tmp_path / "first") as first, GuardedHome(tmp_path / "second") as second:
        page = Project("lamp", (*project_with(YOUNG).files, file))
        first.catalog.put_page(PageRecord("lamp", 1.0), page).result()
        for record in to_records(page):
            first.catalog.put_archive(
                ArchiveRecord(record.key, record.filename, 1, None, "", 1), record
            ).result()
        if is_deleted:
            first.catalog.put_page(PageRecord("lamp", 2.0), project_with(YOUNG)).result()
        assert not list(origins_of(first.catalog, OLD.sha256, with_pages=False))
        (origin,) = origins_of(first.catalog, OLD.sha256, with_pages=True)
        assert (origin.record.url, origin.is_deleted, origin.upload_time) == (
            "https://files.example/a",
            is_deleted,
            None,
        )
        second.put_page(wheel("wick", "2"))
        record = origin.record._replace(project="wick")
        add_origin(second.catalog, msgspec.structs.replace(origin, record=record))
        assert record.key in {each.key for each in second.catalog.known_files("wick")}
        assert bool(second.catalog.tombstones("wick")) == is_deleted


@pytest.mark.parametrize("has_needed_credentials", [False, True])
def test_pinned_files_have_the_same_audience_on_each_server(
    tmp_path: Path, has_needed_credentials: bool
) -> None:
    files = (
        PinnedFile("public", "", 1),
        PinnedFile("owner", "", 1, is_for_owner=True),
        PinnedFile("readers", "", 1, is_for_readers=True),
    )
    hidden_at_once: list[str] = []
    with Databases(tmp_path) as databases, opened(tmp_path) as archives:
        databases.home.archives.mkdir(exist_ok=True)
        pins = team_pins(databases, archives, hidden_at_once)
        pins._mark_audience(PinnedContent(files, has_needed_credentials=has_needed_credentials))
    assert (list(OwnerFiles(tmp_path)), list(ReaderFiles(tmp_path)), hidden_at_once) == (
        ["owner"],
        ["readers"],
        ["readers"],
    )
    assert Home(tmp_path).upstream_credentials_mark.exists() == has_needed_credentials


@pytest.mark.parametrize(
    ("reason", "why", "is_vouched_for", "comes_back"),
    [
        pytest.param(Reason.QUARANTINED, "", True, False, id="quarantined"),
        pytest.param(Reason.REPLACED, "", True, False, id="replaced"),
        pytest.param(
            Reason.DELETED, Circumstance.FORMER_SOURCE, True, False, id="of a former source"
        ),
        pytest.param(
            Reason.DELETED, Circumstance.NEVER_LISTED, False, False, id="claimed by a lock file"
        ),
        pytest.param(Reason.DELETED, Circumstance.NEVER_LISTED, True, True, id="vouched for"),
    ],
)
def test_a_pin_brings_back_on_other_servers_only_what_it_would_here(
    tmp_path: Path, reason: Reason, why: str, is_vouched_for: bool, comes_back: bool
) -> None:
    with GuardedHome(tmp_path) as home:
        home.note_download(OLD)
        home.put_page(YOUNG)
        statement = "UPDATE tombstones SET reason=?, circumstance=?"
        home.catalog.write(lambda database: database.execute(statement, (reason, why))).result()
        if is_vouched_for:
            home.catalog.set_mark(vouched_mark(OLD.sha256), "").result()
        assert bool(list(origins_of(home.catalog, OLD.sha256, with_pages=True))) == comes_back


def test_a_server_passes_on_an_origin_that_it_knows_only_from_another(tmp_path: Path) -> None:
    with GuardedHome(tmp_path / "first") as first, Databases(tmp_path / "new") as new:
        first.note_download(OLD)
        (origin,) = origins_of(first.catalog, OLD.sha256, with_pages=True)
        add_origin(new.catalog, origin)
        # Without the time of its upload, a cooldown would withhold the file.
        assert origin.upload_time
        assert list(origins_of(new.catalog, OLD.sha256, with_pages=True)) == [origin]


def test_a_public_file_that_was_pinned_elsewhere_stays_off_a_private_page(tmp_path: Path) -> None:
    with GuardedHome(tmp_path) as home:
        home.put_page(wheel("acme", "1"))
        (record,) = to_records(project_with(wheel("acme", "99")))
        add_origin(home.catalog, FileOrigin(record, DEFAULT_SOURCE, is_deleted=True))
        assert not home.catalog.tombstones("acme")
