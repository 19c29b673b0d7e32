"""Addresses of peers: no requests into this node's private network."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from tests.node.nodes import node
from tests.peers.processes import fetch
from tests.peers.test_peer_downloads import RECORD
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.mirror.catalog.file_records import FileRecord
from dpip.mirror.files.hedging import PeerProgress
from dpip.peers.downloads.http_transfer import HttpTransfer
from dpip.peers.downloads.peer_downloads import Attempt, Offer, PeerFailed
from koinode.network.address import AddressPolicy

pytestmark = pytest.mark.process

OUTSIDE = AddressPolicy.for_node("https://node.example/koi-net")
INSIDE = AddressPolicy.for_node("http://127.0.0.1:1/koi-net")


class Inner(ThreadingHTTPServer):
    """A server in the private network that records requests, and redirects `/moved`."""

    daemon_threads = True

    def __init__(self) -> None:
        self.asked: list[str] = []
        super().__init__(("127.0.0.1", 0), Answers)

    @property
    def port(self) -> int:
        return int(self.server_address[1])


class Answers(BaseHTTPRequestHandler):
    server: Inner

    def do_HEAD(self) -> None:
        self.server.asked.append(self.path)
        moved = self.path.startswith("/moved")
        self.send_response(302 if moved else 200)
        if moved:
            self.send_header("Location", f"http://127.0.0.1:{self.server.port}/inside")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        """Keep quiet."""


@pytest.fixture
def inner() -> Iterator[Inner]:
    server = Inner()
    thread = threading.Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    try:
        yield server
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def ask(addresses: AddressPolicy, url: str) -> Offer | None:
    async def work() -> Offer | None:
        whole = HttpTransfer(addresses)
        try:
            return await whole.ask(url, RECORD)
        finally:
            await whole.aclose()

    return asyncio.run(work())


def test_host_name_of_a_private_address_is_refused(inner: Inner) -> None:
    with pytest.raises(PeerFailed, match="inside this node's own network"):
        ask(OUTSIDE, f"http://localhost:{inner.port}")
    assert inner.asked == []


def test_allowed_private_address(inner: Inner) -> None:
    assert ask(INSIDE, f"http://localhost:{inner.port}") is not None
    allowing = AddressPolicy.for_node("https://node.example", allowed=("127.0.0.0/8", "::1/128"))
    assert ask(allowing, f"http://localhost:{inner.port}") is not None
    assert len(inner.asked) == 2


def test_redirect_is_not_followed(inner: Inner) -> None:
    assert ask(INSIDE, f"http://127.0.0.1:{inner.port}/moved") is None
    assert [path.startswith("/moved") for path in inner.asked] == [True]


def test_partial_file_is_resumed_from_a_node(tmp_path: Path) -> None:
    made = wheel("demo", "1.0", size=300_000)
    with FixtureIndex() as index:
        index.add("demo", made)
        with node(tmp_path / "home", DPIP_INDEX_URL=index.url) as running:
            fetch(f"{running.simple}demo/")
            fetch(f"{running.url}/files/{made.sha256}/{made.filename}")
            record = FileRecord(
                made.sha256, made.filename, "demo", "", made.sha256, len(made.content)
            )
            attempt = Attempt(record, tmp_path / "place", PeerProgress(), written=200_000)
            attempt.path.write_bytes(made.content[:200_000])

            async def work() -> bool:
                whole = HttpTransfer()
                try:
                    return await whole.fetch(Offer(running.url), attempt)
                finally:
                    await whole.aclose()

            assert asyncio.run(work())
    assert attempt.path.read_bytes() == made.content
    assert attempt.progress.received == len(made.content) - 200_000
