"""What homes believe and delete in a shared bucket. `test_bucket.py` has a real S3 server."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

import pytest
from obstore.store import MemoryStore
from tests.ipfs.conformance.archive_store import put

from dpip.features.servers.team_bucket import PinnedObjects, TeamBucket
from dpip.store import bucket_copies
from dpip.store.bucket import BucketArchives
from dpip.store.bucket_copies import BucketCopies

URL, DATA, NAME = "s3://bucket", b"content", "lamp-1.0.tar.gz"
SHA256 = hashlib.sha256(DATA).hexdigest()


@pytest.fixture(autouse=True)
def objects(monkeypatch: pytest.MonkeyPatch) -> MemoryStore:
    objects = MemoryStore()
    monkeypatch.setattr("dpip.store.bucket.connect", lambda *_: objects)
    return objects


@pytest.mark.parametrize("obstacle", ["", "not shared", "other bytes", "too large", "other digest"])
def test_a_home_adopts_only_the_shared_file_that_it_wants(
    tmp_path: Path, objects: MemoryStore, obstacle: str
) -> None:
    objects.put(f"{SHA256}/archive", b"forged" if obstacle == "other bytes" else DATA)
    if obstacle != "not shared":
        objects.put(f"{SHA256}/public", b"")
    limit = 1 if obstacle == "too large" else len(DATA)
    digest = hashlib.blake2b(
        b"" if obstacle == "other digest" else DATA, digest_size=32
    ).hexdigest()
    assert (BucketArchives(tmp_path, URL).adopt(SHA256, NAME, limit, digest) is None) == bool(
        obstacle
    )


def test_a_file_stays_until_its_last_home_has_deleted_it(
    tmp_path: Path, objects: MemoryStore
) -> None:
    first, second = (BucketArchives(tmp_path / name, URL) for name in ("first", "second"))
    put(first, DATA, NAME)
    first.share(SHA256)
    assert second.adopt(SHA256, NAME, len(DATA))
    first.delete(SHA256)
    assert objects.get(f"{SHA256}/archive").bytes() == DATA
    second.delete(SHA256)
    assert not objects.list().collect()


@pytest.mark.parametrize(
    ("before", "left"), [(0, ["pinned/archive", "unused/archive"]), (2**40, ["pinned/archive"])]
)
def test_objects_of_pins_go_only_if_they_are_old_and_unused(
    tmp_path: Path, objects: MemoryStore, before: float, left: list[str]
) -> None:
    for name in ("pinned", "unused"):
        objects.put(f"{name}/archive", DATA)
    PinnedObjects(tmp_path, URL).remove_unused({"pinned"}, before)
    assert [each["path"] for each in objects.list().collect()] == left


@pytest.fixture
def received(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return the sizes of the bodies that the bucket sends."""
    sizes, get = [], MemoryStore.get

    def counting(store: MemoryStore, path: str, **options: Any) -> Any:
        response = get(store, path, **options)
        sizes.append(response.range[1] - response.range[0])
        return response

    monkeypatch.setattr(MemoryStore, "get", counting)
    return sizes


@pytest.fixture
def scratch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(bucket_copies, "FREE_SPACE", 0)
    (tmp_path / "copies").mkdir()
    return tmp_path / "copies"


@pytest.mark.parametrize("way", ["uploaded", "adopted", "uploaded by another server"])
def test_a_new_file_crosses_the_network_once(
    tmp_path: Path, scratch: Path, received: list[int], way: str
) -> None:
    store = TeamBucket(tmp_path / "home", URL, copies=BucketCopies(scratch))
    uploader = store if way == "uploaded" else BucketArchives(tmp_path / "other", URL)
    put(uploader, DATA, NAME)
    uploader.share(SHA256)
    if way == "adopted":
        assert store.adopt(SHA256, NAME, len(DATA))
    elif way == "uploaded by another server":
        assert store.look_up(SHA256, NAME)
    [stored] = store
    assert (stored.read(), stored.read(2, 3), stored.hash()) == (DATA, DATA[2:5], SHA256)
    assert [size for size in received if size > 1] == ([] if way == "uploaded" else [len(DATA)])


def test_copies_are_gone_after_the_maintenance(tmp_path: Path, scratch: Path) -> None:
    (scratch / "of-a-killed-node.copy").touch()
    store = BucketArchives(tmp_path / "home", URL, copies=BucketCopies(scratch))
    stored = put(store, DATA, NAME)
    assert len(list(scratch.iterdir())) == 2
    store.catch_up(lambda: False)
    assert not list(scratch.iterdir())
    assert stored.read() == DATA


def test_copies_have_a_limit(
    tmp_path: Path, scratch: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bucket_copies, "MAX_SIZE", 25)
    store = BucketArchives(tmp_path / "home", URL, copies=BucketCopies(scratch))
    for content in (b"a" * 10, b"b" * 10, b"c" * 10, b"d" * 26):
        assert put(store, content, NAME).read() == content
    assert {path.read_bytes()[:1] for path in scratch.iterdir()} == {b"b", b"c"}


def test_a_forged_object_leaves_no_copy_and_is_not_hidden_by_one(
    tmp_path: Path, scratch: Path, objects: MemoryStore
) -> None:
    store = BucketArchives(tmp_path / "home", URL, copies=BucketCopies(scratch))
    objects.put(f"{SHA256}/archive", DATA[::-1])
    objects.put(f"{SHA256}/public", b"")
    assert store.adopt(SHA256, NAME, len(DATA)) is None
    assert not list(scratch.iterdir())

    stored = put(store, DATA, NAME)
    objects.put(f"{SHA256}/archive", DATA[::-1])
    with pytest.raises(FileNotFoundError):
        stored.read()
