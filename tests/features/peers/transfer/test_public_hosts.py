"""Peers share the files of the hosts in `public_hosts`, and hear nothing of any other."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
from tests.features.peers.transfer.lab import CountingIndex
from tests.features.peers.transfer.local import FakePeer, LocalNetwork, Run
from tests.lib.waiting import until_async
from tests.lib.wheels import Archive, wheel
from tests.node.relay.as_proxy import relay

from dpip.base.errors import DpipError
from dpip.base.http.credentials import basic
from dpip.features.peers.client import ContentKey
from dpip.features.peers.protocol import ContentKind
from dpip.features.peers.transfer import follow
from dpip.store.catalog.file_records import OWN_INDEX, PUBLIC_URLS
from dpip.store.catalog.url_contents import record_at

CPU, CUDA = wheel("lamp", "1.0", size=10**6), wheel("lamp", "1.0", size=10**6 + 1)


def second_index(local: LocalNetwork, archive: Archive = CPU) -> tuple[CountingIndex, str]:
    """Return another index than upstream, and the URL of its file."""
    index = local.enter_context(CountingIndex())
    index.add("lamp", archive)
    return index, f"{index.origin}/packages/{archive.filename}"


async def offered(local: LocalNetwork, url: str) -> bool:
    """Return whether a peer that knows the hash of the file gets it from a node."""
    path = ContentKey(ContentKind.FILE, CPU.sha256).path
    return await local.get(url + path, **local.proof(url, CPU.sha256)) == CPU.content


@pytest.mark.parametrize("hash_from", ["page", "command"])
def test_cold_nodes_take_one_copy_from_a_second_index(run: Run, hash_from: str) -> None:
    async def scenario(local: LocalNetwork) -> None:
        index, file = second_index(local)
        urls = [await local.node(public_hosts=(index.origin,)) for _ in range(3)]

        async def install(url: str) -> bytes | None:
            node = local.nodes[url]
            if hash_from == "command":
                return await relay(node, url, file, sha256=CPU.sha256)
            assert await relay(node, url, f"{index.url}lamp/", index=index.url)
            return await relay(node, url, file, index=index.url)

        assert set(await asyncio.gather(*map(install, urls))) == {CPU.content}
        assert index.file_bytes <= 1.2 * len(CPU.content)
        assert await offered(local, urls[0])

    run(scenario)


def test_builds_with_one_file_name_live_side_by_side(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        builds = {archive: second_index(local, archive) for archive in (CPU, CUDA)}
        hosts = tuple(index.origin for index, _ in builds.values())
        for url in [await local.node(public_hosts=hosts) for _ in range(2)]:
            for archive, (index, file) in builds.items():
                node = local.nodes[url]
                assert await relay(node, url, f"{index.url}lamp/", index=index.url)
                assert await relay(node, url, file, index=index.url) == archive.content
        for archive, (index, _) in builds.items():
            assert index.file_bytes <= 1.2 * len(archive.content)

    run(scenario)


@pytest.mark.promise(name="confidential-indexes")
@pytest.mark.parametrize("reason", ["credentials", "query", "unlisted"])
def test_peers_hear_nothing_of_other_files(run: Run, reason: str) -> None:
    async def scenario(local: LocalNetwork) -> None:
        index, file = second_index(local)
        peer = await local.fake(FakePeer(stage=""))
        url = await local.node(public_hosts=() if reason == "unlisted" else (index.origin,))
        file += "?token=secret" if reason == "query" else ""
        credentials = basic("me", "secret") if reason == "credentials" else ""
        content = await relay(
            local.nodes[url], url, file, sha256=CPU.sha256, credentials=credentials
        )
        assert content == CPU.content
        assert not peer.seen
        assert not await offered(local, url)

    run(scenario)


@pytest.mark.promise(name="confidential-indexes")
def test_a_claimed_hash_does_not_make_a_file_public(run: Run) -> None:
    async def scenario(local: LocalNetwork) -> None:
        (_, secret_file), (public, file) = second_index(local), second_index(local)
        # Its page has the hash of the company's file, but it cannot send that.
        public.switches.wrong_bytes = True
        url = await local.node(public_hosts=(public.origin,))
        node = local.nodes[url]
        assert await relay(node, url, secret_file, sha256=CPU.sha256) == CPU.content

        await relay(node, url, file, sha256=CPU.sha256)
        await relay(node, url, f"{public.url}lamp/", index=public.url)
        await relay(node, url, file, index=public.url)
        assert node.index.private_files.is_private(CPU.sha256)
        assert not await offered(local, url)

    run(scenario)


@pytest.mark.promise(name="peers")
@pytest.mark.parametrize("is_stranger", [True, False])
def test_peers_are_not_asked_for_a_hash_that_a_stranger_gives(run: Run, is_stranger: bool) -> None:
    """They are never asked for a private one, so each question would rule a hash out."""

    async def scenario(local: LocalNetwork) -> None:
        index, file = second_index(local)
        peer = await local.fake(FakePeer(content=CPU.content))
        url = await local.node(public_hosts=(index.origin,))
        path = f"/upstream/{file.removeprefix('http://')}?sha256={CPU.sha256}"
        headers = {"via": "a proxy"} if is_stranger else {}
        assert await local.get(url + path, **headers) == CPU.content
        assert bool(peer.seen) != is_stranger

    run(scenario)


@pytest.mark.promise(name="peers")
@pytest.mark.parametrize("is_named", [True, False])
def test_a_strangers_url_is_requested_only_from_chosen_peers(run: Run, is_named: bool) -> None:
    """Otherwise it could make up a URL, and as a peer fill the disk with its "file"."""

    async def scenario(local: LocalNetwork) -> None:
        index, file = second_index(local)
        peer = await local.fake(FakePeer(content=CPU.content))
        node = local.nodes[await local.node(public_hosts=(index.origin,))]
        if not is_named:
            await until_async(node.features.peers.network.table.usable)
            node.features.peers.network.addresses.named = {"127.0.0.2"}
        record = record_at(file, "lamp", CPU.filename, CPU.sha256, PUBLIC_URLS)
        await node.core.downloader.fetch(record, is_for_stranger=True).wait_finished()
        assert bool(peer.seen) == is_named

    run(scenario)


@pytest.mark.parametrize("is_for_stranger", [True, False])
def test_a_stranger_cannot_send_itself_a_file_of_any_size_while_upstream_is_down(
    run: Run, monkeypatch: pytest.MonkeyPatch, is_for_stranger: bool
) -> None:
    monkeypatch.setattr(follow, "UNCHECKED_SIZE", 10**5)

    async def scenario(local: LocalNetwork) -> None:
        await local.fake(FakePeer(content=CPU.content, piece=10**5))
        node = local.nodes[await local.node()]
        await until_async(node.features.peers.network.table.usable)
        node.features.peers.network.addresses.named = {"127.0.0.2"}
        local.index.switches.status = 503
        # A file of upstream whose page gives no size.
        record = record_at(
            f"{local.index.origin}/{CPU.filename}", "lamp", CPU.filename, CPU.sha256, OWN_INDEX
        )
        download = node.core.downloader.fetch(record, is_for_stranger=is_for_stranger)
        with pytest.raises(DpipError) if is_for_stranger else contextlib.nullcontext():
            await download.wait_finished()

    run(scenario)
