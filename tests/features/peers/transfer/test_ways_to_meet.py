"""The same transfer for nodes that met by `cluster` and by `first_contact`."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest
from tests.cache.files.downloading import wait_idle
from tests.features.peers.transfer.local import (
    DEMO,
    PIECES,
    SECRET,
    SIZE,
    FakePeer,
    LocalNetwork,
    Run,
)
from tests.lib.waiting import until_async
from tests.lib.wheels import Archive, wheel

from dpip.features.peers.client import HELLO, ContentKey
from dpip.features.peers.protocol import ContentKind
from dpip.features.peers.transfer.deltas import Recipes
from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID

WAYS = pytest.mark.parametrize("way", ["cluster", "first_contact"])


async def start(local: LocalNetwork, way: str, count: int) -> list[str]:
    for _ in range(count):
        settings: dict[str, Any] = {"cluster": "", "first_contact": tuple(local.urls[:1])}
        await local.start(**(settings if way == "first_contact" else {}))
    await local.wait_connected()
    koi_nodes = [
        one.features.peers.koi_node.node
        for one in local.nodes.values()
        if one.features.peers.koi_node.node
    ]
    await until_async(lambda: not any(node.network.delivery.busy for node in koi_nodes))
    return local.urls


@pytest.mark.promise(name="closed-services")
@pytest.mark.full_except("first_contact-4")
@pytest.mark.parametrize(
    ("way", "count"),
    [
        ("cluster", 12),
        ("first_contact", 4),
        # Twelve nodes of KOI-net need ten seconds to subscribe to each other.
        pytest.param("first_contact", 12, marks=[pytest.mark.full, pytest.mark.timeout(300)]),
    ],
)
def test_cold_nodes_take_one_copy(run: Run, way: str, count: int) -> None:
    """Also checks that `first_contact` opens no port."""

    async def scenario(local: LocalNetwork) -> None:
        await asyncio.gather(*map(local.install, await start(local, way, count)))
        assert local.index.file_bytes <= 1.2 * SIZE
        for node in local.nodes.values():
            assert (
                len(
                    node.features.peers.network.report(node.features.peers.koi_node.peer_problems())
                )
                == count - 1
            )
            assert bool(node.features.peers.network.local.port) == (way == "cluster"), (
                "only then is the port open"
            )

    run(scenario)


async def releases(local: LocalNetwork, way: str) -> tuple[str, str, Archive]:
    """Return a node with two releases as recipes, one with only the first, and the second."""
    words = random.Random(7)
    files = {f"demo/part{n}.py": words.randbytes(30_000).hex().encode() for n in range(12)}
    old = wheel("demo", "2.0", files=files)
    new = wheel("demo", "3.0", files={**files, "demo/part3.py": b"changed"})
    local.index.add("demo", old, new)
    first, second = await start(local, way, 2)
    for url, archive in ((first, old), (second, old), (first, new)):
        await local.install(url, archive)
        await wait_idle(local.nodes[url].core.downloader)
        await asyncio.to_thread(local.nodes[url].stored.contents.add, archive.sha256)
    return first, second, new


@WAYS
def test_the_next_release_is_a_delta(run: Run, way: str) -> None:
    async def scenario(local: LocalNetwork) -> None:
        _, url, new = await releases(local, way)
        before = local.index.file_bytes
        await local.install(url, new)
        total = local.nodes[url].core.traffic.total
        assert total["delta_size"] == len(new.content)
        assert 0 < total["delta_received"] < 0.05 * len(new.content)
        assert local.index.file_bytes == before

    run(scenario)


@pytest.mark.parametrize("answer", [b"", b"no zstd", "other block"])
def test_a_wrong_delta_is_replaced_by_the_whole_file(
    run: Run, monkeypatch: pytest.MonkeyPatch, answer: bytes | str
) -> None:
    def lie(self: Recipes, recipe: CID, _: object) -> bytes:
        return answer if isinstance(answer, bytes) else pack(self, recipe, [str(recipe)] * 64)

    async def scenario(local: LocalNetwork) -> None:
        _, url, new = await releases(local, "cluster")
        await local.install(url, new)
        total = local.nodes[url].core.traffic.total
        assert (total["peer_files"], total["delta_files"]) == (2, 0)

    pack = Recipes.pack
    monkeypatch.setattr(Recipes, "pack", lie)
    run(scenario)


@pytest.mark.promise(name="private-files")
def test_a_file_gives_access_to_its_own_blocks_only(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        url, _, new = await releases(local, "cluster")
        stored, other = local.nodes[url].stored, CID.of(b"private")
        stored.blocks.put([Block(other, b"private")])
        archive = stored.contents.find(new.sha256)
        assert archive is not None
        path = url + ContentKey(ContentKind.BLOCKS, new.sha256).path
        for cid, key, is_sent in (
            (archive.recipe, new.sha256, True),
            (other, new.sha256, False),
            (archive.recipe, DEMO.sha256, False),
        ):
            answer = await local.get(path, **local.proof(url, key), **{"dpip-blocks": str(cid)})
            assert (answer != 404) == is_sent

    run(scenario)


@pytest.mark.promise(name="peers")
def test_with_a_secret_strangers_are_no_peers(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        first, second = (
            await local.node(cluster_secret=SECRET),
            await local.node(cluster_secret=SECRET),
        )
        stranger, table = (
            await local.fake(FakePeer("")),
            local.nodes[first].features.peers.network.table,
        )
        table.add_address("127.0.0.1", stranger.port)
        await until_async(lambda: any("cluster_secret" in one.problem for one in table.report()))
        await local.install(first)
        await local.install(second)
        assert local.index.file_bytes == SIZE
        assert not stranger.seen
        for path in (HELLO, PIECES):
            assert await local.get(first + path, **local.proof(first)) == 404

    run(scenario)


@pytest.mark.promise(name="peers")
def test_a_collected_proof_is_useless_in_another_network(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        first, second = await local.node(), await local.node()
        await local.install(first)
        collected = local.proof(first)
        assert await local.get(first + PIECES, **local.proof(second)) == 404
        assert await local.get(first + PIECES, **collected) == DEMO.content
        local.nodes[first].features.peers.network.local.forget_nonces()
        assert await local.get(first + PIECES, **collected) == 404
        await local.install(second)
        assert local.index.file_bytes == SIZE, "honest peers learn the new nonce"

    run(scenario)


def test_the_peer_port_does_not_answer_calls_by_url(run: Run) -> None:
    """They need neither an allowed address nor the secret, because the main port does not."""

    async def scenario(local: LocalNetwork) -> None:
        node = local.nodes[url := await local.node()]
        node.features.peers.network.local.url = lambda: url
        assert await local.get(url + HELLO, **{"dpip-url": ""}) != 404
        port = f"http://127.0.0.1:{node.features.peers.network.local.port}"
        assert await local.get(port + HELLO, **{"dpip-url": ""}) == 404

    run(scenario)
