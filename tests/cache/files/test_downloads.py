from __future__ import annotations

import asyncio
import hashlib
import threading
import zipfile
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.cache.fakes import BASE, FakeIndex
from tests.cache.files.downloading import DATA, NAME, SHA256, collect, listed, receive, wait_idle
from tests.cache.homes import Mirror
from tests.lib.stand_ins import raising
from tests.lib.timeouts import skip_time
from tests.lib.wheels import zip_bytes

from dpip.base.errors import DiskFull
from dpip.base.handlers.responses import closing
from dpip.cache.files import downloads, partial_download
from dpip.cache.files.partial_download import Editions
from dpip.home import from_os
from dpip.ipfs.unixfs.importer import FileHasher
from dpip.simple.repository import (
    ArrivingFile,
    FileNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)


def test_concurrent_readers_share_one_transfer(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        got = await asyncio.gather(*(receive(files) for _ in range(50)))
        assert all(data == DATA for data in got)
        assert files.whole(SHA256, NAME) is not None

    asyncio.run(story())
    assert mirror.index.asked[BASE + NAME] == 1


@pytest.mark.parametrize("comes_back", [False, True], ids=["not reading yet", "while it stops"])
def test_a_download_is_not_stopped_under_a_request(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch, *, comes_back: bool
) -> None:
    monkeypatch.setattr(downloads, "MAX_WITH_ABANDONED", 0)

    async def story() -> None:
        files = await listed(mirror)
        mirror.index.gate = gate = asyncio.Event()
        opened = await files.open(SHA256, NAME)
        assert isinstance(opened, ArrivingFile)
        [task] = mirror.downloader._receiving.values()
        if comes_back:
            async with closing(opened.chunks):
                await anext(opened.chunks)
        skip_time(2 * downloads.ABANDONED_AFTER)
        for _ in range(3):
            if not task.cancelling():
                await asyncio.sleep(0)
        assert task.cancelling() == comes_back
        assert not task.done()
        gate.set()
        if comes_back:
            assert await receive(files) == DATA
        else:
            assert b"".join([chunk async for chunk in opened.chunks]) == DATA

    asyncio.run(story())


def test_clients_do_not_wait_for_a_slow_store(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    received, put = threading.Event(), mirror.archives.put

    def slow_put(*arguments: Any) -> Any:
        received.wait(60)
        return put(*arguments)

    monkeypatch.setattr(mirror.archives, "put", slow_put)
    mirror.download_with(hash_check=0, storing=0)

    async def story() -> None:
        assert await receive(await listed(mirror)) == DATA
        assert mirror.archives.find(SHA256) is None
        received.set()
        await wait_idle(mirror.downloader)
        assert mirror.catalog.archive(SHA256) is not None

    asyncio.run(story())


def test_sha256_and_cid_are_recorded(mirror: Mirror) -> None:
    async def story() -> None:
        await receive(await listed(mirror))
        await wait_idle(mirror.downloader)

    asyncio.run(story())
    hasher = FileHasher()
    hasher.update(DATA)
    record = mirror.catalog.archive(SHA256)
    assert record is not None
    assert (record.size, record.cid) == (len(DATA), str(hasher.finish().cid))


def test_late_reader_gets_existing_data_at_once(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.gate = asyncio.Event()
        first = await files.open(SHA256, NAME)
        assert isinstance(first, ArrivingFile)
        assert first.size == len(DATA)
        beginning = await anext(first.chunks)
        late = await files.open(SHA256, NAME)
        assert isinstance(late, ArrivingFile)
        assert await anext(late.chunks) == beginning
        mirror.index.gate.set()
        rest = [b"".join([c async for c in opened.chunks]) for opened in (first, late)]
        assert all(beginning + data == DATA for data in rest)

    asyncio.run(story())


def test_slow_reader_delays_no_other(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        slow = await files.open(SHA256, NAME)
        assert isinstance(slow, ArrivingFile)
        beginning = await anext(slow.chunks)
        assert await receive(files) == DATA
        assert beginning + b"".join([c async for c in slow.chunks]) == DATA

    asyncio.run(story())


@pytest.mark.parametrize("ranges", [True, False])
@pytest.mark.parametrize("says_size", [True, False])
def test_interrupted_transfer_is_resumed(mirror: Mirror, ranges: bool, says_size: bool) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.ranges, mirror.index.says_size = ranges, says_size
        mirror.index.break_after = 1_100_000 if ranges else None
        assert await receive(files) == DATA

    asyncio.run(story())
    assert mirror.index.asked[BASE + NAME] == (3 if ranges else 1)


def test_upstream_without_ranges_is_read_again(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.break_after = 1_000_000
        mirror.index.ranges = False
        task = asyncio.create_task(receive(files))
        await mirror.index.broke.wait()
        mirror.index.break_after = None
        assert await task == DATA

    asyncio.run(story())


def test_transfer_without_progress_fails(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.break_after = 1_000_000
        mirror.index.ranges = False
        with pytest.raises(UpstreamUnavailable):
            await receive(files)

    asyncio.run(story())


def test_file_with_wrong_hash_is_never_completed_or_stored(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.files[BASE + NAME] = DATA[:-1] + b"?"
        opened = await files.open(SHA256, NAME)
        assert isinstance(opened, ArrivingFile)
        got: list[bytes] = []
        with pytest.raises(UpstreamInvalid):
            await collect(opened, got)
        assert sum(map(len, got)) < len(DATA)
        assert files.whole(SHA256, NAME) is None
        mirror.index.files[BASE + NAME] = DATA
        assert await receive(files) == DATA

    asyncio.run(story())
    assert list(mirror.home.rglob("*.part")) == []


def test_partial_file_of_a_killed_process_is_resumed(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        (mirror.archives.scratch / f"{SHA256}.part").write_bytes(DATA[:2_000_000])
        mirror.index.break_after = len(DATA) - 2_000_000 + 1
        assert await receive(files) == DATA

    asyncio.run(story())
    assert mirror.index.asked[BASE + NAME] == 1


@pytest.mark.parametrize("left", [DATA, DATA + b"too much", b"?" * 1000], ids=len)
def test_any_partial_file_is_completed_correctly(mirror: Mirror, left: bytes) -> None:
    async def story() -> None:
        files = await listed(mirror, size=None)
        (mirror.archives.scratch / f"{SHA256}.part").write_bytes(left)
        try:
            assert await receive(files) == DATA
        except UpstreamInvalid:
            assert await receive(files) == DATA

    asyncio.run(story())


def test_missing_hash_is_stored_after_the_first_download(mirror: Mirror) -> None:
    async def story() -> None:
        pages = mirror.pages()
        mirror.index.add("thing", NAME, DATA, hashes={})
        before = await pages.page("thing")
        assert SHA256.encode() not in before.json
        key = before.json.decode().partition("files/")[2].partition("/")[0]
        files = mirror.files()
        assert await receive(files, key) == DATA
        whole = files.whole(key, NAME)
        assert whole is not None
        assert whole.sha256 == SHA256
        after = await mirror.pages().page("thing")
        assert f"files/{SHA256}/{NAME}" in after.json.decode()

    asyncio.run(story())


@pytest.mark.parametrize(
    "content",
    [
        b"\xef\xbb\xbf<!DOCTYPE html>",
        b"Please sign in.",
        zip_bytes({"\xe9": b""}).replace("\xe9".encode(), b"\xff\xff"),
        zip_bytes({"a": b"a" * 999}, compression=zipfile.ZIP_LZMA).replace(
            b"\x5d\x00", b"\xff\xff"
        ),
    ],
    ids=["byte order mark", "plain text", "invalid name", "damaged LZMA"],
)
@pytest.mark.parametrize("name", [NAME, "thing-1.0-py3-none-any.whl"])
def test_without_a_hash_only_an_archive_is_kept(mirror: Mirror, name: str, content: bytes) -> None:
    async def story() -> None:
        mirror.index.add("thing", name, content, hashes={})
        await mirror.pages().page("thing")
        with pytest.raises(UpstreamInvalid, match="is damaged"):
            await receive(mirror.files(), mirror.catalog.files("thing")[0].key, name)

    asyncio.run(story())


def test_a_fault_of_dpip_ends_the_wait_of_clients(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        files = await listed(mirror)
        monkeypatch.setattr(downloads, "verify", raising(KeyError("unforeseen")))
        with pytest.raises(UpstreamInvalid, match="a fault in dpip"):
            await receive(files)

    asyncio.run(story())


@pytest.mark.parametrize("hashed", [True, False])
@pytest.mark.parametrize("stored", [True, False])
def test_empty_file_is_refused(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch, *, hashed: bool, stored: bool
) -> None:
    """No byte can be held back, so clients would accept the empty file."""

    async def story() -> None:
        files = await listed(mirror, hashes={"sha256": SHA256} if hashed else {})
        key = SHA256 if hashed else f"url-{hashlib.sha256((BASE + NAME).encode()).hexdigest()}"
        mirror.index.files[BASE + NAME] = b""
        if not stored:
            monkeypatch.setattr(mirror.downloader, "has_room", lambda _: False)
        with pytest.raises(UpstreamInvalid):
            await files.open(key, NAME)

    asyncio.run(story())


def test_file_above_the_size_limit_is_refused(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.downloader._max_size = 1000
        with pytest.raises(UpstreamInvalid, match="larger than"):
            await receive(files)

    asyncio.run(story())


def test_size_limit_applies_during_the_download(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.says_size = False
        mirror.downloader._max_size = 1_000_000
        with pytest.raises(UpstreamInvalid, match="larger than"):
            await receive(files)

    asyncio.run(story())


def test_unknown_and_deleted_files(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        with pytest.raises(FileNotFound):
            await files.open("0" * 64, NAME)
        del mirror.index.files[BASE + NAME]
        with pytest.raises(FileNotFound):
            await files.open(SHA256, NAME)
        mirror.index.down = True
        with pytest.raises(UpstreamUnavailable):
            await files.open(SHA256, NAME)

    asyncio.run(story())


def test_error_when_offline(mirror: Mirror) -> None:
    async def story() -> None:
        await listed(mirror)
        with pytest.raises(UpstreamUnavailable, match="not stored"):
            await mirror.files(offline=True).open(SHA256, NAME)

    asyncio.run(story())


def test_error_when_the_disk_is_full(mirror: Mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(self: partial_download.PartWriter, data: bytes) -> None:
        raise from_os(OSError(28, "No space left on device"), mirror.home)

    async def story() -> None:
        files = await listed(mirror)
        with monkeypatch.context() as patch:
            patch.setattr(partial_download.PartWriter, "_append_and_hash", full)
            with pytest.raises(DiskFull):
                await receive(files)
        assert await receive(files) == DATA

    asyncio.run(story())


@settings(
    max_examples=25,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(data=st.binary(max_size=300_000), cut=st.integers(1, 100_000), ranges=st.booleans())
def test_any_content_survives_any_interruptions(
    mirror: Mirror, data: bytes, cut: int, ranges: bool
) -> None:
    sha256 = hashlib.sha256(data).hexdigest()

    async def story() -> None:
        name = f"any-{sha256[:16]}.zip"
        mirror.index.add(f"any-{sha256[:16]}", name, data)
        await mirror.pages().page(f"any-{sha256[:16]}")
        mirror.index.ranges = ranges
        mirror.index.break_after = cut if ranges else None
        assert await receive(mirror.files(), sha256, name) == data

    asyncio.run(story())


def test_small_invalid_file_is_retried_unnoticed(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent = iter([DATA[:-1] + b"?", DATA])

    async def story() -> None:
        mirror.download_with(hash_check=60)
        files = await listed(mirror)
        monkeypatch.setattr(mirror.index, "_data", lambda _: next(sent))
        assert await receive(files) == DATA
        opened = await files.open(SHA256, NAME)
        assert opened.edition == 0, "no client got data that it could resume"

    asyncio.run(story())


def test_sent_invalid_data_causes_a_new_edition(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.files[BASE + NAME] = b"?" + DATA[1:]
        opened = await files.open(SHA256, NAME)
        assert isinstance(opened, ArrivingFile)
        with pytest.raises(UpstreamInvalid):
            await collect(opened, [])
        mirror.index.files[BASE + NAME] = DATA
        assert (opened.edition, await receive(files)) == (0, DATA)
        for found in (files.whole(SHA256, NAME), await files.open(SHA256, NAME)):
            assert found is not None
            assert found.edition == 1

    asyncio.run(story())
    assert Editions(mirror.catalog).get(SHA256) == 1


def test_repeatedly_invalid_file_has_growing_retry_delays(mirror: Mirror) -> None:
    async def story() -> None:
        mirror.download_with(hash_check=60)
        files = await listed(mirror)
        mirror.index.files[BASE + NAME] = b"?" * 1000
        fetches = []
        for _ in range(600):
            with pytest.raises(UpstreamInvalid, match="SHA-256") as refused:
                # On a slow machine, the file opens before its hash is known.
                await receive(files)
            fetches.append(mirror.index.asked[BASE + NAME])
            mirror.clock.time += 1
        assert fetches[0] == 3
        assert fetches[-1] <= 3 + 5
        assert "next attempt in" in refused.value.message
        mirror.index.files[BASE + NAME] = DATA
        mirror.clock.time += 600
        assert await receive(files) == DATA

    asyncio.run(story())


def test_error_for_a_lost_file_without_upstream(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror, url="private:" + NAME)
        with pytest.raises(FileNotFound, match=NAME):
            await files.open(SHA256, NAME)

    asyncio.run(story())


def test_a_download_can_have_its_own_origin(mirror: Mirror) -> None:
    async def story() -> None:
        await listed(mirror)
        origin = FakeIndex()
        origin.add("thing", NAME, DATA)
        [record] = mirror.catalog.files("thing")
        stored = await mirror.downloader.fetch(record, origin=origin).wait_finished()
        assert (stored.sha256, origin.asked[BASE + NAME]) == (SHA256, 1)

    asyncio.run(story())
    assert mirror.index.asked[BASE + NAME] == 0
