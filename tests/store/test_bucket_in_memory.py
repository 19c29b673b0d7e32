"""What homes believe and delete in a shared bucket. `test_bucket.py` has a real S3 server."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest
from obstore.store import MemoryStore
from tests.ipfs.conformance.archive_store import put

from dpip.store.archives.team_bucket import PinnedObjects
from dpip.store.bucket import BucketArchives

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
