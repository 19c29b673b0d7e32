"""Parallel downloads from peers and upstream: the first valid file wins."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from tests.mirror.conftest import Mirror
from tests.mirror.fakes import BASE
from tests.mirror.test_downloads import DATA, NAME, SHA256, listed, receive

from dpip.mirror.catalog.file_records import FileRecord
from dpip.mirror.files import hedging
from dpip.mirror.files.hedging import PeerDownload, PeerProgress
from dpip.simple.repository import ArrivingFile, FileNotFound, UpstreamUnavailable

Play = Callable[[Path, PeerProgress], Awaitable[bool]]
HALF = len(DATA) // 2


@dataclass
class FakePeer:
    """Plays one scenario per request; the last one is repeated."""

    plays: list[Play]
    asked: list[bool] = field(default_factory=list)
    downloads: list[PeerDownload] = field(default_factory=list)
    wasted: int = 0
    from_upstream: int = 0
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    async def fetch(
        self, record: FileRecord, path: Path, progress: PeerProgress, *, exhaustive: bool = False
    ) -> PeerDownload | None:
        play = self.plays[min(len(self.asked), len(self.plays) - 1)]
        self.asked.append(exhaustive)
        try:
            given = await play(path, progress)
        finally:
            self.ended.set()
        return PeerDownload(path.stat().st_size, "whole") if given else None

    async def metadata(self, record: FileRecord) -> bytes | None:
        return None

    def record(
        self, download: PeerDownload | None, progress: PeerProgress, from_upstream: int
    ) -> None:
        if download is None:
            self.wasted += progress.received
        else:
            self.downloads.append(download)
            self.from_upstream += from_upstream


async def gives(place: Path, progress: PeerProgress) -> bool:
    progress.offered, progress.received = True, len(DATA)
    place.write_bytes(DATA)
    return True


async def has_nothing(place: Path, progress: PeerProgress) -> bool:
    return False


async def stalls_midway(place: Path, progress: PeerProgress) -> bool:
    progress.offered, progress.received, progress.fraction = True, HALF, 0.5
    place.write_bytes(DATA[:HALF])
    await asyncio.Event().wait()
    return True


async def dies_midway(place: Path, progress: PeerProgress) -> bool:
    progress.offered, progress.received, progress.fraction = True, HALF, 0.5
    place.write_bytes(DATA[:HALF])
    await asyncio.sleep(0)
    place.unlink()
    return False


def gives_after(event: asyncio.Event) -> Play:
    async def play(place: Path, progress: PeerProgress) -> bool:
        await event.wait()
        return await gives(place, progress)

    return play


@asynccontextmanager
async def beside(mirror: Mirror, *plays: Play) -> AsyncIterator[FakePeer]:
    peer = FakePeer(list(plays))
    mirror.downloader._peers = peer
    try:
        yield peer
    finally:
        await mirror.downloader.close()
        assert list((mirror.home / "archives/arriving").glob("making-*")) == []


def upstream_transfers(mirror: Mirror) -> int:
    return mirror.index.asked[BASE + NAME]


def test_upstream_is_not_asked_while_a_peer_is_fast(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        async with beside(mirror, gives) as peer:
            assert await asyncio.gather(*(receive(files) for _ in range(20))) == [DATA] * 20
        assert peer.asked == [False]
        assert (peer.downloads, peer.from_upstream) == (
            [PeerDownload(len(DATA), "whole")],
            0,
        )
        assert peer.wasted == 0

    asyncio.run(story())
    assert upstream_transfers(mirror) == 0
    archive = mirror.catalog.archive(SHA256)
    assert archive is not None
    assert archive.origin == "peer"


@pytest.mark.parametrize("play", [stalls_midway, dies_midway, has_nothing])
def test_failing_peer_only_costs_time(mirror: Mirror, play: Play) -> None:
    async def story() -> None:
        files = await listed(mirror)
        async with beside(mirror, play) as peer:
            assert await receive(files) == DATA
            await peer.ended.wait()
        assert peer.downloads == []
        assert peer.wasted == (0 if play is has_nothing else HALF)

    asyncio.run(story())
    assert upstream_transfers(mirror) == 1
    archive = mirror.catalog.archive(SHA256)
    assert archive is not None
    assert archive.origin == "upstream"


def test_upstream_is_asked_if_a_peer_is_slower(mirror: Mirror) -> None:
    async def crawls(place: Path, progress: PeerProgress) -> bool:
        while True:
            progress.offered, progress.received = True, progress.received + 1
            progress.fraction = min(0.9, progress.fraction + 0.0001)
            await asyncio.sleep(0.01)

    async def story() -> None:
        files = await listed(mirror)
        mirror.downloader._rate = 50e6
        async with beside(mirror, crawls) as peer:
            assert await receive(files) == DATA
        assert peer.wasted > 0

    asyncio.run(story())
    assert upstream_transfers(mirror) == 1


def test_peer_replaces_a_stalled_upstream(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        ready = asyncio.Event()
        mirror.index.gate = asyncio.Event()
        async with beside(mirror, gives_after(ready)) as peer:
            opened = await files.open(SHA256, NAME)
            assert isinstance(opened, ArrivingFile)
            beginning = await anext(opened.chunks)
            ready.set()
            rest = [chunk async for chunk in opened.chunks]
            assert beginning + b"".join(rest) == DATA
        assert peer.downloads == [PeerDownload(len(DATA), "whole")]
        assert 0 < peer.from_upstream < len(DATA), "upstream's traffic is counted once"

    asyncio.run(story())
    assert files_are_right(mirror)


def test_peers_are_asked_again_if_upstream_is_unreachable(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.down = True
        async with beside(mirror, has_nothing, gives) as peer:
            assert await receive(files) == DATA
        assert peer.asked == [False, True]

    asyncio.run(story())
    assert files_are_right(mirror)


def test_peers_complete_a_download_after_upstream_fails(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        mirror.index.break_after, mirror.index.ranges = 1_000_000, False
        async with beside(mirror, has_nothing, gives) as peer:
            assert await receive(files) == DATA
        assert peer.from_upstream >= 1_000_000

    asyncio.run(story())
    assert files_are_right(mirror)


def test_file_deleted_upstream_comes_from_peers(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        del mirror.index.files[BASE + NAME]
        async with beside(mirror, has_nothing, gives):
            assert await receive(files) == DATA

    asyncio.run(story())


def test_error_of_upstream_is_raised_if_no_peer_has_the_file(mirror: Mirror) -> None:
    async def story() -> None:
        files = await listed(mirror)
        async with beside(mirror, has_nothing) as peer:
            mirror.index.down = True
            with pytest.raises(UpstreamUnavailable, match="down"):
                await receive(files)
            mirror.index.down = False
            del mirror.index.files[BASE + NAME]
            with pytest.raises(FileNotFound):
                await receive(files)
        assert peer.asked == [False, True] * 2

    asyncio.run(story())


@pytest.mark.parametrize("left", [DATA[:HALF], b"?" * HALF, DATA + b"?"], ids=len)
def test_partial_file_does_not_affect_a_peer_download(mirror: Mirror, left: bytes) -> None:
    async def story() -> None:
        files = await listed(mirror)
        (mirror.archives.scratch / f"{SHA256}.part").write_bytes(left)
        async with beside(mirror, gives):
            assert await receive(files) == DATA

    asyncio.run(story())
    assert files_are_right(mirror)


def test_only_peers_are_asked_when_offline(mirror: Mirror) -> None:
    async def story() -> None:
        await listed(mirror)
        mirror.downloader._offline = True
        async with beside(mirror, has_nothing, gives) as peer:
            with pytest.raises(UpstreamUnavailable, match="not stored"):
                await receive(mirror.files())
            assert await receive(mirror.files()) == DATA
        assert peer.asked == [True, True]

    asyncio.run(story())
    assert upstream_transfers(mirror) == 0


def test_any_order_of_events_gives_the_right_file(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both sides have random speeds and interruptions."""
    monkeypatch.setattr(hedging, "STALL_TIME", 0.005)
    chance = random.Random(5)

    def at_random() -> Play:
        pause, good = chance.random() * 0.02, chance.random() < 0.7

        async def play(place: Path, progress: PeerProgress) -> bool:
            progress.offered = True
            await asyncio.sleep(pause)
            return good and await gives(place, progress)

        return play

    async def story() -> None:
        files = await listed(mirror)
        for _ in range(40):
            mirror.index.break_after = chance.choice([None, 200_000, 1_500_000])
            mirror.index.delay = chance.random() * 0.005
            async with beside(mirror, at_random(), gives):
                got = await asyncio.gather(*(receive(files) for _ in range(2)))
                assert got == [DATA, DATA]
            mirror.archives.delete(SHA256)
            await asyncio.wrap_future(mirror.catalog.drop_archive(SHA256))

    asyncio.run(story())


def files_are_right(mirror: Mirror) -> bool:
    whole = mirror.archives.find(SHA256, NAME)
    return whole is not None and whole.read() == DATA
