"""Whole nodes in one process, and fake peers."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp
from starlette.requests import Request
from starlette.responses import Response
from tests.features.peers.transfer.lab import CountingIndex
from tests.lib.timeouts import patient
from tests.lib.waiting import until_async
from tests.lib.wheels import Archive, wheel

from dpip.base.http.addresses import THIS_MACHINE
from dpip.compose import CompleteNode, build
from dpip.features.peers.client import HELLO, ContentKey
from dpip.features.peers.protocol import ContentKind, proof
from dpip.node.http.asgi_adapter import application_of
from dpip.node.http.server import serve
from dpip.settings import Settings

DEMO = wheel("demo", "1.0", size=2 * 10**6)
SIZE = len(DEMO.content)
FILE = f"/files/{DEMO.sha256}/{DEMO.filename}"
PIECES = ContentKey(ContentKind.FILE, DEMO.sha256).path
SIBLINGS = ContentKey(ContentKind.STORED, DEMO.sha256).path
SECRET = "s" * 32


@dataclass
class FakePeer:
    """Claims to have everything at `stage`, and sends `content` in pieces."""

    stage: str = "complete"
    content: bytes = b""
    piece: int = 2**23
    seen: list[Request] = field(default_factory=list)
    port: int = 0

    async def answer(self, request: Request) -> Response:
        offset = int(request.headers.get("dpip-offset", 0))
        body = self.content[offset : offset + self.piece]
        if request["path"] == HELLO:
            body = b'{"id": "%016d", "port": %d}' % (self.port, self.port)
        else:
            self.seen.append(request)
        headers = {"dpip-holding": f"{self.stage} {len(self.content)}"}
        is_found = self.stage or request["path"] == HELLO
        return Response(body, 200 if is_found else 404, headers)


class LocalNetwork(contextlib.AsyncExitStack):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.index = self.enter_context(CountingIndex())
        self.index.add("demo", DEMO)
        self.callback(self.index.resume.set)
        self.session = aiohttp.ClientSession()
        self.push_async_callback(self.session.close)
        self.urls: list[str] = []
        self.nodes: dict[str, CompleteNode] = {}

    async def listen(self, application: Any) -> str:
        stop, url = asyncio.Event(), asyncio.Future[str]()
        serving = serve(
            application, host="127.0.0.1", port=0, ready=url.set_result, stop=stop, grace=0
        )
        self.push_async_callback(asyncio.wait, [asyncio.create_task(serving)])
        self.callback(stop.set)
        self.urls.append(await url)
        return self.urls[-1]

    async def fake(self, peer: FakePeer) -> FakePeer:
        peer.port = int((await self.listen(application_of(peer.answer))).rpartition(":")[2])
        return peer

    async def start(self, **settings: Any) -> str:
        """Start a node, by default in a cluster with the first URL; return its URL."""
        home = self.folder / str(len(self.urls))
        home.mkdir(exist_ok=True)
        settings.setdefault("cluster", self.urls[0] if self.urls else "127.0.0.1")
        settings.setdefault("public_services", ("public-packages",))
        settings.setdefault("private_readers", THIS_MACHINE)
        settings.setdefault("timeouts", patient())
        node = build(Settings(home=home, index_url=self.index.url, peer_port=0, **settings))
        self.push_async_callback(node.aclose)
        node.supervisor.start("peer discovery", node.features.peers.port.run)
        url = await self.listen(node.application)
        self.nodes[url] = node
        if not settings["cluster"]:
            node.supervisor.start("peers", lambda: node.features.peers.join_network(url))
            await until_async(lambda: node.features.peers.koi_node.node)
        await node.features.peers.network.wait_ready()
        return url

    async def node(self, **settings: Any) -> str:
        """Start a node, and wait until all know each other."""
        url = await self.start(**settings)
        await self.wait_connected()
        return url

    async def wait_connected(self) -> None:
        for url in self.nodes:
            await until_async(lambda: len(self.peers_of(url)) == len(self.urls) - 1)  # noqa: B023

    def peers_of(self, url: str) -> list[str]:
        network = self.nodes[url].features.peers.network
        network.refresh()
        return list({one.id: one.location.url for one in network.table.usable()}.values())

    def proof(self, url: str, key: str = DEMO.sha256, address: str = "127.0.0.1") -> dict[str, str]:
        """Return the headers of a peer that knows a key, and calls a node at an address."""
        nonce = self.nodes[url].features.peers.network.local.nonce(address)
        return {"dpip-id": "0" * 16, "dpip-proof": proof(key, address, nonce)}

    async def get(self, url: str, **headers: str) -> bytes | int:
        async with self.session.get(url, headers=headers) as response:
            return await response.read() if response.status == 200 else response.status

    async def install(self, url: str, archive: Archive = DEMO) -> None:
        assert archive.sha256 in str(await self.get(f"{url}/simple/demo/"))
        content = await self.get(f"{url}/files/{archive.sha256}/{archive.filename}")
        is_right = content == archive.content
        assert is_right


Run = Callable[[Callable[[LocalNetwork], Awaitable[None]]], None]
