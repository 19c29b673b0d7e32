"""What a team server answers, and to whom."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.cache.fakes import SentPage
from tests.lib.stand_ins import async_returning, raising, recorded_calls
from tests.lib.timeouts import patient
from tests.node.access.asking import request, with_token
from tests.node.built import built_node

from dpip.base.errors import DiskFull
from dpip.base.http.invitation import Invitation
from dpip.compose import CompleteNode
from dpip.features.identity.server.tokens import IdentityTokens
from dpip.features.private.packages import PrivatePackages
from dpip.features.team import client as team_client
from dpip.features.team import protocol
from dpip.features.team.client import TeamClient, TeamError, TeamUnreachable
from dpip.features.team.issuer import RulesIssuer
from dpip.features.team.membership import Membership
from dpip.features.team.protocol import AskPage, Nothing, PageAnswer, TokenRefused
from dpip.features.team.server import TeamServer
from dpip.features.team.stored_rules import Teams
from dpip.settings import Settings
from dpip.simple.page import PARTIAL_WARNING, Page, PageRequest, PageResponse
from dpip.simple.routing import PRIVATE
from dpip.store.state.state import State
from koinode.signing import PrivateKey, key_id

KEY, INDEX = PrivateKey.generate(), "https://index.example/simple/"


class Server(TeamServer):
    def __init__(self, node: CompleteNode) -> None:
        core, state = node.core, node.stored.state
        issuer, members = (
            RulesIssuer(core, node.features.guard, frozenset),
            node.features.team.as_server.members,
        )
        super().__init__(core, IdentityTokens(state), issuer, members, async_returning(KEY))
        _, self.secret = PrivatePackages(state).add_token("alice", [], "")

    def ask(
        self,
        query: protocol.Query,
        secret: str | None = None,
        *,
        is_stale: bool = False,
        **stored: Any,
    ) -> protocol.Answer | None:
        async def get(asked: PageRequest) -> Page:
            response = PageResponse(f"{INDEX}{asked.name}/", 200, {}, accepts_json=True)
            content = SentPage(msgspec.structs.replace(response, **stored))
            return Page(asked.name, content, is_stale=is_stale)

        body = msgspec.json.encode(protocol.TeamRequest("nonce", query))
        asked = request(with_token(self.secret if secret is None else secret), body)
        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(self._core.pages.upstream, "get", get)
            signed = asyncio.run(self.answer(asked)).body
        return protocol.verify(body, bytes(signed), key_id(KEY.public_text))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with built_node(tmp_path_factory.mktemp("node"), {"acme": PRIVATE}, index_url=INDEX) as node:
        yield Server(node)


@pytest.mark.parametrize("secret", ["", "revoked"])
@pytest.mark.parametrize(
    "query",
    [AskPage("acme"), protocol.AskRules(), protocol.AskTicket(), protocol.AwaitEvents(1, "laptop")],
)
def test_each_question_about_the_team_needs_a_token(
    server: Server, query: protocol.Query, secret: str
) -> None:
    assert server.ask(query, secret) == TokenRefused()


@pytest.mark.parametrize(
    ("name", "index"),
    [("acme", INDEX), ("ACME", INDEX), ("x/acme", INDEX), ("lamp", "https://other.example/")],
)
def test_no_question_takes_a_private_name_to_upstream_or_mixes_indexes(
    server: Server, name: str, index: str
) -> None:
    assert server.ask(AskPage(name, index)) == Nothing()


@pytest.mark.parametrize(
    "stored",
    [{}, {"has_credentials": True}, {"accepts_json": False}, {"url": "https://other.example/"}],
)
def test_a_page_that_needed_credentials_is_not_passed_on(
    server: Server, stored: dict[str, Any]
) -> None:
    assert isinstance(
        server.ask(AskPage("lamp", INDEX), **stored), Nothing if stored else PageAnswer
    )


@pytest.mark.parametrize("is_stale", [True, False])
@pytest.mark.parametrize(
    ("of_member", "of_server", "status"), [("a", "a", 304), ("a", "b", 200), (None, None, 200)]
)
def test_a_member_learns_whether_its_page_is_current(
    server: Server, of_member: str | None, of_server: str | None, status: int, is_stale: bool
) -> None:
    headers = {"etag": of_server} if of_server else {}
    page = server.ask(AskPage("lamp", INDEX, of_member), headers=headers, is_stale=is_stale)
    assert isinstance(page, PageAnswer)
    assert page.response.status == status
    assert ("warning" in page.response.headers) == is_stale


def test_a_part_of_a_page_is_marked(server: Server) -> None:
    headers = {"warning": PARTIAL_WARNING}
    page = server.ask(AskPage("lamp", INDEX, "whole"), headers=headers, is_stale=True)
    assert isinstance(page, PageAnswer)
    assert page.response.is_partial


def test_a_server_gets_no_token_before_it_has_proved_its_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(team_client, "ask", raising(TimeoutError()))

    async def ask() -> None:
        client = TeamClient(
            Invitation("http://127.0.0.1:9", "key", "secret"),
            Settings(home=tmp_path, timeouts=patient()),
        )
        async with contextlib.aclosing(client):
            await client.ask(protocol.AskRules())

    with recorded_calls(team_client, "ask") as sent, pytest.raises(TeamUnreachable):
        asyncio.run(ask())
    assert sent
    assert not any(call[2] for call in sent)


@pytest.fixture
def teams(tmp_path: Path) -> Iterator[Teams]:
    with contextlib.closing(State(tmp_path)) as state:
        Teams(state).keep("key", 5, {}, b"{}", 1)
        yield Teams(state)


def member_of(teams: Teams) -> Membership:
    client = TeamClient(
        Invitation("http://127.0.0.1:9", "key", ""), Settings(home=Path(), timeouts=patient())
    )
    return Membership(
        client, teams, async_returning(None), async_returning([]), protocol.MemberReport
    )


@pytest.mark.parametrize(
    ("serial", "follows", "is_taken"), [(6, True, True), (5, True, False), (6, False, False)]
)
def test_pushed_rules_are_taken_only_if_they_follow_the_members(
    teams: Teams, monkeypatch: pytest.MonkeyPatch, serial: int, follows: bool, is_taken: bool
) -> None:
    monkeypatch.setattr(TeamClient, "ask", async_returning(Nothing()))
    with recorded_calls(TeamClient, "ask") as asked, recorded_calls(teams, "keep") as kept:
        asyncio.run(member_of(teams).refresh(protocol.RulesAnswer(serial, b"{}", "", follows)))
    assert (bool(kept), bool(asked)) == (is_taken, not is_taken)


def test_a_member_that_cannot_store_new_rules_does_not_go_on_with_the_old_ones(
    teams: Teams, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(TeamClient, "ask", async_returning(protocol.RulesAnswer(6, b"{}", "")))
    monkeypatch.setattr(teams, "keep", raising(DiskFull("no space")))
    with pytest.raises(TeamError, match="cannot be stored"):
        asyncio.run(member_of(teams).require_rules())
