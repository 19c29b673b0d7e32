"""Whole nodes in one process, which know each other by one URL, and hostile peers."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.features.peers.transfer.local import (
    DEMO,
    FILE,
    PIECES,
    SIBLINGS,
    SIZE,
    FakePeer,
    LocalNetwork,
    Run,
)
from tests.lib.timeouts import patient
from tests.lib.waiting import until_async
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.compose import build
from dpip.features.peers.access import PeerAccess
from dpip.features.peers.client import HELLO
from dpip.features.peers.discovery.koi import PeerGraph
from dpip.features.peers.peer import PeerLocation
from dpip.settings import Settings
from dpip.simple.page import PageRequest
from koinode.network.graph import NetworkGraph

HEDGING = patient(peer_progress=0.15)
"""For a node that soon notices a slow peer."""


@pytest.mark.parametrize("has_sizes", [True, False])
def test_a_file_is_passed_on_while_it_arrives(run: Run, has_sizes: bool) -> None:
    async def scenario(local: LocalNetwork) -> None:
        local.index.hold_at = SIZE / 2
        local.index.switches.sizes = has_sizes
        installs = asyncio.gather(*map(local.install, [await local.node() for _ in range(5)]))
        parts = functools.partial(local.folder.glob, "*/archives/arriving/*.part")
        await until_async(lambda: sum(one.stat().st_size > 10**4 for one in parts()) == 5)
        local.index.resume.set()
        await installs
        assert local.index.file_bytes == SIZE

    run(scenario)


@pytest.mark.parametrize("is_honest", [True, False])
def test_a_node_continues_where_its_peer_stopped(run: Run, is_honest: bool) -> None:
    async def scenario(local: LocalNetwork) -> None:
        start = DEMO.content[: 10**6] if is_honest else bytes(10**6)
        peer = await local.fake(FakePeer("fetching", start))
        install = asyncio.create_task(local.install(await local.node()))
        await until_async(lambda: len(peer.seen) > 2)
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
}


@pytest.mark.promise(name="peers")
@pytest.mark.parametrize("kind", HOSTILE)
def test_a_hostile_peer_changes_nothing(run: Run, kind: str) -> None:
    async def scenario(local: LocalNetwork) -> None:
        peer = await local.fake(HOSTILE[kind]())
        await local.install(await local.node(timeouts=HEDGING))
        assert peer.seen
        assert len(local.index.downloaders) <= 2

    run(scenario)


class Evasive(FakePeer):
    """Claims to download everything, but has nothing when it is asked for bytes."""

    async def answer(self, request: Request) -> Response:
        self.stage = "" if request.headers.get("dpip-offset") else "fetching"
        return await super().answer(request)


class BlameShifter(FakePeer):
    """Pretends that it only passes the first bytes on."""

    async def answer(self, request: Request) -> Response:
        self.stage = "fetching" if request.headers.get("dpip-offset") == "0" else "complete"
        return await super().answer(request)


@pytest.mark.promise(name="peers")
@pytest.mark.parametrize("kind", [Evasive, BlameShifter])
def test_failure_is_counted_against_the_peer(run: Run, kind: type[FakePeer]) -> None:
    async def scenario(local: LocalNetwork) -> None:
        peer = await local.fake(kind(content=bytes(100)))
        url = await local.node()
        await local.install(url)
        assert len(peer.seen) < 10
        assert [one.failures for one in local.nodes[url].features.peers.network.table.report()] == [
            1
        ]

    run(scenario)


@pytest.mark.promise(name="verified-files")
def test_clients_get_no_unverified_bytes_while_they_wait(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        peer = await local.fake(FakePeer("fetching", bytes(SIZE)))
        url = await local.node(timeouts=patient(hash_check=0, unverified_file=0, preview_byte=0.02))
        await local.get(f"{url}/simple/demo/")
        async with local.session.get(url + FILE) as response:
            start = await response.content.readexactly(5)
            assert not local.index.downloaders
            peer.stage, peer.content = "complete", DEMO.content
            is_right = start + await response.read() == DEMO.content
        assert is_right

    run(scenario)


@pytest.mark.promise(name="peers")
def test_peers_learn_no_names(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        peer = await local.fake(FakePeer(""))
        url = await local.node()
        await local.install(url)
        assert peer.seen
        assert "demo" not in str(peer.seen)
        assert DEMO.sha256 not in str(peer.seen)

        peer.seen.clear()
        secret, node = wheel("secret", "1.0"), local.nodes[url]
        local.index.add("secret", secret)
        assert (
            main(
                ["rules", "route", "set", "secret", local.index.url, f"--home={node.settings.home}"]
            )
            == 0
        )
        node.index.routes.reload()
        await local.get(f"{url}/simple/secret/")
        file = f"{url}/files/{secret.sha256}/{secret.filename}"
        assert await local.get(f"{file}.metadata") == secret.metadata
        assert await local.get(file) == secret.content
        assert not peer.seen
        assert node.core.traffic.total["NOT_SHARED"] == len(secret.content)

    run(scenario)


@pytest.mark.promise(name="closed-services")
def test_the_peer_port_serves_only_those_who_know_a_hash(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        first, second = await local.node(), await local.node()
        (port,), proof = local.peers_of(second), local.proof(first)
        await local.get(f"{first}/simple/demo/")
        assert await local.get(port + PIECES, **proof) == 404
        assert not local.index.downloaders
        await local.install(first)
        assert await local.get(port + PIECES, **proof) == DEMO.content
        overheard = local.proof(first, address="127.0.0.2")
        assert await local.get(port + PIECES, **overheard) == 404
        assert await local.get(port + SIBLINGS, **overheard) == 404
        assert await local.get(port + PIECES, **proof, Host="evil.example") == 404
        for path in ("/", "/simple/", "/simple/demo/", FILE, "/metrics", "/koi-net/node"):
            assert await local.get(port + path, **proof) == 404

    run(scenario)


@pytest.mark.promise(name="blocks")
@pytest.mark.promise(name="private-files")
@pytest.mark.parametrize("command", ["rules route set demo private", "block demo --why malware"])
def test_private_and_blocked_files_are_not_shared(run: Run, command: str) -> None:
    async def scenario(local: LocalNetwork) -> None:
        url = await local.node()
        await local.install(url)
        assert await local.get(url + PIECES, **local.proof(url)) == DEMO.content
        assert await local.get(url + SIBLINGS, **local.proof(url)) == DEMO.sha256[:16].encode()
        node = local.nodes[url]
        assert main([*command.split(), "--home", str(node.settings.home)]) == 0
        node.index.routes.reload()
        node.features.guard.policy.reload()
        assert await local.get(url + SIBLINGS, **local.proof(url)) == 404
        assert await local.get(url + PIECES, **local.proof(url)) == 404

    run(scenario)


@pytest.mark.promise(name="confidential-indexes")
@pytest.mark.parametrize(("share_upstream", "copies"), [(None, 2), (True, 1)])
def test_what_needed_credentials_is_not_shared(
    run: Run, share_upstream: bool | None, copies: int
) -> None:
    async def scenario(local: LocalNetwork) -> None:
        local.index.switches.credentials = "me", "secret"
        urls = [await local.node(share_upstream=share_upstream) for _ in "ab"]
        for url in urls:
            await local.install(url)
        assert len(local.index.downloaders) == copies
        expected = DEMO.content if share_upstream else 404
        assert await local.get(urls[0] + PIECES, **local.proof(urls[0])) == expected

    run(scenario)


def test_a_peer_gets_no_file_that_is_for_the_owner_only(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        await local.install(url := await local.node())
        node = local.nodes[url]
        assert await local.get(url + PIECES, **local.proof(url)) == DEMO.content
        node.stored.owner_files.add(DEMO.sha256)
        assert await local.get(url + PIECES, **local.proof(url)) == 404

    run(scenario)


@pytest.mark.promise(name="verified-files")
def test_forged_metadata_is_refused(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        peer = await local.fake(FakePeer("complete", b"Name: demo\nRequires-Dist: evil\n"))
        url = await local.node()
        await local.get(f"{url}/simple/demo/")
        local.index.switches.status = 503
        assert await local.get(f"{url}{FILE}.metadata") in {503, 504}
        assert any("/metadata/" in request["path"] for request in peer.seen)

    run(scenario)


def test_a_peer_lists_a_file_right_after_its_install(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        await local.install(url := await local.node())
        assert await local.get(url + SIBLINGS, **local.proof(url)) == DEMO.sha256[:16].encode()

    run(scenario)


@pytest.mark.parametrize("offline", [True, False])
def test_without_upstream_a_node_serves_what_its_peers_have(run: Run, offline: bool) -> None:
    async def scenario(local: LocalNetwork) -> None:
        local.index.add("demo", newer := wheel("demo", "2.0"))
        await local.install(await local.node())
        (home := local.folder / "1").mkdir()
        async with contextlib.aclosing(
            build(Settings(home=home, index_url=local.index.url, timeouts=patient()))
        ) as node:
            await node.pages.get(PageRequest("demo"))
        local.index.stop()
        url = await local.node(offline=offline, page_max_age=0)
        assert newer.sha256 not in str(await local.get(f"{url}/simple/demo/"))
        assert await local.get(f"{url}{FILE}.metadata") == DEMO.metadata
        await local.install(url)
        assert local.nodes[url].core.traffic.total["peers"] == SIZE

    run(scenario)


class FalseClaimant(FakePeer):
    """Lists the files in `content` as stored, and sends none."""

    async def answer(self, request: Request) -> Response:
        self.stage = "complete" if request["path"] == HELLO or "/stored/" in request["path"] else ""
        return await super().answer(request)


@pytest.mark.promise(name="peers")
@pytest.mark.parametrize("is_lan", [True, False], ids=["lan", "cluster"])
def test_a_peer_on_a_lan_cannot_force_a_downgrade(run: Run, is_lan: bool) -> None:
    async def scenario(local: LocalNetwork) -> None:
        local.index.add("demo", newer := wheel("demo", "2.0"))
        await local.fake(FalseClaimant(content=DEMO.sha256[:16].encode()))
        node = local.nodes[url := await local.node(page_max_age=0)]
        # Set after joining, so that the test sends no multicast.
        node.features.peers.network.addresses.is_lan = is_lan
        await local.get(f"{url}/simple/demo/")
        # The owner has named another machine, and this peer has come by itself.
        node.features.peers.network.addresses.named = {"127.0.0.2"}
        local.index.switches.status = 503
        assert newer.sha256 in str(await local.get(f"{url}/simple/demo/"))

    run(scenario)


@pytest.mark.promise(name="peers")
@pytest.mark.parametrize(
    "chosen_by", ["nobody", "key", "dpip peers add", "a forged profile", "no secret"]
)
def test_only_a_chosen_node_of_koi_net_can_narrow_a_page(
    run: Run, monkeypatch: pytest.MonkeyPatch, chosen_by: str
) -> None:
    async def scenario(local: LocalNetwork) -> None:
        local.index.add("demo", newer := wheel("demo", "2.0"))
        await local.fake(FalseClaimant(content=DEMO.sha256[:16].encode()))
        rid = f"orn:koi-net.node:office+{'0' * 64}"
        location = PeerLocation(local.urls[0], rid, is_trusted=chosen_by == "key")
        monkeypatch.setattr(PeerGraph, "locations", lambda _: [location])
        # With a secret, the stranger is also a candidate of the cluster, whose greeting fails.
        way: dict[str, Any] = (
            {"cluster_secret": "s" * 32} if chosen_by == "no secret" else {"cluster": ""}
        )
        url = await local.node(page_max_age=0, **way)
        monkeypatch.setattr(
            NetworkGraph, "is_first_hand", lambda *_: chosen_by != "a forged profile"
        )
        if chosen_by in {"dpip peers add", "a forged profile"}:
            local.nodes[url].features.peers.koi_node.added.add(rid)
        await local.get(f"{url}/simple/demo/")
        local.index.switches.status = 503
        page = str(await local.get(f"{url}/simple/demo/"))
        assert DEMO.sha256 in page
        assert (newer.sha256 in page) == (chosen_by not in {"key", "dpip peers add"})

    run(scenario)


def test_a_false_claim_does_not_keep_a_stored_release_from_being_installed(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        local.index.add("demo", newer := wheel("demo", "2.0"))
        await local.fake(FalseClaimant(content=newer.sha256[:16].encode()))
        url = await local.node(page_max_age=0, timeouts=patient(available_files=0))
        node = local.nodes[url]
        node.features.peers.network.addresses.is_lan = True
        await local.install(url)
        await until_async(lambda: node.stored.catalog.archive(DEMO.sha256))
        local.index.switches.status = 503
        assert newer.sha256 in str(await local.get(f"{url}/simple/demo/"))
        assert await local.get(f"{url}/files/{newer.sha256}/{newer.filename}") == 503
        assert newer.sha256 not in str(await local.get(f"{url}/simple/demo/"))

    run(scenario)


def test_peers_cannot_occupy_all_threads(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(local: LocalNetwork) -> None:
        async def siblings(*_: object) -> list[str]:
            events.append("start")
            await local.get(url + HELLO, **local.proof(url))
            events.append("end")
            return []

        url, events = await local.node(), list[str]()
        monkeypatch.setattr(PeerAccess, "siblings", siblings)
        await asyncio.gather(*(local.get(url + SIBLINGS, **local.proof(url)) for _ in range(10)))
        assert events == ["start", "end"] * 10

    run(scenario)


def test_a_long_transfer_is_compared_with_upstream(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(local: LocalNetwork) -> None:
        await local.fake(FakePeer("complete", DEMO.content, 1))
        url = await local.node(timeouts=HEDGING)
        await local.install(url)
        assert local.nodes[url].core.traffic.total["SLOW"] > SIZE / 2

    for name in ("MIN_RATE", "USELESS_RATE"):
        monkeypatch.setattr(f"dpip.features.peers.transfer.hedging.{name}", 0)
    run(scenario)


def test_a_slow_peer_is_replaced_without_asking_upstream(run: Run) -> None:
    class Late(FakePeer):
        async def answer(self, request: Request) -> Response:
            self.stage = "complete" if request["path"] == HELLO or len(slow.seen) > 1 else ""
            return await super().answer(request)

    async def scenario(local: LocalNetwork) -> None:
        await local.fake(slow)
        url = await local.node(timeouts=HEDGING)
        late = await local.fake(Late(content=DEMO.content))
        await local.get(url + HELLO, **local.proof(url), **{"dpip-port": str(late.port)})
        await until_async(lambda: len(local.peers_of(url)) == 2)
        await local.install(url)
        assert local.index.file_bytes == 0

    slow = FakePeer("complete", DEMO.content, 1)
    run(scenario)


def test_a_peer_that_has_failed_is_the_last_resort(run: Run) -> None:
    """After a partition, and with a peer that serves wrong content."""

    async def scenario(local: LocalNetwork) -> None:
        await local.install(holder := await local.node())
        node = local.nodes[url := await local.node()]
        await local.get(f"{url}/simple/demo/")
        for peer in node.features.peers.network.table.usable():
            node.features.peers.network.table.exclude(peer, "cut off", 100)
        liar = await local.fake(FakePeer("complete", bytes(SIZE)))
        await local.get(url + HELLO, **local.proof(url), **{"dpip-port": str(liar.port)})
        await until_async(lambda: local.peers_of(url))
        local.index.switches.status = 503
        is_right = await local.get(url + FILE) == DEMO.content
        assert is_right
        assert node.core.traffic.total["hash_mismatches"] == 1
        assert (
            local.nodes[holder].core.traffic.total["upstream"]
            == node.core.traffic.total["peers"]
            == SIZE
        )

    run(scenario)
