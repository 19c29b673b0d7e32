"""Gateway client with slow, malicious and failing gateways."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest
from tests.lib.ports import free_port

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import (
    ContentMismatch,
    InvalidArgument,
    IpfsError,
    LimitExceeded,
    NotFound,
    Unavailable,
)
from dpip.ipfs.remote.connections import DirectHttp
from dpip.ipfs.remote.gateways import MAX_BLOCK, GatewayBlockstore, GatewayClient
from dpip.ipfs.unixfs.directory import Directory
from dpip.ipfs.unixfs.importer import UNIXFS_V1_2025, FileHasher


class Scripted:
    """Gateway with faults that can be changed at run time."""

    def __init__(self, store: MemoryBlockstore) -> None:
        self.store = store
        self.may_answer = threading.Event()
        self.may_answer.set()
        self.status = 0
        self.lies = False
        self.states_length = True
        self.cut: int | None = None
        self.asked: list[str] = []
        scripted = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                scripted.answer(self)

            do_HEAD = do_GET  # noqa: N815 - the server's name

            def log_message(self, *args: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.thread = threading.Thread(target=self.server.serve_forever, args=(0.02,))
        self.thread.start()
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def answer(self, request: BaseHTTPRequestHandler) -> None:
        parts = urlsplit(request.path)
        form = parse_qs(parts.query)["format"][0]
        self.asked.append(f"{request.command} {form}")
        self.may_answer.wait()
        body = b"" if self.status else self.body(parts.path)
        status = self.status or (404 if body is None else 200)
        body = body or b""
        request.send_response(status)
        if self.states_length or request.command == "GET":
            request.send_header("Content-Length", str(len(body)))
        request.end_headers()
        if request.command == "GET":
            request.wfile.write(body if self.cut is None else body[: self.cut])
            request.close_connection = self.cut is not None

    def body(self, path: str) -> bytes | None:
        if path.startswith("/ipns/"):
            return b"record"
        cid = CID.parse(path.split("/")[2])
        if not self.store.has(cid):
            return None
        return self.store.get(cid) + (b"lie" if self.lies else b"")

    def close(self) -> None:
        self.server.shutdown()
        self.thread.join()
        self.server.server_close()


@pytest.fixture
def content() -> tuple[MemoryBlockstore, CID]:
    """A directory of a large and a few small files."""
    store = MemoryBlockstore()
    directory = Directory(store)
    for n, size in enumerate((3_000_000, 10, 0, 70_000)):
        hasher = FileHasher(UNIXFS_V1_2025, lambda block: store.put([block]))
        hasher.update(os.urandom(size))
        done = hasher.finish()
        directory.set(f"file{n}", done.cid, done.tsize)
    return store, directory.write().cid


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as held:
        yield held


def serve(stack: ExitStack, store: MemoryBlockstore, count: int = 1) -> list[Scripted]:
    servers = [Scripted(store) for _ in range(count)]
    for server in servers:
        stack.callback(server.close)
    return servers


def client(stack: ExitStack, *servers: Scripted, hedge_after: float = 5) -> GatewayBlockstore:
    gateways = GatewayBlockstore(
        [GatewayClient(DirectHttp(s.url, timeout=600)) for s in servers], hedge_after=hedge_after
    )
    stack.callback(gateways.close)
    return gateways


def test_a_block_is_read_and_verified(
    stack: ExitStack, content: tuple[MemoryBlockstore, CID]
) -> None:
    store, root = content
    (server,) = serve(stack, store)
    gateways = client(stack, server)
    assert gateways.get(root) == store.get(root)
    assert gateways.has(root)
    assert gateways.size(root) == store.size(root)
    server.states_length = False
    assert gateways.size(root) == store.size(root)
    assert not gateways.has(CID.of(b"absent"))
    assert gateways.get(CID.parse("bafkqaaa")) == b""
    assert gateways.records("k51") == [b"record"]
    server.lies = True
    with pytest.raises(ContentMismatch):
        gateways.get(root)


@pytest.mark.parametrize(
    ("status", "error"), [(404, NotFound), (410, NotFound), (500, Unavailable), (429, Unavailable)]
)
def test_refusals(
    stack: ExitStack, content: tuple[MemoryBlockstore, CID], status: int, error: type[IpfsError]
) -> None:
    store, root = content
    (server,) = serve(stack, store)
    server.status = status
    with pytest.raises(error):
        client(stack, server).get(root)


def test_oversized_response_is_rejected(stack: ExitStack) -> None:
    big = bytes(MAX_BLOCK + 1)
    store = MemoryBlockstore([Block(CID.of(big), big)])
    (server,) = serve(stack, store)
    with pytest.raises(LimitExceeded):
        client(stack, server).get(CID.of(big))


def test_next_gateway_is_used_if_one_is_slow_or_wrong(
    stack: ExitStack, content: tuple[MemoryBlockstore, CID]
) -> None:
    store, root = content
    slow, liar, good = serve(stack, store, 3)
    liar.lies = True
    slow.may_answer.clear()
    gateways = client(stack, slow, liar, good, hedge_after=0.05)
    stack.callback(slow.may_answer.set)
    assert gateways.get(root) == store.get(root)
    assert good.asked


def test_unreachable_gateway_is_not_reported_as_not_found(
    stack: ExitStack, content: tuple[MemoryBlockstore, CID]
) -> None:
    (empty,) = serve(stack, MemoryBlockstore())
    dead = GatewayClient(DirectHttp(f"http://127.0.0.1:{free_port()}"))
    gateways = GatewayBlockstore([GatewayClient(DirectHttp(empty.url)), dead], hedge_after=0.01)
    stack.callback(gateways.close)
    with pytest.raises(Unavailable):
        gateways.get(content[1])


def test_gateway_that_answered_is_asked_first(
    stack: ExitStack, content: tuple[MemoryBlockstore, CID]
) -> None:
    store, root = content
    failing, good = serve(stack, store, 2)
    failing.status = 502
    gateways = client(stack, failing, good, hedge_after=60)
    assert gateways.get(root) == gateways.get(root)
    assert (len(failing.asked), len(good.asked)) == (1, 2)
    good.cut = 3
    with pytest.raises(Unavailable, match=f"{good.url}.*truncated; {failing.url}.*502"):
        gateways.get(root)


def test_a_gateway_is_needed() -> None:
    with pytest.raises(InvalidArgument):
        GatewayBlockstore([])
