"""What a team server answers, and to whom. Its node is a stand-in."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from starlette.requests import Request
from tests.node.access.asking import request, with_token
from tests.timeouts import patient

from dpip.features.team import protocol
from dpip.features.team.protocol import AskPage, Nothing, PageAnswer, TokenRefused
from dpip.features.team.server import TeamServer
from dpip.settings import Settings
from dpip.simple.page import PageResponse
from dpip.simple.upload import TokenPermissions
from koinode.signing import PrivateKey, key_id

KEY, INDEX = PrivateKey.generate(), "https://index.example/simple/"


def answer(query: protocol.Query, secret: str = "valid", **stored: Any) -> protocol.Answer | None:
    async def get(asked: Any) -> Mock:
        response = PageResponse(f"{INDEX}{asked.name}/", 200, {}, accepts_json=True)
        return Mock(content=Mock(response=msgspec.structs.replace(response, **stored)))

    core = Mock(settings=Settings(home=Path(), timeouts=patient()))
    core.access.tokens.grant = {"valid": TokenPermissions("alice")}.get
    core.index = Mock(
        is_private=lambda name: name == "acme",
        is_restricted=lambda: False,
        upstream=Mock(root=INDEX),
    )
    core.pages.upstream.get = get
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
