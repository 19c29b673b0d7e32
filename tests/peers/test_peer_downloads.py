"""Downloads from peers over real sockets, and all kinds of failures."""

from __future__ import annotations

import asyncio
import hashlib
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import Unavailable
from dpip.mirror.catalog.file_records import FileRecord
from dpip.mirror.files.hedging import PeerDownload, PeerProgress
from dpip.peers.downloads import http_transfer, peer_downloads
from dpip.peers.downloads.http_transfer import HttpTransfer
from dpip.peers.downloads.peer_blocks import PeerBlockstore
from dpip.peers.downloads.peer_downloads import PEERS_AT_ONCE, PeerDownloader
from dpip.peers.downloads.recipe_transfer import RecipeTransfer
from dpip.peers.downloads.scores import DownloadTotals, Savings

DATA = b"".join(number.to_bytes(4, "big") * 256 for number in range(4096))
OTHER = DATA[:-1] + b"x"
RECORD = FileRecord(
    hashlib.sha256(DATA).hexdigest(),
    "demo-1.0.tar.gz",
    "demo",
    "http://index.invalid/demo-1.0.tar.gz",
    hashlib.sha256(DATA).hexdigest(),
    len(DATA),
)


@dataclass
class Node:
    """A peer that sends `body` completely, partially, late, or not at all.

    `cut` is the number of missing bytes, after which the connection is closed, or `stalls`.
    `ranges` are the requested ranges.
    """

    body: bytes | None = DATA
    cut: int = 0
    pause: float = 0.0
    stalls: bool = False
    asked: list[str] = field(default_factory=list)
    ranges: list[str | None] = field(default_factory=list)
    url: str = ""
    over: threading.Event = field(default_factory=threading.Event)

    @property
    def gets(self) -> list[str]:
        return [line for line in self.asked if line.startswith("GET")]


class Handler(BaseHTTPRequestHandler):
    node: Node

    def log_message(self, *args: Any) -> None: ...

    def do_HEAD(self) -> None:
        self.node.asked.append("HEAD")
        self.node.over.wait(self.node.pause)
        self._begin(len(self.node.body or b""))

    def do_GET(self) -> None:
        node = self.node
        node.asked.append(f"GET {self.path}")
        body, wanted = node.body or b"", self.headers["Range"]
        node.ranges.append(wanted)
        start = int(wanted.removeprefix("bytes=").removesuffix("-")) if wanted else 0
        if start:
            status, body = (206, body[start:]) if start < len(body) else (416, b"")
            self._begin(len(body), status)
        else:
            self._begin(len(body))
        self.wfile.write(body[: len(body) - node.cut])
        if node.stalls:
            self.wfile.flush()
            node.over.wait(20)

    def _begin(self, length: int, status: int = 200) -> None:
        self.send_response(504 if self.node.body is None else status)
        self.send_header("Content-Length", str(length))
        self.send_header("Connection", "close")
        self.end_headers()


class Server(ThreadingHTTPServer):
    def handle_error(self, *args: Any) -> None:
        """A client that gives up in the middle is part of the play."""


@contextmanager
def serving(node: Node) -> Iterator[Node]:
    class Its(Handler):
        pass

    Its.node = node
    server = Server(("127.0.0.1", 0), Its)
    node.url = f"http://127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    try:
        yield node
    finally:
        node.over.set()
        server.shutdown()
        thread.join()
        server.server_close()


@dataclass
class Listed:
    urls: list[str]

    def peers_for(self, record: FileRecord) -> list[str]:
        return self.urls


@dataclass
class Asking:
    """A PeerDownloader with a target path, and a clock that the test controls."""

    place: Path
    urls: list[str] = field(default_factory=list)
    savings: Savings = field(default_factory=Savings)
    now: float = 0.0

    def __post_init__(self) -> None:
        self.peers = PeerDownloader(
            Listed(self.urls),
            transfers=[],
            http=HttpTransfer(),
            savings=self.savings,
            clock=lambda: self.now,
        )

    async def obtain(self, *urls: str, insistent: bool = True) -> PeerDownload | None:
        # Exhaustive, because a timeout of 0.1 s is too short on a loaded machine.
        self.urls[:] = urls
        progress = PeerProgress()
        try:
            download = await self.peers.fetch(RECORD, self.place, progress, exhaustive=insistent)
            self.peers.record(download, progress, 0)
        finally:
            # The connections belong to this event loop.
            await self.peers._http.aclose()
        return download

    def run(self, *urls: str, insistent: bool = True) -> PeerDownload | None:
        return asyncio.run(self.obtain(*urls, insistent=insistent))

    @property
    def counted(self) -> DownloadTotals:
        return self.savings.since_start


@pytest.fixture
def asking(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Asking]:
    for module in (http_transfer, peer_downloads):
        monkeypatch.setattr(module, "STALL_TIMEOUT", 1.0)
    made = Asking(tmp_path / "place")
    yield made
    asyncio.run(made.peers.aclose())


def test_download_from_a_peer(asking: Asking) -> None:
    with serving(Node(body=None)) as empty, serving(Node()) as holder:
        download = asking.run(empty.url, holder.url)
    assert download == PeerDownload(len(DATA), "whole")
    assert asking.place.read_bytes() == DATA
    assert empty.asked == ["HEAD"]
    assert asking.counted.size == asking.counted.moved == len(DATA)


WRONG = {
    "other bytes": Node(body=OTHER),
    "truncated": Node(cut=1000),
    "too long": Node(body=DATA * 2),
    "empty": Node(body=b""),
    "stalls midway": Node(cut=1000, stalls=True),
    "stalls at once": Node(cut=len(DATA), stalls=True),
}


@pytest.mark.parametrize("how", WRONG)
def test_failing_peer_only_costs_time(asking: Asking, how: str) -> None:
    with serving(WRONG[how]) as wrong:
        assert asking.run(wrong.url) is None
        assert asking.counted.files == 0
        asking.now += 1000
        with serving(Node(pause=0.3)) as right:
            assert asking.run(wrong.url, right.url) is not None
    assert asking.place.read_bytes() == DATA


def test_next_peer_resumes_a_partial_file(asking: Asking) -> None:
    with serving(Node(cut=1_000_000)) as dying, serving(Node(pause=0.3)) as second:
        assert asking.run(dying.url, second.url) == PeerDownload(len(DATA), "whole")
    (wanted,) = second.ranges
    assert wanted is not None
    assert wanted.startswith("bytes=")
    # What a broken connection had still in its buffer is lost.
    assert 2_000_000 < int(wanted[6:-1]) <= len(DATA) - 1_000_000
    assert asking.place.read_bytes() == DATA
    assert asking.counted.moved == len(DATA)


@pytest.mark.parametrize(
    "liar",
    [
        Node(body=b"x" + DATA[1:], cut=1_000_000),
        Node(body=b"x" + DATA[1:] + b"more", cut=4),
        Node(body=b"x" + DATA[1:] + b"more"),
    ],
    ids=["a part", "all of it", "too much"],
)
def test_wrong_partial_file_is_downloaded_again(asking: Asking, liar: Node) -> None:
    with serving(liar), serving(Node(pause=0.3)) as honest:
        assert asking.run(liar.url, honest.url) == PeerDownload(len(DATA), "whole")
    assert honest.ranges[-1] is None, "the whole file is requested in the end"
    assert asking.place.read_bytes() == DATA
    assert asking.counted.refused == 0, "the peer with the right file gets no penalty"


def test_failed_peer_is_not_asked_for_a_while(asking: Asking) -> None:
    with serving(Node(body=OTHER)) as liar:
        assert asking.run(liar.url) is None
        assert asking.counted.refused == 1
        asked = len(liar.asked)
        assert asking.run(liar.url, insistent=False) is None
        assert len(liar.asked) == asked, "not even asked"
        with serving(Node(pause=0.2)) as honest:
            assert asking.run(liar.url, honest.url) is not None
        assert asking.counted.refused <= 2


def test_slow_peers_are_not_waited_for_with_an_upstream(asking: Asking) -> None:
    with serving(Node(pause=30.0)) as slow:
        begun = time.monotonic()
        assert asking.run(slow.url, "http://127.0.0.1:9", insistent=False) is None
        assert time.monotonic() - begun < 20
    assert slow.gets == []


def test_slow_peer_is_waited_for_without_an_upstream(asking: Asking) -> None:
    with serving(Node(body=None)) as empty, serving(Node(pause=1.5)) as busy:
        others = [empty.url] * PEERS_AT_ONCE
        assert asking.run(busy.url, *others) == PeerDownload(len(DATA), "whole")
    assert len(empty.asked) == PEERS_AT_ONCE, "other peers are asked in the meantime"


def test_at_most_three_peers_are_asked_with_an_upstream(asking: Asking) -> None:
    with serving(Node(body=None)) as empty, serving(Node()) as holder:
        urls = [empty.url] * PEERS_AT_ONCE + [holder.url]
        assert asking.run(*urls, insistent=False) is None
        assert holder.asked == []
        assert asking.run(*urls) is not None


METADATA = b"Metadata-Version: 2.4\nName: demo\n"
WHEEL = RECORD._replace(metadata_sha256=hashlib.sha256(METADATA).hexdigest())


@pytest.mark.parametrize("record", [WHEEL, RECORD], ids=["listed", "not listed"])
def test_metadata_with_a_wrong_hash_is_ignored(asking: Asking, record: FileRecord) -> None:
    async def story() -> bytes | None:
        try:
            return await asking.peers.metadata(record)
        finally:
            await asking.peers.aclose()

    with (
        serving(Node(body=METADATA + b"lie")) as liar,
        serving(Node(body=None)) as empty,
        serving(Node(body=METADATA)) as right,
    ):
        asking.urls[:] = [liar.url, empty.url, right.url]
        asking.peers._exhaustive = True
        found = asyncio.run(story())
    assert found == (METADATA if record is WHEEL else None)
    assert (right.gets != []) is (record is WHEEL)


def test_cancelled_download_stops(asking: Asking) -> None:
    async def story() -> None:
        progress = PeerProgress()
        asking.urls[:] = [slow.url]
        obtaining = asyncio.create_task(
            asking.peers.fetch(RECORD, asking.place, progress, exhaustive=True)
        )
        while not progress.received:  # noqa: ASYNC110 - written by another thread
            await asyncio.sleep(0.01)
        progress.cancelled = True
        obtaining.cancel()
        await asyncio.gather(obtaining, return_exceptions=True)
        await asking.peers.aclose()

    with serving(Node(cut=1000, stalls=True)) as slow:
        asyncio.run(asyncio.wait_for(story(), 20))


def test_dns_rebinding_is_refused(tmp_path: Path) -> None:
    """A host name that was allowed for the offer may not lead to a forbidden address later."""

    def refuse(host: str, port: int, seconds: float) -> socket.socket:
        raise PermissionError(f"{host} is inside this node's own network")

    with serving(Node()) as holder:
        attempt = peer_downloads.Attempt(RECORD, tmp_path / "place", PeerProgress())
        assembly = RecipeTransfer(MemoryBlockstore(), refuse)
        offer = peer_downloads.Offer(holder.url, recipe=str(CID.of(DATA)))
        with pytest.raises(peer_downloads.PeerFailed, match="own network"):
            asyncio.run(assembly.fetch(offer, attempt))
        assembly.close()
        with pytest.raises(Unavailable):
            PeerBlockstore(lambda: [holder.url], refuse).get(CID.of(b"a block"))
        assert holder.asked == []
