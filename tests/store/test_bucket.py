from __future__ import annotations

import math
import secrets
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from tests.archives.made import wheel
from tests.ipfs.conformance.archive_store import DATA, NAME, SHA256, ArchiveStoreConformance, put
from tests.ipfs.s3 import S3Server, s3_server
from tests.lib.stand_ins import recorded_calls

from dpip.archives.store import ArchiveStore, RemoteStoreError
from dpip.ipfs import unixfs
from dpip.ipfs.disk import leaves
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.store import DiskBlockstore
from dpip.ipfs.errors import InvalidArgument
from dpip.store.bucket import BucketArchives, connect

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3Server]:
    with s3_server(tmp_path_factory.mktemp("s3")) as running:
        yield running


@pytest.fixture
def url(server: S3Server) -> str:
    return server.bucket(f"bucket-{secrets.token_hex(4)}")


class TestBucketArchives(ArchiveStoreConformance):
    @pytest.fixture(autouse=True)
    def _bucket(self, url: str) -> None:
        self.url = url

    @pytest.fixture
    def store(self, tmp_path: Path) -> ArchiveStore:
        return BucketArchives(tmp_path, self.url)


def test_large_archive_is_uploaded_in_parts(url: str, tmp_path: Path) -> None:
    stored = put(BucketArchives(tmp_path, url), DATA * 10)
    assert (stored.path, stored.hash()) == (None, stored.sha256)


def test_homes_adopt_only_shared_archives_and_the_last_deletes(url: str, tmp_path: Path) -> None:
    first, second = (BucketArchives(tmp_path / name, url) for name in "ab")
    put(first)
    assert second.adopt(SHA256, NAME, len(DATA)) is None
    first.share(SHA256)
    assert second.find(SHA256) is None
    assert second.adopt(SHA256, NAME, len(DATA) - 1) is None
    assert second.adopt(SHA256, NAME, len(DATA)) is not None
    first.delete(SHA256)
    assert [archive.read() for archive in second] == [DATA]
    second.delete(SHA256)
    assert not connect(url).list().collect()


def test_leaves_of_an_archive_share_requests(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    members = {f"demo/{number}": secrets.token_bytes(20_000) for number in range(60)}
    content, files = wheel(members), BucketArchives(tmp_path, url)
    monkeypatch.setattr(leaves, "WINDOW_AGE", math.inf)
    with closing(DiskBlockstore(tmp_path / "blocks")) as store:
        archives = Archives(store, files)
        by_members = archives.member_cid(archives.add(put(files, content).sha256))
        cids = [extent.cid for extent in unixfs.extents(store, by_members)]
        with recorded_calls(type(files.objects), "get") as requests:
            assert b"".join(map(leaves.ArchiveBlockstore(archives).get, cids)) == content
    assert 0 < len(requests) < 10 < len(cids)


def test_missing_bucket_is_an_outage(server: S3Server, tmp_path: Path) -> None:
    store = BucketArchives(tmp_path, server.bucket("moved"))
    stored = put(store)
    (server.folder / "moved").rename(tmp_path / "away")
    with pytest.raises(RemoteStoreError):
        stored.read()
    assert store.find(SHA256) == stored


def test_missing_credentials_are_an_outage(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(BucketArchives(tmp_path, url))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_METADATA_ENDPOINT", "http://127.0.0.1:9")
    [stored] = store = BucketArchives(tmp_path, url)
    with pytest.raises(RemoteStoreError):
        stored.read()
    assert list(store) == [stored]


def test_forged_object_is_not_adopted(url: str, tmp_path: Path) -> None:
    store = BucketArchives(tmp_path, url)
    connect(url).put(f"{SHA256}/archive", DATA[::-1])
    store.share(SHA256)
    assert store.adopt(SHA256, NAME, len(DATA)) is None


def test_archives_wait_on_the_disk_while_the_bucket_refuses_them(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    working = BucketArchives(tmp_path, url)
    other = BucketArchives(tmp_path / "other", url)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    refused = BucketArchives(tmp_path, url)
    assert put(refused).path is not None
    refused.share(SHA256)
    with pytest.raises(RemoteStoreError, match="403"):
        refused.catch_up(lambda: False)
    working.catch_up(lambda: False)
    assert [(archive.path, archive.read()) for archive in working] == [(None, DATA)]
    assert other.adopt(SHA256, NAME, len(DATA)) is not None


@pytest.mark.parametrize("is_stored_again", [False, True])
def test_deletion_during_an_outage_is_done_later(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_stored_again: bool
) -> None:
    working, bucket = BucketArchives(tmp_path, url), connect(url)
    put(working)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    BucketArchives(tmp_path, url).delete(SHA256)
    assert working.find(SHA256) is None
    if is_stored_again:
        put(working)
    working.catch_up(lambda: False)
    assert len(bucket.list().collect()) == (2 if is_stored_again else 0)


@pytest.mark.parametrize(
    "content", [DATA[::-1], DATA[:9], b"", DATA * 2], ids=["forged", "short", "empty", "long"]
)
@pytest.mark.parametrize("offset", [0, len(DATA) - 1])
def test_replaced_object_counts_as_missing(
    url: str, tmp_path: Path, content: bytes, offset: int
) -> None:
    store = BucketArchives(tmp_path, url)
    stored = put(store)
    connect(url).put(f"{SHA256}/archive", content)
    with pytest.raises(FileNotFoundError):
        stored.read(offset, 1)
    assert store.find(SHA256) is None
    assert put(store).path is None


def test_same_content_with_a_new_etag_is_kept(url: str, tmp_path: Path) -> None:
    stored, bucket, key = put(BucketArchives(tmp_path, url)), connect(url), f"{SHA256}/archive"
    before = bucket.head(key)["e_tag"]
    assert bucket.put(key, DATA, use_multipart=True)["e_tag"] != before
    assert stored.read() == DATA


def test_homes_store_the_same_archive_at_once(url: str, tmp_path: Path) -> None:
    stores = [BucketArchives(tmp_path / name, url) for name in "abcd"]
    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(lambda store: put(store).read(), stores)) == {DATA}
        list(threads.map(lambda store: store.delete(SHA256), stores))
    assert not connect(url).list().collect()


@pytest.mark.parametrize("text", ["", "memory:///", "s3://a:hidden@b", "s3://b?token=hidden"])
def test_invalid_urls_are_refused_without_repeating_them(text: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        connect(text)
    assert "hidden" not in str(refused.value)


def test_other_providers_are_chosen_by_the_scheme() -> None:
    stores = connect("gs://bucket/dpip"), connect("az://container/dpip?account_name=team")
    assert [type(store).__name__ for store in stores] == ["GCSStore", "AzureStore"]
