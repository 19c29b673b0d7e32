"""One file from several sources: an untrusted one first, then the origin."""

from __future__ import annotations

import asyncio
import random
import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace

import pytest
from tests.cache.fakes import BASE
from tests.cache.files.downloading import DATA, NAME, SHA256, collect, listed, receive, wait_idle
from tests.cache.homes import Mirror
from tests.lib.waiting import until_async

from dpip.cache.files.sources import BlobReader, FileRequest, Sink
from dpip.simple.client import Range
from dpip.simple.repository import ArrivingFile, FileNotFound, UpstreamInvalid, UpstreamUnavailable

Behavior = Callable[[Sink], Awaitable[bool]]
HALF = len(DATA) // 2


@dataclass(eq=False)
class FakePeer(BlobReader):
    """Has one behavior for each request; the last one is repeated."""

    behaviors: tuple[Behavior, ...]
    asked: list[bool] = field(default_factory=list)
    """Whether each request was a last resort."""
    name = "peer"
    is_trusted = False

    def open(self, request: FileRequest) -> BlobReader | None:
        return self if request.shareable else None

    async def read(self, sink: Sink, *, last_resort: bool) -> bool:
        self.asked.append(last_resort)
        return await self.behaviors[min(len(self.asked), len(self.behaviors)) - 1](sink)


def sends(content: bytes, *, is_complete: bool = True) -> Behavior:
    async def behavior(sink: Sink) -> bool:
        await sink.write(content[sink.position :])
        return is_complete

    return behavior


async def has_nothing(_: Sink) -> bool:
    return False


async def stalls_midway(sink: Sink) -> bool:
    await sink.write(bytes(HALF))
    return await asyncio.Event().wait()


def with_peer(mirror: Mirror, *behaviors: Behavior) -> FakePeer:
    peer = FakePeer(behaviors)
    mirror.downloader._sources = [peer, mirror.origin]
    return peer


def download(mirror: Mirror, *, clients: int = 1) -> tuple[str, int]:
    """Download the file; return its origin in the catalog, and the requests to upstream."""

    async def story() -> None:
        files = mirror.files()
        assert await asyncio.gather(*(receive(files) for _ in range(clients))) == [DATA] * clients
        await wait_idle(mirror.downloader)

    asyncio.run(story())
    stored, record = mirror.archives.find(SHA256, NAME), mirror.catalog.archive(SHA256)
    assert stored is not None
    assert record is not None
    assert stored.read() == DATA
    assert not list(mirror.archives.scratch.iterdir())
    return record.origin, mirror.index.asked[BASE + NAME]


@pytest.fixture(autouse=True)
def page(mirror: Mirror) -> None:
    asyncio.run(listed(mirror))


@pytest.fixture
def impatient(mirror: Mirror) -> None:
    mirror.download_with(hash_check=0, unverified_file=0, preview_byte=0.001)


def test_later_sources_are_not_asked_if_the_first_has_the_file(mirror: Mirror) -> None:
    peer = with_peer(mirror, sends(DATA))
    assert download(mirror, clients=20) == ("peer", 0)
    assert peer.asked == [False]


def test_next_source_continues_where_one_has_stopped(mirror: Mirror) -> None:
    with_peer(mirror, sends(DATA[:HALF], is_complete=False))
    assert download(mirror) == ("upstream", 1)
    total = mirror.downloader._traffic.total
    assert (total["peers"], total["upstream"]) == (HALF, len(DATA) - HALF)


@pytest.mark.parametrize("is_complete", [True, False])
@pytest.mark.parametrize("wrong", [b"", bytes(HALF), bytes(len(DATA)), DATA + b"?"], ids=len)
def test_wrong_bytes_reach_no_client(mirror: Mirror, wrong: bytes, is_complete: bool) -> None:
    with_peer(mirror, sends(wrong, is_complete=is_complete))
    assert download(mirror)[0] == "upstream"
    assert mirror.downloader.editions.get(SHA256) == 0
    assert mirror.downloader._traffic.total["peers"] == 0


@pytest.mark.usefixtures("impatient")
def test_stalled_source_is_given_up_before_clients_time_out(mirror: Mirror) -> None:
    with_peer(mirror, stalls_midway)
    assert download(mirror)[0] == "upstream"
    assert mirror.downloader._traffic.total["SLOW"] == len(DATA)


@pytest.mark.usefixtures("impatient")
def test_wrong_preview_is_never_completed(mirror: Mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    read_range = mirror.index.read_range

    async def wrong_range(url: str, offset: int, length: int) -> Range:
        return replace(await read_range(url, offset, length), data=bytes(length))

    async def story() -> None:
        opened = await mirror.files().open(SHA256, NAME)
        assert isinstance(opened, ArrivingFile)
        with pytest.raises(UpstreamInvalid, match="range"):
            await collect(opened, [])

    monkeypatch.setattr(mirror.index, "read_range", wrong_range)
    with_peer(mirror, stalls_midway)
    asyncio.run(story())
    assert mirror.downloader.editions.get(SHA256) == 1


def test_closing_ends_the_threads_that_store(mirror: Mirror) -> None:
    before = set(threading.enumerate())

    async def story() -> list[threading.Thread]:
        mirror.downloader.fetch(mirror.catalog.files("thing")[0])
        await wait_idle(mirror.downloader)
        started = set(threading.enumerate()) - before
        await mirror.downloader.close()
        return [thread for thread in started if thread.name.startswith("store")]

    [thread] = asyncio.run(story())
    thread.join(60)
    assert not thread.is_alive()


def test_untrusted_bytes_of_a_stopped_download_are_not_resumed(mirror: Mirror) -> None:
    part = mirror.archives.scratch / f"{SHA256}.part"

    async def story() -> None:
        mirror.index.break_after, mirror.index.ranges = 1_000_000, False
        with_peer(mirror, has_nothing, stalls_midway)
        mirror.downloader.fetch(mirror.catalog.files("thing")[0])
        await until_async(lambda: part.exists() and part.stat().st_size >= 2 * 10**6)
        await mirror.downloader.close()

    asyncio.run(story())
    left = part.read_bytes()
    assert left
    assert DATA.startswith(left)


@pytest.mark.parametrize("fault", ["down", "breaks", "deleted", "offline"])
def test_sources_are_asked_again_if_the_origin_fails(mirror: Mirror, fault: str) -> None:
    mirror.index.down, mirror.origin.offline = fault == "down", fault == "offline"
    if fault == "breaks":
        mirror.index.break_after, mirror.index.ranges = 1_000_000, False
    if fault == "deleted":
        del mirror.index.files[BASE + NAME]
    peer = with_peer(mirror, has_nothing, sends(DATA))
    assert download(mirror)[0] == "peer"
    assert peer.asked == [False, True]


def test_error_of_the_origin_is_raised_if_no_source_has_the_file(mirror: Mirror) -> None:
    with_peer(mirror, sends(bytes(HALF), is_complete=False))
    mirror.index.down = True
    with pytest.raises(UpstreamUnavailable, match="down"):
        download(mirror)
    mirror.index.down = False
    del mirror.index.files[BASE + NAME]
    with pytest.raises(FileNotFound):
        download(mirror)
    assert not list(mirror.archives.scratch.iterdir())


@pytest.mark.parametrize("left", [DATA[:HALF], b"?" * HALF, DATA + b"?"], ids=len)
def test_any_partial_file_is_completed_by_a_peer(mirror: Mirror, left: bytes) -> None:
    (mirror.archives.scratch / f"{SHA256}.part").write_bytes(left)
    with_peer(mirror, sends(DATA))
    assert download(mirror) == ("peer", 0)


def test_file_that_is_not_shareable_comes_from_the_origin(mirror: Mirror) -> None:
    async def story() -> None:
        [record] = mirror.catalog.files("thing")
        await mirror.downloader.fetch(record, shareable=False).wait_finished()

    peer = with_peer(mirror, sends(DATA))
    asyncio.run(story())
    assert not peer.asked


@pytest.mark.usefixtures("impatient")
def test_any_order_of_events_gives_the_right_file(mirror: Mirror) -> None:
    chance = random.Random(5)

    async def at_random(sink: Sink) -> bool:
        content = chance.choice([DATA, DATA, bytes(len(DATA))])
        end = chance.choice([HALF, len(DATA) - 1, len(DATA)])
        await asyncio.sleep(chance.random() * 0.02)
        return await sends(content[:end], is_complete=end == len(DATA))(sink)

    async def story() -> None:
        for _ in range(20):
            mirror.index.break_after = chance.choice([None, 400_000, 1_500_000])
            files = mirror.files()
            assert set(await asyncio.gather(receive(files), receive(files))) == {DATA}
            await wait_idle(mirror.downloader)
            mirror.archives.delete(SHA256)
            await asyncio.wrap_future(mirror.catalog.drop_archive(SHA256))

    with_peer(mirror, at_random)
    asyncio.run(story())
