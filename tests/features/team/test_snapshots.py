"""The members of a team in a closed network use the snapshots of its node."""

from __future__ import annotations

import asyncio
import json
from contextlib import aclosing
from typing import Any

import pytest
from tests.features.private.in_office import TOOL, upload
from tests.features.snapshots.exporting import export
from tests.features.team.listed_hosts import ask
from tests.features.team.office import Office, dpip, in_office
from tests.lib.wheels import wheel
from tests.node.relay.as_proxy import relay

from dpip import settings
from dpip.features.guard.rules import Action
from dpip.features.published.remotes import TeamGatewayHttp
from dpip.features.team.client import TeamClient
from dpip.features.team.protocol import AskKey
from dpip.ipfs.errors import Unavailable
from dpip.ipfs.remote import HttpRequest

LAMP = wheel("lamp", "1.0+cpu")
HOST = "http://127.0.0.1:9"
CLOSED: dict[str, Any] = {"index_url": "http://127.0.0.1:1/simple/", "public_hosts": (HOST,)}


async def change_snapshot(office: Office, action: str, *options: str) -> None:
    """Have the team server `use` or `remove` a snapshot."""
    path = office.folder / "lamp.car"
    if not path.exists():
        await asyncio.to_thread(export, path, [LAMP])
    code, said = await dpip(office, "server", "snapshot", action, str(path), *options)
    assert code == 0, said
    followed = settings.load({"home": office.server.settings.home}).followed_indexes
    office.server.features.published.follow(
        office.server.settings._replace(followed_indexes=followed)
    )


@in_office(**CLOSED)
async def test_a_member_uses_a_snapshot_for_as_long_as_the_server_does(office: Office) -> None:
    alice = await office.member(**CLOSED)
    assert await alice.problem() is None
    await change_snapshot(office, "use")
    assert await alice.problem() is None
    assert await alice.versions("lamp") == ["1.0+cpu"]
    assert await alice.download(LAMP) == (200, LAMP.content)
    assert not alice.node.index.is_restricted()

    await office.rule(Action.BLOCK, "lamp")
    assert await alice.problem() is None
    assert (await alice.download(LAMP))[0] == 403

    await change_snapshot(office, "remove")
    assert await alice.problem() is None
    assert not alice.node.index.has_snapshots()


@in_office()
async def test_the_snapshots_of_a_connected_server_stay_there(office: Office) -> None:
    await change_snapshot(office, "use")
    alice = await office.member(**CLOSED)
    assert await alice.problem() is None
    assert not alice.node.index.has_snapshots()


@in_office(**CLOSED, share_upstream=False)
async def test_what_is_for_readers_on_the_server_is_so_on_a_member(office: Office) -> None:
    await change_snapshot(office, "use")
    alice = await office.member(**CLOSED)
    assert await alice.versions("lamp") == ["1.0+cpu"]
    assert alice.node.index.is_restricted()


@in_office(**CLOSED)
async def test_an_index_cannot_make_a_member_fetch_a_private_block(office: Office) -> None:
    office.route("acme-*", "private")
    await upload(office, TOOL)
    path = f"/ipfs/{office.server.stored.contents.add(TOOL.sha256).root}?format=raw"
    alice = await office.member(**CLOSED)
    assert await alice.problem() is None
    team = alice.node.features.team.index
    assert team is not None
    assert await team.client.files().read(office.url + path, 2**20), "the token alone would get it"
    gateway = TeamGatewayHttp(team.client)
    office.callback(gateway.close)

    def status() -> int:
        with gateway.open(HttpRequest("GET", path)) as answer:
            return answer.status

    assert await asyncio.to_thread(status) == 404


@in_office(**CLOSED)
async def test_the_gateway_gets_no_token_after_a_failed_connection(office: Office) -> None:
    tokens = []

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        tokens.append(b"Authorization" in await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    def ask_gateway() -> None:
        with gateway.open(HttpRequest("GET", "/ipfs/x")):
            pass

    alice = await office.member(**CLOSED)
    async with (
        aclosing(TeamClient(await office.invite(), alice.node.settings)) as client,
        await asyncio.start_server(hang_up, "127.0.0.1", 0) as stranger,
    ):
        await client.ask(AskKey())
        # From now on, somebody else is at the address.
        url = f"http://127.0.0.1:{stranger.sockets[0].getsockname()[1]}"
        client.invitation = client.invitation._replace(url=url)
        gateway = TeamGatewayHttp(client)
        office.callback(gateway.close)
        for _ in range(2):
            with pytest.raises(Unavailable):
                await asyncio.to_thread(ask_gateway)
        assert tokens == [True]


@in_office(**CLOSED)
async def test_anybody_gets_only_its_public_files_in_place_of_a_listed_host(office: Office) -> None:
    office.route("acme-*", "private")
    await upload(office, TOOL)
    await change_snapshot(office, "use")
    page = await ask(office, f"{HOST}/whl/lamp/")
    assert isinstance(page, bytes)
    assert [file["filename"] for file in json.loads(page)["files"]] == [LAMP.filename]
    assert await ask(office, f"{HOST}/whl/{LAMP.filename}") == LAMP.content
    for path in ("acme-tool/", TOOL.filename, f"dpip-followed-index/{TOOL.sha256}/{TOOL.filename}"):
        of_unknown = await ask(office, f"{HOST}/whl/{path.replace('acme', 'none')}")
        assert isinstance(of_unknown, int)
        assert await ask(office, f"{HOST}/whl/{path}") == of_unknown


@in_office(**CLOSED)
async def test_a_closed_snapshot_has_its_files_in_place_of_a_listed_host(office: Office) -> None:
    await change_snapshot(office, "use", "--only")
    await ask(office, f"{HOST}/whl/lamp/")
    assert await ask(office, f"{HOST}/whl/{LAMP.filename}") == LAMP.content


@pytest.mark.promise(name="private-names")
@in_office(**CLOSED)
async def test_a_public_index_does_not_become_the_source_of_a_private_name(office: Office) -> None:
    async def page(index: str) -> bytes | None:
        url = f"{index}acme-tool/"
        agent = 'uv/0.9.0 {"installer":{"name":"uv","subcommand":["lock"]}}'
        return await relay(office.server, office.url, url, index=index, agent=agent)

    office.route("acme-*", "private")
    await upload(office, TOOL)
    await change_snapshot(office, "use")
    assert await page("http://127.0.0.1:2/company/")
    assert await page(f"{HOST}/whl/") is None
