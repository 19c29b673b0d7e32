"""A team's uploads in a bucket. `tests/servers` has PostgreSQL and S3."""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path

import pytest
from obstore.store import MemoryStore
from tests.features.private.uploads import NOW, upload

from dpip.features.private.packages import PrivatePackages
from dpip.features.servers.team_bucket import PinnedObjects, TeamBucket, TeamUploadStore
from dpip.store.bucket import BucketArchives
from dpip.store.databases import Databases

UPLOADS = "s3://bucket/uploads"


def test_a_deleted_upload_leaves_alone_a_listed_one_with_the_same_bytes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    by_url: dict[str, MemoryStore] = defaultdict(MemoryStore)
    monkeypatch.setattr("dpip.store.bucket.connect", lambda url, *_: by_url[url])
    deleted, listed = (upload(f"tool-1-{tag}-none-any.whl", b"same") for tag in ("py2", "py3"))
    by_url[UPLOADS].put(f"{listed.sha256}/archive", b"same")
    with Databases(tmp_path) as databases:
        home, state, private = databases.home, databases.state, PrivatePackages(databases.state)
        for each in (deleted, listed):
            private.add_file(each, NOW)
        private.delete(["tool-1-py2-none-any.whl"], "me")
        cache = BucketArchives(home.archives, "s3://bucket/cache")
        pinned = PinnedObjects(tmp_path / "pins", "s3://bucket/pins")
        store = TeamUploadStore(home, TeamBucket(home.uploads, UPLOADS), cache, pinned)
        store.release_deleted(state)
        (record,) = state.listed_uploads()
        stored = store.locate(state, record)
    assert stored is not None
    assert (stored.filename, stored.hash_if_present()) == (record.filename, listed.sha256)
