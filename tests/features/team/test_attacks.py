"""Somebody on the way, or at the address of the team server, and invitations that are no good."""

from __future__ import annotations

import asyncio
import socket
from contextlib import aclosing
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.features.team.office import BAD, GOOD, Member, Office, dpip, in_office
from tests.lib.timeouts import patient

from dpip.base.handlers.requests import read_body
from dpip.features.guard.rules import Action
from dpip.features.guard.team_rules import TeamRules, encode_rules
from dpip.features.team import protocol
from dpip.features.team.client import TeamClient, TeamError
from dpip.features.team.overview import members_of
from dpip.features.team.protocol import AskRules, RulesAnswer
from dpip.node.http.asgi_adapter import application_of
from dpip.settings import Settings
from koinode.signing import PrivateKey

NO_RULES = protocol.RulesAnswer(2**62, encode_rules(TeamRules()), "")


async def member_with_a_block(office: Office) -> Member:
    await office.rule(Action.BLOCK, "demo==1.1")
    alice = await office.member()
    assert await alice.problem() is None
    return alice


async def assert_still_blocked(member: Member, problem: str) -> None:
    assert await member.problem() == problem
    assert await member.versions("demo") == ["1.0"]
    assert (await member.download(BAD))[0] == 403


def answer_with(office: Office, respond: Any) -> None:
    """Let a function of the request's body answer at the address."""

    async def answer(request: Request) -> Response:
        body = await respond(await read_body(request, 2**20))
        return Response(body, media_type="application/vnd.msgpack")

    office.front = application_of(answer)


@pytest.mark.promise(name="signed-rules")
@in_office()
async def test_forged_rules_are_refused(office: Office) -> None:
    alice, stranger = await member_with_a_block(office), PrivateKey.generate()
    real = await office.server.features.peers.koi_node.key()

    async def with_own_key(request: bytes) -> bytes:
        return protocol.sign(request, NO_RULES, stranger)

    async def naming_the_real_key(request: bytes) -> bytes:
        signed = msgspec.msgpack.decode(await with_own_key(request))
        return msgspec.msgpack.encode(signed | {"public_key": real.public_text})

    async def with_a_real_signature(request: bytes) -> bytes:
        signed = msgspec.msgpack.decode(protocol.sign(request, protocol.Nothing(), real))
        forged = msgspec.msgpack.decode(await with_own_key(request))
        return msgspec.msgpack.encode(signed | {"answer": forged["answer"]})

    async def captive_portal(_: bytes) -> bytes:
        return b"<html>" * 10_000

    for forge in (with_own_key, naming_the_real_key, with_a_real_signature, captive_portal):
        office.front = office.server.application
        assert await alice.problem() is None
        answer_with(office, forge)
        await assert_still_blocked(alice, "not-the-team")


@pytest.mark.promise(name="signed-rules")
@in_office()
async def test_a_replayed_answer_does_not_pass_for_a_current_one(office: Office) -> None:
    alice, recorded = await member_with_a_block(office), []

    async def record(scope: Any, receive: Any, send: Any) -> None:
        async def sending(message: Any) -> None:
            recorded.append(message.get("body"))
            await send(message)

        await office.server.application(scope, receive, sending)

    async def replay(_: bytes) -> Any:
        return recorded[-1]

    office.front = record
    assert await alice.problem() is None
    answer_with(office, replay)
    await assert_still_blocked(alice, "not-the-team")


@pytest.mark.promise(name="signed-rules")
@in_office()
async def test_older_rules_never_replace_newer_ones(office: Office) -> None:
    alice, real = (
        await member_with_a_block(office),
        await office.server.features.peers.koi_node.key(),
    )

    async def restored_from_a_backup(request: bytes) -> bytes:
        return protocol.sign(request, msgspec.structs.replace(NO_RULES, serial=1), real)

    answer_with(office, restored_from_a_backup)
    await assert_still_blocked(alice, "older-team-rules")


@pytest.mark.promise(name="team-server")
@in_office()
async def test_a_node_with_another_key_gets_neither_the_token_nor_names(office: Office) -> None:
    office.route("acme-*", "private")
    alice = await member_with_a_block(office)
    alice.sleep()
    office.front = (await office.node_with_key("stranger")).application
    office.seen.clear()

    await assert_still_blocked(alice, "not-the-team")
    assert await alice.download(GOOD) == (200, GOOD.content)
    assert (await alice.get("/simple/acme-tool/"))[0] == 504
    assert {scope["path"] for scope in office.seen} == {"/team/"}
    assert not any(b"authorization" in dict(scope["headers"]) for scope in office.seen)


@in_office()
async def test_wrong_bytes_from_the_address_of_the_team_are_not_served(office: Office) -> None:
    async def tampering(scope: Any, receive: Any, send: Any) -> None:
        if scope["path"].startswith("/files/"):
            await Response(bytes(len(GOOD.content)))(scope, receive, send)
        else:
            await office.server.application(scope, receive, send)

    office.front = tampering
    alice = await office.member()
    await alice.versions("demo")
    assert await alice.download(GOOD) == (200, GOOD.content)
    assert any(scope["path"].startswith("/files/") for scope in office.seen)


@in_office()
async def test_a_wrong_size_from_the_address_of_the_team_cuts_no_file(office: Office) -> None:
    async def tampering(scope: Any, receive: Any, send: Any) -> None:
        is_file = scope["path"].startswith("/files/")
        await (Response(bytes(100)) if is_file else office.server.application)(scope, receive, send)

    office.front = tampering
    alice = await office.member(timeouts=patient(hash_check=0))
    await alice.versions("demo")
    office.index.switches.delay = 0.2
    assert await alice.download(GOOD) == (200, GOOD.content)


@in_office()
async def test_without_a_token_the_node_tells_nothing(office: Office) -> None:
    office.route("acme-*", "private")
    key = (await office.invite()).key
    for query in (protocol.AskRules(), protocol.AskPage("acme-tool")):
        request = msgspec.json.encode(protocol.TeamRequest("0", query))
        for headers in ({}, {"authorization": "Bearer dpip-guess"}):
            async with office.session.post(
                f"{office.url}/team/", data=request, headers=headers
            ) as r:
                assert protocol.verify(request, await r.read(), key) == protocol.TokenRefused()
    async with office.session.post(f"{office.url}/team/", data=b"\xff[") as response:
        assert response.status == 400


@pytest.mark.promise(name="uploads")
@in_office()
async def test_an_invitation_cannot_upload(office: Office) -> None:
    credentials = {"authorization": f"Bearer {(await office.invite()).token}"}
    async with office.session.post(f"{office.url}/legacy/", headers=credentials) as response:
        assert (response.status, "read-only" in await response.text()) == (403, True)


@in_office()
async def test_an_answer_has_a_size_limit(office: Office) -> None:
    await office.rule(Action.BLOCK, "demo==1.1")
    alice = await office.member(max_file_size=100_000)
    assert await alice.problem() is None

    async def oversized(scope: Any, receive: Any, send: Any) -> None:
        await read_body(Request(scope, receive), 2**20)
        await send({"type": "http.response.start", "status": 200, "headers": []})
        for _ in range(200):
            await send({"type": "http.response.body", "body": bytes(2**16), "more_body": True})
            await asyncio.sleep(0)

    office.front = oversized
    # The second query is for the key, whose answer is small.
    for limit in ("100,000", "4,096"):
        status = await alice.node.features.team.status()
        assert status is not None
        assert status["problem"] is not None
        assert status["problem"]["message"].endswith(f"is larger than {limit} bytes")
    await assert_still_blocked(alice, "not-the-team")


@in_office()
async def test_a_bad_invitation_is_explained_and_changes_nothing(office: Office) -> None:
    good = await office.invite()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        nowhere = f"http://127.0.0.1:{closed.getsockname()[1]}"
        for text, code, message in (
            (good.text.replace(good.token, good.token[:-5]), 2, "not an invitation"),
            (office.url, 2, "signing in needs the server's https URL"),
            (good._replace(token=f"dpip-{'a' * 43}").text, 6, "refuses the invitation"),
            ((await office.invite("2020-01-01T00:00:00Z")).text, 6, "has expired"),
            (good._replace(key="0" * 64).text, 6, "not signed with the team's key"),
            (good._replace(url=nowhere).text, 6, f"{nowhere} cannot be reached"),
            (good._replace(url=f"{office.url}/other").text, 6, "not as the team server"),
        ):
            found, output = await dpip(office, "laptop", "join", text)
            assert (found, message in output, "hint: " in output) == (code, True, True), output
            assert good.token[:-5] not in output
            assert not (office.folder / "laptop").exists()


@in_office()
async def test_a_home_has_one_team_and_leave_ends_its_rules(office: Office) -> None:
    await office.rule(Action.BLOCK, "demo==1.1")
    invitation = await office.invite()
    assert "itself" in (await dpip(office, "server", "join", invitation.text))[1]
    code, output = await dpip(office, "laptop", "join", "--no-setup", invitation.text)
    assert (code, "blocks: 1" in output) == (0, True), output
    assert "demo==1.1 by the team server" in (await dpip(office, "laptop", "rules"))[1]
    assert invitation.token not in (await dpip(office, "laptop", "config", "list"))[1]
    other = invitation._replace(key="0" * 64).text
    assert "run `dpip leave` first" in (await dpip(office, "laptop", "join", other))[1]
    elsewhere = invitation._replace(url="http://127.0.0.1:9").text
    assert (await dpip(office, "laptop", "join", "--no-setup", elsewhere))[0] == 6

    assert (await dpip(office, "laptop", "leave"))[0] == 0
    assert "No blocks" in (await dpip(office, "laptop", "rules"))[1]
    assert "not a member" in (await dpip(office, "laptop", "leave"))[1]


@pytest.mark.promise(name="availability")
@in_office()
async def test_made_up_machines_do_not_crowd_out_members(office: Office) -> None:
    alice, members = await office.member(), office.server.features.team.as_server.members
    assert await alice.problem() is None
    [real] = members._seen
    settings = Settings(home=office.folder, timeouts=patient())
    with patch("dpip.features.team.members.MAX_MACHINES", 3):
        async with aclosing(TeamClient(await office.invite(), settings)) as client:
            for number in range(20):
                assert isinstance(await client.ask(AskRules(None, f"fake{number}")), RulesAnswer)
        assert members.admit("bob", "bob, laptop"), "another invitation has its own room"
    assert list(members._seen) == [
        real,
        "alice, fake0",
        "alice, fake1",
        "alice, more than 3 machines",
    ]
    listed = members_of(members.contacts(), 1, {"alice": 0.0}, 0.0)
    assert {each.state for each in listed} == {"outdated"}, "the invitation has not ended"


@in_office()
async def test_a_new_user_name_makes_no_room_for_more_machines(office: Office) -> None:
    members = office.server.features.team.as_server.members
    with patch("dpip.features.team.members.MAX_MACHINES", 2):
        for name in (f"user{number}#3f9c1a" for number in range(20)):
            if members.admit(name, f"{name}, laptop"):
                members.wanted_from(f"{name}, laptop")
    assert len(members.contacts()) == 3


@in_office()
async def test_after_a_failed_connection_the_key_is_asked_for_again(office: Office) -> None:
    settings = Settings(home=office.folder, timeouts=patient())

    async def stranger(_: Request) -> Response:
        return Response(None, 404)

    def tokens_seen() -> int:
        return sum(b"authorization" in dict(scope["headers"]) for scope in office.seen)

    async with aclosing(TeamClient(await office.invite(), settings)) as client:
        await client.ask(protocol.AskKey())
        office.front = application_of(stranger)
        office.seen.clear()
        # Nothing shows beforehand that this request reaches somebody else.
        assert await client.await_events(protocol.AwaitEvents(0, "")) is None
        assert tokens_seen() == 1
        with pytest.raises(TeamError):
            await client.files().read(f"{client.invitation.url}/files/0/acme-1.0.tar.gz", 100)
        with pytest.raises(TeamError):
            await client.ask(protocol.AskPage("acme"))
        assert tokens_seen() == 1
