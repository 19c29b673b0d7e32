"""Pins on two servers that share a table and a bucket. `tests/servers` has PostgreSQL and S3."""

from __future__ import annotations

import shutil
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import msgspec
import pytest
from obstore.store import MemoryStore
from tests.ipfs.conformance.archive_store import DATA, NAME, SHA256, put
from tests.ipfs.trees import add_wrapped
from tests.lib.wheels import wheel

from dpip.base.git.sources import GitSource
from dpip.features.servers.pinned_content import PinnedContent, PinnedFile
from dpip.features.servers.team_bucket import PinnedObjects, TeamBucket, TeamUploadStore
from dpip.features.servers.team_pins import TeamPins
from dpip.home import Home
from dpip.ipfs import MemoryBlockstore, unixfs
from dpip.ipfs.disk import ArchiveBlockstore, Archives, ContentPin, DiskBlockstore
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles
from dpip.store.archives.repositories import note_arrival, repository_files
from dpip.store.bucket import BucketArchives
from dpip.store.catalog.file_records import record_on_disk
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.databases import Databases

PINS, OBJECT = "s3://bucket/pins", f"{SHA256}/archive"


class Server(ExitStack):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.databases = self.enter_context(Databases(folder))
        home = self.databases.home
        home.partial_downloads.mkdir(parents=True)
        self.cache = BucketArchives(home.archives, "s3://bucket/cache")
        bucket = TeamBucket(home.uploads, "s3://bucket/uploads")
        uploads = TeamUploadStore(home, bucket, self.cache, PinnedObjects(folder / "pins", PINS))
        blocks = self.enter_context(closing(DiskBlockstore(home.blocks)))
        self.archives = Archives(blocks, uploads.with_cache())
        self.pins = TeamPins(self.databases, self.archives, uploads, OwnerFiles(folder))

    def pinned(self) -> list[ContentPin]:
        return list(self.archives.pins.except_automatic())


@pytest.fixture(autouse=True)
def objects(monkeypatch: pytest.MonkeyPatch) -> MemoryStore:
    """The objects of the pins."""
    by_url: dict[str, MemoryStore] = defaultdict(MemoryStore)
    monkeypatch.setattr("dpip.store.bucket.connect", lambda url, *_: by_url[url])
    return by_url[PINS]


@pytest.fixture
def first(tmp_path: Path) -> Iterator[Server]:
    """A server that has pinned one file."""
    with Server(tmp_path / "first") as server:
        put(server.cache)
        server.archives.pins.add(server.archives.add(SHA256, split=False).root, "lamp")
        assert server.pins.share_new(lambda: False) == []
        yield server


@pytest.fixture
def second(tmp_path: Path, first: Server) -> Iterator[Server]:
    with Server(tmp_path / "second") as server:
        server.pins.state = first.pins.state
        yield server


def test_a_file_is_kept_apart_from_the_cache_until_its_pin_is_withdrawn(
    first: Server, second: Server
) -> None:
    assert second.pins.fetch() == []
    assert second.pinned() == first.pinned()
    assert [file.sha256 for file in second.pins.files()] == [SHA256]
    first.pins.withdraw(first.pinned())
    # A server that has not heard of that yet must not bring the pin back.
    second.pins.share(second.pinned(), only_if_new=True)
    assert second.pins.fetch() == []
    assert not second.pinned()
    assert not second.pins.files()
    assert second.cache.find(SHA256)


def test_a_private_pin_brings_back_the_marks_that_were_deleted_by_hand(tmp_path: Path) -> None:
    """Once their folder is there again, nobody else would write them."""
    with Databases(tmp_path):
        ReaderFiles(tmp_path).add(earlier := "a" * 64)
    with Server(tmp_path) as server:
        shutil.rmtree(tmp_path / Home.reader_files)
        server.pins._mark_audience(PinnedContent((PinnedFile(SHA256, "", 1, is_for_readers=True),)))
    assert set(ReaderFiles(tmp_path)) == {earlier, SHA256}


def test_the_records_of_branches_end_with_a_pin_that_another_server_withdraws(
    first: Server, second: Server
) -> None:
    project, catalog = (
        GitSource("https://git.example/lamp", "main").project,
        first.databases.catalog,
    )
    file = record_on_disk("a" * 64, f"{project.replace('-', '_')}-1.1.zip")
    record = ArchiveRecord(file.key, file.filename, 1, None, "snapshot", 1)
    catalog.put_archive(record, file, is_from_url=False).result()
    note_arrival(catalog, project, file.key, str(first.pinned()[0].cid))
    assert repository_files(catalog, project)
    second.pins.withdraw(first.pinned())
    first.archives.pins.remove(first.pinned()[0].cid, "archive")  # The root of a snapshot has none.
    assert first.pins.fetch() == []
    assert not repository_files(catalog, project)


def test_a_forged_object_is_refused_and_pinning_again_replaces_it(
    first: Server, second: Server, objects: MemoryStore
) -> None:
    objects.put(OBJECT, bytes(len(DATA)))
    [failure] = second.pins.fetch()
    assert failure.error.message == f"the bucket has lost {NAME}"
    assert not second.pinned()
    first.pins.share(first.pinned())
    assert second.pins.fetch() == []


def test_a_lost_object_is_put_back_from_the_cache(first: Server, objects: MemoryStore) -> None:
    objects.delete(OBJECT)
    assert first.pins.fetch(is_to_check=lambda _: True) == []
    assert objects.get(OBJECT).bytes() == DATA


def test_a_server_forgets_a_file_that_was_collected_while_it_was_stopped(
    first: Server, second: Server, objects: MemoryStore
) -> None:
    second.pins.fetch()
    first.pins.withdraw(first.pinned())
    objects.delete(OBJECT)
    second.pins.fetch()
    assert second.archives.find(SHA256) is None
    assert not second.databases.catalog.is_stored(SHA256)


@pytest.mark.parametrize("layout", ["of a snapshot", "of ipfs add", "of an older dpip"])
def test_another_server_has_a_pinned_file_under_the_same_cid(
    first: Server, second: Server, layout: str
) -> None:
    lamp, elsewhere = wheel("lamp", "1.0", size=600_000), MemoryBlockstore()
    archive = first.archives.add(put(first.cache, lamp.content, lamp.filename).sha256, split=False)
    cid = add_wrapped(elsewhere, lamp.content).cid
    if layout == "of ipfs add":
        first.archives.add_alias(archive, cid, elsewhere)
    else:
        cid = first.archives.member_cid(archive)
    first.archives.pins.add(cid, "mine")
    assert first.pins.share_new(lambda: False) == []
    if layout == "of an older dpip":
        first.pins.state.write(
            "UPDATE team_pins SET body=? WHERE name='mine'",
            msgspec.json.encode(
                PinnedContent((PinnedFile(lamp.sha256, lamp.filename, len(lamp.content)),))
            ).decode(),
        )
    assert second.pins.fetch() == []
    assert second.archives.published_as(cid) == second.archives.find(lamp.sha256)
    assert b"".join(unixfs.read(ArchiveBlockstore(second.archives), cid)) == lamp.content
