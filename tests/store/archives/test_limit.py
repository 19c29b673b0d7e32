"""The size limit of a home: deleted archives are downloaded again on request."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from tests.archives import made
from tests.cache.homes import Mirror
from tests.ipfs.conformance.archive_store import put

from dpip.cache.files.files import Files
from dpip.features.private.packages import PrivatePackages
from dpip.ipfs.disk import size_limit
from dpip.simple.archive_metadata import Distribution
from dpip.simple.repository import ArrivingFile
from dpip.simple.upload import Upload
from dpip.store.archives.content_store import Limit, maintain, opened
from dpip.store.databases import Databases


def name(n: int) -> str:
    return f"demo-{n}.0-py3-none-any.whl"


async def fetch(files: Files, key: str, filename: str) -> bytes:
    found = await files.open(key, filename)
    if isinstance(found, ArrivingFile):
        return b"".join([bytes(chunk) async for chunk in found.chunks])
    return found.archive.read()


def wheels(count: int) -> list[bytes]:
    return [made.wheel({f"demo/{n}.txt": made.text(n, 40_000)}) for n in range(count)]


def test_deleted_archive_is_downloaded_again(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    asyncio.run(remove_and_fetch_again(mirror, monkeypatch))


async def remove_and_fetch_again(mirror: Mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    data = wheels(3)
    keys = [mirror.index.add("demo", name(n), one).hashes["sha256"] for n, one in enumerate(data)]
    pages = mirror.pages()
    before = (await pages.page("demo")).json
    with opened(mirror.home) as store:
        files = Files(store, mirror.downloader, lambda _: mirror.index, offline=False)
        for n, key in enumerate(keys):
            assert await fetch(files, key, name(n)) == data[n]
        await asyncio.to_thread(maintain, store, 10**9)
        later = store.store.clock() + 86400
        monkeypatch.setattr(store.store, "clock", lambda: later)
        files.used.clear()
        assert files.whole(keys[0], name(0)) is not None
        assert files.used == {keys[0]}
        store.touch(list(files.used))
        later += 3600
        with Databases(mirror.home) as databases:
            room_for_one = size_limit.store_size(store) // 2
            done = await asyncio.to_thread(
                maintain, store, 10**9, limit=Limit(databases, room_for_one)
            )
        assert (done.removed, done.size) == (2, size_limit.store_size(store))
        assert done.size <= room_for_one
        assert [mirror.catalog.archive(key) is not None for key in keys] == [True, False, False]
        assert (await pages.page("demo")).json == before
        asked = mirror.index.asked.total()
        assert await fetch(files, keys[0], name(0)) == data[0]
        assert mirror.index.asked.total() == asked
        assert await fetch(files, keys[1], name(1)) == data[1]
        assert mirror.index.asked.total() == asked + 1
        assert mirror.catalog.archive(keys[1]) is not None
    await mirror.downloader.close()


def test_private_packages_are_never_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        Databases(tmp_path) as databases,
        opened(tmp_path) as store,
    ):
        for n, data in enumerate(wheels(2)):
            sha256 = store.add(put(store.files, data, name(n)).sha256).sha256
            if n == 0:
                PrivatePackages(databases.state).add_file(
                    _upload(tmp_path, sha256, data), "2026-01-01T00:00:00Z"
                )
        later = store.store.clock() + 86400
        monkeypatch.setattr(store.store, "clock", lambda: later)
        assert maintain(store, 10**9, limit=Limit(databases, 1)).removed == 1
        assert [one.filename for one in store.listing()] == [name(0)]


def _upload(path: Path, sha256: str, data: bytes) -> Upload:
    about = Distribution(name(0), "demo", "0.0", True, b"Name: demo\n", None)
    return Upload(about, path, len(data), sha256, "me")
