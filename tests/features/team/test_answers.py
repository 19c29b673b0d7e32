"""What a team server answers, and to whom. Its node is a stand-in."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from starlette.requests import Request
from tests.lib.timeouts import patient
from tests.node.access.asking import request, with_token

from dpip.base.errors import DiskFull
from dpip.base.invitation import Invitation
from dpip.features.team import protocol
from dpip.features.team.client import TeamClient, TeamError, TeamUnreachable
from dpip.features.team.membership import Membership
from dpip.features.team.protocol import AskPage, Nothing, PageAnswer, TokenRefused
from dpip.features.team.server import TeamServer
from dpip.features.team.stored_rules import KeptRules
from dpip.settings import Settings
from dpip.simple.page import PARTIAL_WARNING, PageResponse
from dpip.simple.server import PageWorkers
from dpip.simple.upload import TokenPermissions
from koinode.signing import PrivateKey, key_id

KEY, INDEX = PrivateKey.generate(), "https://index.example/simple/"


def answer(
    query: protocol.Query, secret: str = "valid", *, is_stale: bool = False, **stored: Any
) -> protocol.Answer | None:
    async def get(asked: Any) -> Mock:
        response = PageResponse(f"{INDEX}{asked.name}/", 200, {}, accepts_json=True)
        response = msgspec.structs.replace(response, **stored)
        content = Mock(response=response, head=response.without_body(), size=len(response.body))
        return Mock(content=content, is_stale=is_stale)

    core = Mock(settings=Settings(home=Path(), timeouts=patient()))
    core.access.tokens.grant = {"valid": TokenPermissions("alice")}.get
    core.index = Mock(
        is_private=lambda name: name == "acme",
        is_restricted=lambda: False,
        upstream=Mock(root=INDEX),
    )
    core.pages.upstream.get = get
    core.pages.workers = PageWorkers()
    core.pages.deleted.apply = AsyncMock(return_value=Mock(is_filtered=False))
    server = TeamServer(core, Mock(), Mock(), Mock(), AsyncMock(return_value=KEY))
    body = msgspec.json.encode(protocol.TeamRequest("nonce", query))
    asked = Request(
        request(with_token(secret)).scope,
        AsyncMock(return_value={"type": "http.request", "body": body}),
    )
    return protocol.verify(
        body, bytes(asyncio.run(server.answer(asked)).body), key_id(KEY.public_text)
    )


@pytest.mark.parametrize("secret", ["", "revoked"])
@pytest.mark.parametrize(
    "query",
    [AskPage("acme"), protocol.AskRules(), protocol.AskTicket(), protocol.AwaitEvents(1, "laptop")],
)
def test_each_question_about_the_team_needs_a_token(query: protocol.Query, secret: str) -> None:
    assert answer(query, secret) == TokenRefused()


@pytest.mark.parametrize(
    ("name", "index"),
    [("acme", INDEX), ("ACME", INDEX), ("x/acme", INDEX), ("lamp", "https://other.example/")],
)
def test_no_question_takes_a_private_name_to_upstream_or_mixes_indexes(
    name: str, index: str
) -> None:
    assert answer(AskPage(name, index)) == Nothing()


@pytest.mark.parametrize(
    "stored",
    [{}, {"has_credentials": True}, {"accepts_json": False}, {"url": "https://other.example/"}],
)
def test_a_page_that_needed_credentials_is_not_passed_on(stored: dict[str, Any]) -> None:
    assert isinstance(answer(AskPage("lamp", INDEX), **stored), Nothing if stored else PageAnswer)


@pytest.mark.parametrize("is_stale", [True, False])
@pytest.mark.parametrize(
    ("of_member", "of_server", "status"), [("a", "a", 304), ("a", "b", 200), (None, None, 200)]
)
def test_a_member_learns_whether_its_page_is_current(
    of_member: str | None, of_server: str | None, status: int, is_stale: bool
) -> None:
    headers = {"etag": of_server} if of_server else {}
    page = answer(AskPage("lamp", INDEX, of_member), headers=headers, is_stale=is_stale)
    assert isinstance(page, PageAnswer)
    assert page.response.status == status
    assert ("warning" in page.response.headers) == is_stale


def test_a_part_of_a_page_is_marked_and_never_replaces_a_whole_one() -> None:
    headers = {"warning": PARTIAL_WARNING}
    assert answer(AskPage("lamp", INDEX, "whole"), headers=headers) == Nothing()
    page = answer(AskPage("lamp", INDEX), headers=headers, is_stale=True)
    assert isinstance(page, PageAnswer)
    assert page.response.is_partial


def test_a_server_gets_no_token_before_it_has_proved_its_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Mock(side_effect=TimeoutError)
    monkeypatch.setattr("dpip.features.team.client.ask", send)

    async def ask() -> None:
        client = TeamClient(
            Invitation("http://127.0.0.1:9", "key", "secret"),
            Settings(home=tmp_path, timeouts=patient()),
        )
        async with contextlib.aclosing(client):
            await client.ask(protocol.AskRules())

    with pytest.raises(TeamUnreachable):
        asyncio.run(ask())
    assert send.called
    assert not any(call.args[2] for call in send.call_args_list)


def member_with(answer: protocol.Answer, teams: Mock) -> tuple[Membership, AsyncMock]:
    client = Mock(
        settings=Settings(home=Path(), timeouts=patient()),
        ask=AsyncMock(return_value=answer),
        notice_sleep=lambda: False,
    )
    teams.configure_mock(kept=lambda: KeptRules(5, 1), of=lambda _: None)
    return Membership(client, teams, AsyncMock(), AsyncMock(), protocol.MemberReport), client.ask


@pytest.mark.parametrize(
    ("serial", "follows", "is_taken"), [(6, True, True), (5, True, False), (6, False, False)]
)
def test_pushed_rules_are_taken_only_if_they_follow_the_members(
    serial: int, follows: bool, is_taken: bool
) -> None:
    teams = Mock()
    member, ask = member_with(Nothing(), teams)
    asyncio.run(member.refresh(protocol.RulesAnswer(serial, b"{}", "", follows)))
    assert (teams.keep.called, ask.called) == (is_taken, not is_taken)


def test_a_member_that_cannot_store_new_rules_does_not_go_on_with_the_old_ones() -> None:
    member, _ = member_with(
        protocol.RulesAnswer(6, b"{}", ""), Mock(keep=Mock(side_effect=DiskFull("no space")))
    )
    with pytest.raises(TeamError, match="cannot be stored"):
        asyncio.run(member.require_rules())
