"""What `Files` does if the store is damaged, down or not writable."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future
from dataclasses import replace
from typing import Any

import pytest
from tests.cache.files.downloading import DATA, NAME, SHA256, listed, receive, wait_idle
from tests.cache.homes import Mirror
from tests.lib.stand_ins import raising, returning
from tests.lib.wheels import wheel

from dpip.archives import RemoteStoreError
from dpip.base.errors import HomeNotWritable
from dpip.cache.files.files import FileOptions
from dpip.cache.files.provenance import ProvenanceStore
from dpip.simple.repository import UpstreamUnavailable

READ_ONLY = HomeNotWritable("the home is read-only")


def test_requests_share_the_back_off_from_a_bucket(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    reads = []

    def read() -> Any:
        reads.append(NAME)
        raise RemoteStoreError(0, "the bucket is down")

    async def story() -> None:
        files = await listed(mirror)
        record = files.listed_record(SHA256, NAME)
        stored = await files.rebuild_or_download(record)
        await wait_idle(mirror.downloader)
        in_bucket = replace(stored, path=None, open=read)
        monkeypatch.setattr(mirror.archives, "find", returning(in_bucket))
        for _ in range(2):
            assert await receive(files.for_file(record, mirror.index, FileOptions())) == DATA

    asyncio.run(story())
    assert len(reads) == 1


def test_a_request_that_may_not_use_the_store_leaves_a_file_marked_as_damaged(
    mirror: Mirror,
) -> None:
    async def story() -> None:
        files = await listed(mirror)
        record = files.listed_record(SHA256, NAME)
        await files.rebuild_or_download(record)
        files.damaged.add(SHA256)
        mirror.index.down = True
        with pytest.raises(UpstreamUnavailable):
            await receive(files.for_file(record, mirror.index, FileOptions(uses_store=False)))
        assert files.whole(SHA256, NAME) is None

    asyncio.run(story())


def test_a_file_is_passed_on_if_its_download_cannot_be_noted(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        files = await listed(mirror)
        monkeypatch.setattr(mirror.downloader, "fetch", raising(READ_ONLY))
        assert await receive(files) == DATA

    asyncio.run(story())


def test_metadata_and_provenance_are_served_if_they_cannot_be_stored(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    lamp, url = wheel("lamp", "1.0"), "https://index.invalid/provenance"
    mirror.index.add("lamp", lamp.filename, lamp.content, provenance=url)
    mirror.index.files[url] = b'{"version": 1, "attestation_bundles": []}'
    files, failed = mirror.files(), Future[None]()
    failed.set_exception(READ_ONLY)

    async def story() -> None:
        await mirror.pages().page("lamp")
        record = files.listed_record(lamp.sha256, lamp.filename)
        await files.rebuild_or_download(record)
        await wait_idle(mirror.downloader)
        mirror.catalog.put_sent_metadata(record, b"Name: other").result()
        monkeypatch.setattr(mirror.catalog._writer, "submit", returning(failed))
        provenances = ProvenanceStore(mirror.catalog, files.nearest_host, offline=False)
        assert await provenances.get(lamp.sha256, lamp.filename) == mirror.index.files[url]
        assert (await files.metadata(lamp.sha256, lamp.filename)).body == lamp.metadata

    asyncio.run(story())
