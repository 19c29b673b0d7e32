"""What the node puts off while a tool installs: storing a file, and its further hashes."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import random
import threading
from typing import Any

import pytest
from tests.cache.files.downloading import wait_idle
from tests.cache.homes import Mirror
from tests.lib.waiting import PATIENCE

from dpip.cache.files.downloads import Waiter
from dpip.cache.files.files import FileOptions, Files
from dpip.ipfs.unixfs import FileHasher
from dpip.simple.repository import ArrivingFile, UpstreamInvalid, WholeFile
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import FileRecord
from dpip.store.catalog.url_contents import last_content, record_at
from dpip.store.checks.rebuild import compute_missing_cids

NAME = "lamp-1.0-py3-none-any.whl"
DATA = random.Random(1).randbytes(1_200_000)
SHA256 = hashlib.sha256(DATA).hexdigest()
BLAKE2B = hashlib.blake2b(DATA, digest_size=32).hexdigest()


@pytest.fixture(autouse=True)
def _never_quiet(mirror: Mirror) -> None:
    mirror.download_with(hash_check=0, quiet_downloads=3600, postponed_file=3600, quiet_tools=3600)


def locked(mirror: Mirror, digest: str = BLAKE2B) -> FileRecord:
    """Put the wheel at a URL like those of the public index; return it as a lock file names it."""
    url = f"https://files.example/packages/{digest[:2]}/{digest[2:4]}/{digest[4:]}/{NAME}"
    mirror.index.files[url] = DATA
    return record_at(url, "lamp", NAME, SHA256)


def files_for(mirror: Mirror, record: FileRecord, waiter: Waiter) -> Files:
    return mirror.files().for_file(record, mirror.index, FileOptions(waiter=waiter))


async def receive(files: Files) -> bytes:
    opened = await files.open(SHA256, NAME)
    if isinstance(opened, WholeFile):
        return opened.archive.read()
    return b"".join([chunk async for chunk in opened.chunks])


def later_hashes(mirror: Mirror) -> tuple[str | None, str | None]:
    """Return the recorded CID, and the SHA-256 that the digest in the URL leads to."""
    record = mirror.catalog.archive(SHA256)
    assert record is not None
    return record.cid, mirror.catalog.sha256_of(DigestPath(BLAKE2B, NAME).key)


def all_hashes() -> tuple[str, str]:
    hasher = FileHasher()
    hasher.update(DATA)
    return str(hasher.finish().cid), SHA256


@pytest.mark.parametrize("ending", ["command ends", "node stops", "another client asks"])
def test_a_command_gets_a_file_before_it_is_stored(mirror: Mirror, ending: str) -> None:
    record = locked(mirror)

    async def story() -> None:
        assert await receive(files_for(mirror, record, Waiter.COMMAND)) == DATA
        assert mirror.archives.find(SHA256) is None
        if ending == "command ends":
            await mirror.downloader.store_now()
            assert mirror.downloader.catalog.failures.since(0) == []
        elif ending == "node stops":
            await mirror.downloader.close()
        else:
            assert await receive(files_for(mirror, record, Waiter.CLIENT)) == DATA
        assert mirror.archives.find(SHA256) is not None
        assert mirror.catalog.archive(SHA256) is not None

    asyncio.run(story())
    assert mirror.index.asked[record.url] == 1


@pytest.mark.parametrize("waits_for", [3600, 0])
def test_a_command_waits_for_a_slow_disk_or_says_that_it_has_not(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch, waits_for: int
) -> None:
    may_write, put = threading.Event(), mirror.archives.put

    def put_slowly(*arguments: Any) -> object:
        assert may_write.wait(PATIENCE)
        return put(*arguments)

    monkeypatch.setattr(mirror.archives, "put", put_slowly)
    mirror.download_with(hash_check=0, quiet_tools=0, storing=0, storing_for_command=waits_for)

    async def story() -> None:
        assert await receive(files_for(mirror, locked(mirror), Waiter.COMMAND)) == DATA
        ending = asyncio.create_task(mirror.downloader.store_now())
        for _ in range(20):
            await asyncio.sleep(0)
        assert ending.done() == (not waits_for)
        may_write.set()
        await ending
        if waits_for:
            assert mirror.catalog.archive(SHA256) is not None
        await wait_idle(mirror.downloader)

    asyncio.run(story())
    reasons = [failure.reason for failure in mirror.catalog.failures.since(0)]
    assert reasons == ([] if waits_for else ["the disk has not taken it within 0 seconds"])


def test_a_file_is_stored_first_if_another_client_has_joined(mirror: Mirror) -> None:
    record = locked(mirror)

    async def story() -> None:
        waiters = Waiter.COMMAND, Waiter.CLIENT
        await asyncio.gather(*(receive(files_for(mirror, record, each)) for each in waiters))
        assert mirror.catalog.archive(SHA256) is not None

    asyncio.run(story())


def test_a_command_never_gets_the_end_of_a_wrong_file(mirror: Mirror) -> None:
    record = locked(mirror)
    mirror.index.files[record.url] = DATA[::-1]
    with pytest.raises(UpstreamInvalid, match="hash mismatch"):
        asyncio.run(receive(files_for(mirror, record, Waiter.COMMAND)))


def test_a_command_gets_all_of_a_file_that_cannot_be_stored(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(mirror.archives, "put", full)
    mirror.download_with(hash_check=3600, quiet_downloads=3600, postponed_file=3600)

    async def story() -> None:
        opened = await files_for(mirror, locked(mirror), Waiter.COMMAND).open(SHA256, NAME)
        assert isinstance(opened, ArrivingFile)
        await mirror.downloader.store_now()
        (failure,) = mirror.downloader.catalog.failures.lasting()
        assert "no space left" in failure.reason
        assert b"".join([chunk async for chunk in opened.chunks]) == DATA

    asyncio.run(story())


def test_all_is_done_once_tools_pause(mirror: Mirror) -> None:
    mirror.download_with(hash_check=0, quiet_downloads=0, quiet_tools=0)

    async def story() -> None:
        await receive(files_for(mirror, locked(mirror), Waiter.COMMAND))
        await wait_idle(mirror.downloader)

    asyncio.run(story())
    assert later_hashes(mirror) == all_hashes()


def test_the_next_node_computes_the_hashes_that_were_put_off(mirror: Mirror) -> None:
    asyncio.run(receive(files_for(mirror, locked(mirror), Waiter.CLIENT)))
    assert later_hashes(mirror) == (None, None)
    asyncio.run(compute_missing_cids(mirror.catalog, mirror.archives))
    assert later_hashes(mirror) == all_hashes()


def test_nothing_is_put_off_if_no_install_waits(mirror: Mirror) -> None:
    asyncio.run(_fetched(mirror, locked(mirror)))
    assert later_hashes(mirror) == all_hashes()


async def _fetched(mirror: Mirror, record: FileRecord) -> None:
    await mirror.downloader.fetch(record).wait_finished()


def test_bytes_that_the_url_has_not_just_sent_need_its_digest(mirror: Mirror) -> None:
    record = locked(mirror, digest="ab" * 32)
    mirror.downloader._part(record).write_bytes(DATA[:1000])
    asyncio.run(receive(files_for(mirror, record, Waiter.CLIENT)))
    # The resumed file was refused, so the URL had to send all of it.
    assert mirror.index.asked[record.url] == 2


@pytest.mark.parametrize("left", [0, 1000])
def test_a_resumed_download_does_not_show_what_its_url_has(mirror: Mirror, left: int) -> None:
    record = locked(mirror)
    if left:
        mirror.downloader._part(record).write_bytes(DATA[:left])
    asyncio.run(_fetched(mirror, record))
    assert (last_content(mirror.catalog, record.url) is None) == bool(left)


@pytest.mark.parametrize(("size", "delay"), [(1000, 0.05), (len(DATA), 0)])
def test_a_large_file_is_not_held_back_for_its_hash(mirror: Mirror, size: int, delay: int) -> None:
    mirror.download_with(hash_check=0.05)
    file = mirror.index.add("lamp", NAME, DATA[:size])

    async def story() -> None:
        download = mirror.downloader.fetch(record_at(file.url, "lamp", NAME, file.hashes["sha256"]))
        await download.wait_finished()
        assert download.check_delay == delay

    asyncio.run(story())
