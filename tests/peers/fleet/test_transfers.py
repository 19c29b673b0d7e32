"""Whole nodes in one process, which know each other by one URL, and hostile peers."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from tests.peers.fleet.lab import CountingIndex
from tests.simple.fixture_index import wheel

from dpip.cli.main import main
from dpip.ipfs.names.keys import PrivateKey
from dpip.mirror.files import downloads
from dpip.mirror.published.publish import ProjectChange, Publisher
from dpip.mirror.published.tree import PublishedFile, put_file
from dpip.node import ipfs_content
from dpip.node.access.fleet_access import FleetAccess
from dpip.node.background import fleet
from dpip.node.compose import build
from dpip.node.http.server import serve
from dpip.node.lifecycle import Node
from dpip.peers.fleet.client import CONTENT, HELLO, STORED, FleetClient
from dpip.peers.fleet.members import MAX_MEMBERS, FleetMember, Membership
from dpip.peers.fleet.rules import proof
from dpip.settings import Settings
from dpip.simple.model import File, Project
from dpip.simple.server.asgi import Scope, Send, header, send_whole

DEMO = wheel("demo", "1.0", size=2 * 10**6)
SIZE = len(DEMO.content)
FILE = f"/files/{DEMO.sha256}/{DEMO.filename}"
PIECES = CONTENT + DEMO.sha256[:16]
SIBLINGS = STORED + DEMO.sha256[:16]
SECRET = "s" * 32
PROOF = {"dpip-proof": proof(DEMO.sha256, "127.0.0.1")}


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(100):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@dataclass
class FakePeer:
    """Claims to have everything at `stage`, and sends `content` in pieces."""

    stage: str = "complete"
    content: bytes = b""
    piece: int = 2**23
    seen: list[Scope] = field(default_factory=list)
    port: int = 0

    async def __call__(self, scope: Scope, _receive: object, send: Send) -> None:
        offset = int(header(scope, b"dpip-offset") or 0)
        body = self.content[offset : offset + self.piece]
        if scope["path"] == HELLO:
            body = b'{"id": "%016d", "port": %d}' % (self.port, self.port)
        else:
            self.seen.append(scope)
        headers = [(b"dpip-holding", f"{self.stage} {len(self.content)}".encode())]
        headers.append((b"content-length", b"%d" % len(body)))
        await send_whole(send, 200 if self.stage else 404, headers, body)


class LocalFleet(contextlib.AsyncExitStack):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.index = self.enter_context(CountingIndex())
        self.index.add("demo", DEMO)
        self.callback(self.index.resume.set)
        self.session = aiohttp.ClientSession()
        self.push_async_callback(self.session.close)
        self.urls: list[str] = []
        self.nodes: dict[str, Node] = {}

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
        peer.port = int((await self.listen(peer)).rpartition(":")[2])
        return peer

    async def node(self, **settings: Any) -> str:
        home = self.folder / str(len(self.urls))
        home.mkdir(exist_ok=True)
        cluster = self.urls[0] if self.urls else "127.0.0.1"
        node = build(
            Settings(home=home, index_url=self.index.url, cluster=cluster, peer_port=0, **settings)
        )
        self.push_async_callback(node.aclose)
        node.supervisor.start("fleet", node.fleet.run)
        url = await self.listen(node.application)
        self.nodes[url] = node
        await node.fleet.exchange()
        await until(
            lambda: all(len(one.fleet.urls()) == len(self.urls) - 1 for one in self.nodes.values())
        )
        return url

    async def get(self, url: str, **headers: str) -> bytes | int:
        async with self.session.get(url, headers=headers) as response:
            return await response.read() if response.status == 200 else response.status

    async def install(self, url: str) -> None:
        assert DEMO.sha256 in str(await self.get(f"{url}/simple/demo/"))
        is_right = await self.get(url + FILE) == DEMO.content
        assert is_right


Run = Callable[[Callable[[LocalFleet], Awaitable[None]]], None]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.setattr(fleet, "CLUSTER_TIMEOUT", 30.0)
    monkeypatch.setattr(downloads, "KEEP_ALIVE_AFTER", 100.0)

    async def within(scenario: Callable[[LocalFleet], Awaitable[None]]) -> None:
        async with LocalFleet(tmp_path) as local:
            await scenario(local)

    return lambda scenario: asyncio.run(within(scenario))


@pytest.mark.parametrize("has_etag", [True, False])
def test_a_file_is_passed_on_while_it_arrives(run: Run, has_etag: bool) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.hold_at = SIZE / 2
        local.index.switches.etag = local.index.switches.sizes = has_etag
        installs = asyncio.gather(*map(local.install, [await local.node() for _ in range(5)]))
        await until(
            lambda: sum(one.stat().st_size > 10**4 for one in local.folder.glob("*/fleet/*")) == 4
        )
        local.index.resume.set()
        await installs
        assert (local.index.file_bytes, local.index.full_pages) == (SIZE, 1 if has_etag else 5)

    run(scenario)


@pytest.mark.parametrize("is_honest", [True, False])
def test_a_node_continues_where_its_peer_stopped(run: Run, is_honest: bool) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = False
        start = DEMO.content[: 10**6] if is_honest else bytes(10**6)
        peer = await local.fake(FakePeer("fetching", start))
        install = asyncio.create_task(local.install(await local.node()))
        await until(lambda: len(peer.seen) > 2)
        peer.stage = ""
        await install
        assert local.index.file_bytes == SIZE - 10**6 + (0 if is_honest else SIZE)

    run(scenario)


HOSTILE = {
    "lies": functools.partial(FakePeer, "complete", bytes(SIZE)),
    "floods": functools.partial(FakePeer, "fetching", bytes(2 * SIZE)),
    "is empty": functools.partial(FakePeer, "complete"),
    "stalls": functools.partial(FakePeer, "fetching"),
    "waits": functools.partial(FakePeer, "following"),
    "trickles": functools.partial(FakePeer, "complete", DEMO.content, 1),
    "forges": functools.partial(
        FakePeer, "complete", b'{"meta": {"api-version": "1.0"}, "name": "demo", "files": []}'
    ),
}


@pytest.mark.parametrize("target", ["page", "file"])
@pytest.mark.parametrize("kind", HOSTILE)
def test_a_hostile_peer_changes_nothing(
    run: Run, monkeypatch: pytest.MonkeyPatch, kind: str, target: str
) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = target == "page"
        peer = await local.fake(HOSTILE[kind]())
        await local.install(await local.node())
        assert peer.seen
        assert len(local.index.downloaders) <= 2

    monkeypatch.setattr("dpip.peers.fleet.transfer.PERIOD", 0.005)
    run(scenario)


class Evasive(FakePeer):
    """Claims to download everything, but has nothing when it is asked for bytes."""

    async def __call__(self, scope: Scope, receive: object, send: Send) -> None:
        self.stage = "" if header(scope, b"dpip-offset") else "fetching"
        await super().__call__(scope, receive, send)


class Innocent(FakePeer):
    """Pretends that it only passes the first bytes on."""

    async def __call__(self, scope: Scope, receive: object, send: Send) -> None:
        self.stage = "fetching" if header(scope, b"dpip-offset") == "0" else "complete"
        await super().__call__(scope, receive, send)


@pytest.mark.parametrize("kind", [Evasive, Innocent])
def test_a_peer_cannot_avoid_the_blame(run: Run, kind: type[FakePeer]) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = False
        peer = await local.fake(kind(content=bytes(100)))
        url = await local.node()
        await local.install(url)
        assert len(peer.seen) < 10
        assert [one.failures for one in local.nodes[url].fleet.report().values()] == [1]

    run(scenario)


def test_a_page_has_a_deadline(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(local: LocalFleet) -> None:
        await local.fake(FakePeer("complete", bytes(2**25), 1))
        url = await local.node()
        assert DEMO.sha256 in str(await local.get(f"{url}/simple/demo/"))

    monkeypatch.setattr("dpip.peers.fleet.transfer.MIN_RATE", 0)
    monkeypatch.setattr("dpip.peers.fleet.exchange.DOCUMENT_TIMEOUT", 0.01)
    run(scenario)


def test_more_ports_do_not_escape_a_penalty(run: Run) -> None:
    async def scenario(local: LocalFleet) -> None:
        client = FleetClient(1.0)
        await client.aclose()
        members = Membership(client, lambda _: True)
        local.push_async_callback(members.aclose)
        members.known = {str(port): FleetMember("10.0.0.1", port, str(port)) for port in range(9)}
        members.known["honest"] = FleetMember("10.0.0.2", 1, "id")
        for url, left in (("0", 9), ("1", 8), ("2", 1)):
            members.exclude(url, "wrong hash", 600)
            assert len(members.usable()) == left

    run(scenario)


def test_clients_get_no_unverified_bytes_while_they_wait(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = False
        peer = await local.fake(FakePeer("fetching", bytes(SIZE)))
        url = await local.node()
        await local.get(f"{url}/simple/demo/")
        async with local.session.get(url + FILE) as response:
            start = await response.content.readexactly(5)
            assert not local.index.downloaders
            peer.stage, peer.content = "complete", DEMO.content
            is_right = start + await response.read() == DEMO.content
        assert is_right

    monkeypatch.setattr(downloads, "KEEP_ALIVE_AFTER", 0.0)
    monkeypatch.setattr(downloads, "KEEP_ALIVE_INTERVAL", 0.02)
    run(scenario)


def test_peers_learn_no_names(run: Run) -> None:
    async def scenario(local: LocalFleet) -> None:
        peer = await local.fake(FakePeer(""))
        url = await local.node()
        await local.install(url)
        assert len(peer.seen) >= 2
        assert "demo" not in str(peer.seen)
        assert DEMO.sha256 not in str(peer.seen)

        peer.seen.clear()
        secret, node = wheel("secret", "1.0"), local.nodes[url]
        local.index.add("secret", secret)
        assert (
            main(["route", "set", "secret", local.index.url, "--home", str(node.settings.home)])
            == 0
        )
        node.index.routes.reload()
        await local.get(f"{url}/simple/secret/")
        file = f"{url}/files/{secret.sha256}/{secret.filename}"
        assert await local.get(f"{file}.metadata") == secret.metadata
        assert await local.get(file) == secret.content
        assert not peer.seen
        assert node.totals.savings.traffic.total["NOT_SHARED"] == len(secret.content)

    run(scenario)


def test_the_peer_port_serves_only_those_who_know_a_hash(run: Run) -> None:
    async def scenario(local: LocalFleet) -> None:
        first, second = await local.node(), await local.node()
        (port,) = local.nodes[second].fleet.urls()
        await local.get(f"{first}/simple/demo/")
        assert await local.get(port + PIECES, **PROOF) == 404
        assert not local.index.downloaders
        await local.install(first)
        assert await local.get(port + PIECES, **PROOF) == DEMO.content
        overheard = {"dpip-proof": proof(DEMO.sha256, "127.0.0.2")}
        assert await local.get(port + PIECES, **overheard) == 404
        assert await local.get(port + SIBLINGS, **overheard) == 404
        assert await local.get(port + PIECES, **PROOF, Host="evil.example") == 404
        for path in ("/", "/simple/", "/simple/demo/", FILE, "/metrics", "/koi-net/node"):
            assert await local.get(port + path, **PROOF) == 404

    run(scenario)


@pytest.mark.parametrize("command", ["route set demo private", "block demo --why malware"])
def test_private_and_blocked_files_are_not_shared(run: Run, command: str) -> None:
    async def scenario(local: LocalFleet) -> None:
        url = await local.node()
        await local.install(url)
        assert await local.get(url + PIECES, **PROOF) == DEMO.content
        assert await local.get(url + SIBLINGS, **PROOF) == DEMO.sha256[:16].encode()
        node = local.nodes[url]
        assert main([*command.split(), "--home", str(node.settings.home)]) == 0
        node.index.routes.reload()
        node.guarding.policy.reload()
        assert await local.get(url + SIBLINGS, **PROOF) == 404
        assert await local.get(url + PIECES, **PROOF) == 404

    run(scenario)


@pytest.mark.parametrize(
    ("etag", "secret", "pages"), [("gzip", "", 1), ("opaque", SECRET, 1), ("opaque", "", 3)]
)
def test_pages_and_metadata_come_from_upstream_once(
    run: Run, etag: str, secret: str, pages: int
) -> None:
    async def scenario(local: LocalFleet) -> None:
        async def resolve(url: str) -> None:
            assert DEMO.sha256 in str(await local.get(f"{url}/simple/demo/"))
            assert await local.get(f"{url}{FILE}.metadata") == DEMO.metadata

        local.index.etag = etag
        await asyncio.gather(*map(resolve, [await local.node(fleet_secret=secret) for _ in "abc"]))
        assert (local.index.full_pages, len(local.index.downloaders)) == (pages, 1)

    run(scenario)


def test_forged_metadata_is_refused(run: Run) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = False
        peer = await local.fake(FakePeer("complete", b"Name: demo\nRequires-Dist: evil\n"))
        url = await local.node()
        await local.get(f"{url}/simple/demo/")
        assert await local.get(f"{url}{FILE}.metadata") == DEMO.metadata
        assert peer.seen

    run(scenario)


def test_a_member_lists_a_file_right_after_its_install(run: Run) -> None:
    async def scenario(local: LocalFleet) -> None:
        await local.install(url := await local.node())
        assert await local.get(url + SIBLINGS, **PROOF) == DEMO.sha256[:16].encode()

    run(scenario)


@pytest.mark.parametrize("offline", [True, False])
def test_without_upstream_a_node_serves_what_the_fleet_has(run: Run, offline: bool) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.add("demo", newer := wheel("demo", "2.0"))
        await local.install(await local.node())
        (home := local.folder / "1").mkdir()
        async with contextlib.aclosing(
            build(Settings(home=home, index_url=local.index.url))
        ) as node:
            await node.index.pages.page("demo")
        local.index.stop()
        url = await local.node(offline=offline, page_max_age=0)
        assert newer.sha256 not in str(await local.get(f"{url}/simple/demo/"))
        assert await local.get(f"{url}{FILE}.metadata") == DEMO.metadata
        await local.install(url)
        assert local.nodes[url].totals.savings.traffic.total["peers"] == SIZE

    run(scenario)


def test_a_stalling_member_cannot_hide_a_release(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(local: LocalFleet) -> None:
        peer = await local.fake(FakePeer(""))
        pages = local.nodes[await local.node(page_max_age=0)].index.pages
        await pages.page("demo")
        local.index.add("demo", newer := wheel("demo", "2.0"))
        peer.stage = "fetching"
        peer.seen.clear()
        update = asyncio.create_task(pages.page("demo"))
        await until(lambda: peer.seen)
        assert newer.sha256.encode() in (await pages.confirmed("demo")).json
        await update

    monkeypatch.setattr("dpip.mirror.pages.pages.CONFIRMATION_TIMEOUT", 0.01)
    monkeypatch.setattr("dpip.mirror.pages.pages.CHANGE_TIMEOUT", 100.0)
    run(scenario)


class Boastful(FakePeer):
    """Lists the files in `content` as stored, and sends none."""

    async def __call__(self, scope: Scope, receive: object, send: Send) -> None:
        self.stage = "" if scope["path"].startswith(CONTENT) else "complete"
        await super().__call__(scope, receive, send)


def test_a_member_on_a_lan_cannot_force_a_downgrade(run: Run) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.add("demo", newer := wheel("demo", "2.0"))
        await local.fake(Boastful(content=DEMO.sha256[:16].encode()))
        node = local.nodes[url := await local.node(page_max_age=0)]
        # Set after joining, so that the test sends no multicast.
        node.fleet._settings = replace(node.settings, lan=True)
        await local.get(f"{url}/simple/demo/")
        local.index.switches.status = 503
        assert newer.sha256 in str(await local.get(f"{url}/simple/demo/"))

    run(scenario)


def test_a_false_claim_does_not_keep_a_stored_release_from_being_installed(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.add("demo", newer := wheel("demo", "2.0"))
        await local.fake(Boastful(content=newer.sha256[:16].encode()))
        node = local.nodes[url := await local.node(page_max_age=0)]
        node.fleet._settings = replace(node.settings, lan=True)
        await local.install(url)
        await until(lambda: node.stored.catalog.archive(DEMO.sha256))
        local.index.switches.status = 503
        assert newer.sha256 in str(await local.get(f"{url}/simple/demo/"))
        assert await local.get(f"{url}/files/{newer.sha256}/{newer.filename}") == 503
        assert newer.sha256 not in str(await local.get(f"{url}/simple/demo/"))

    monkeypatch.setattr("dpip.mirror.pages.available.SHARED_FOR", 0.0)
    run(scenario)


def test_members_cannot_occupy_all_threads(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(local: LocalFleet) -> None:
        async def siblings(*_: object) -> list[str]:
            events.append("start")
            await local.get(url + HELLO, **PROOF)
            events.append("end")
            return []

        url, events = await local.node(), list[str]()
        monkeypatch.setattr(FleetAccess, "siblings", siblings)
        await asyncio.gather(*(local.get(url + SIBLINGS, **PROOF) for _ in range(10)))
        assert events == ["start", "end"] * 10

    run(scenario)


@pytest.mark.parametrize("mode", ["", "only:"])
def test_with_a_known_cid_only_verified_leaves_are_passed_on(run: Run, mode: str) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = False
        leaf, key = 2**20, PrivateKey.from_seed(bytes(32))
        peer = await local.fake(FakePeer("fetching", DEMO.content[:leaf] + bytes(1000)))
        url = await local.node(index=(mode + key.name.encode("k"),))
        node = local.nodes[url]
        link = put_file(node.stored.blocks, DEMO.content)
        page = Project("demo", (File(DEMO.filename, "", {"sha256": DEMO.sha256}),), ("1.0",))
        files = {DEMO.filename: PublishedFile(link.cid, link.tsize, DEMO.metadata)}
        with contextlib.closing(
            Publisher(local.folder / "state", node.stored.blocks, key)
        ) as index:
            head = index.publish([ProjectChange("demo", "1", page, files)], time.time_ns())
        ipfs_content.records(node.settings).put(key.name, head.record.raw, time.time_ns())

        install = asyncio.create_task(local.install(url))
        await until(lambda: len(peer.seen) > 2)
        is_verified = await local.get(url + PIECES, **PROOF) == DEMO.content[: leaf - 1]
        assert is_verified
        peer.content = peer.content.ljust(SIZE)
        await install
        assert node.totals.savings.traffic.total["peers"] == leaf

    run(scenario)


def test_a_long_transfer_is_compared_with_upstream(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = False
        await local.fake(FakePeer("complete", DEMO.content, 1))
        url = await local.node()
        await local.install(url)
        assert local.nodes[url].totals.savings.traffic.total["SLOW"] > SIZE / 2

    for name, value in {"PERIOD": 0.005, "MIN_RATE": 0, "USELESS_RATE": 0}.items():
        monkeypatch.setattr(f"dpip.peers.fleet.transfer.{name}", value)
    run(scenario)


def test_a_few_addresses_cannot_keep_others_out(run: Run) -> None:
    async def scenario(local: LocalFleet) -> None:
        client = FleetClient(1.0)
        await client.aclose()
        members = Membership(client, lambda _: True)
        local.push_async_callback(members.aclose)
        hostile = [(f"10.0.1.{port % 4}", port) for port in range(1, 400)]
        honest = [(f"10.0.0.{number}", 4749) for number in range(200)]
        members.update([*hostile, *honest, *hostile])
        assert len(members.known) == MAX_MEMBERS
        assert sum(one.port == 4749 for one in members.known.values()) == len(honest)

    run(scenario)


def test_a_slow_peer_is_replaced_without_asking_upstream(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Late(FakePeer):
        async def __call__(self, scope: Scope, receive: object, send: Send) -> None:
            self.stage = "complete" if scope["path"] == HELLO or len(slow.seen) > 1 else ""
            await super().__call__(scope, receive, send)

    async def scenario(local: LocalFleet) -> None:
        local.index.switches.etag = False
        await local.fake(slow)
        url = await local.node()
        late = await local.fake(Late(content=DEMO.content))
        await local.get(url + HELLO, **{"dpip-port": str(late.port)})
        await until(lambda: len(local.nodes[url].fleet.urls()) == 2)
        await local.install(url)
        assert local.index.file_bytes == 0

    slow = FakePeer("complete", DEMO.content, 1)
    monkeypatch.setattr("dpip.peers.fleet.transfer.PERIOD", 0.005)
    run(scenario)
