"""Whom the relay serves, and what it lets tools cache. The parts behind it are stand-ins."""

from __future__ import annotations

import asyncio
from dataclasses import fields
from unittest.mock import AsyncMock, Mock

import pytest
from starlette.responses import Response
from tests.node.access.asking import request

from dpip.ipc.relay_protocol import RELAY
from dpip.node.relay.relay import Relay


def relay_with(**parts: Mock) -> Relay:
    return Relay(**{field.name: AsyncMock() for field in fields(Relay)} | parts)


@pytest.mark.parametrize("location", ["", "intranet.example/simple/lamp/"])
@pytest.mark.parametrize("headers", [{}, {RELAY: "{}"}])
def test_a_stranger_can_neither_name_a_host_nor_learn_upstreams_url(
    monkeypatch: pytest.MonkeyPatch, location: str, headers: dict[str, str]
) -> None:
    monkeypatch.setattr("dpip.node.relay.relay.has_token", lambda *_: False)
    public = AsyncMock()
    relay = relay_with(public_hosts=public, index=Mock(named_sources={}))
    assert asyncio.run(relay.answer(request(headers), location)) is public.answer.return_value


def test_with_a_revoked_token_only_the_known_private_names_are_answered() -> None:
    relay = relay_with(index=Mock(is_private=lambda name: name == "acme"))
    source = Mock(check_access=Mock(side_effect=PermissionError))
    asyncio.run(relay._for_named_source(request(), source, "/simple/ACME/"))
    with pytest.raises(PermissionError):
        asyncio.run(relay._for_named_source(request(), source, "/simple/lamp/"))


@pytest.mark.parametrize(
    ("host", "is_direct", "sha256", "read_from", "is_limited"),
    [
        ("public", True, "", (), False),
        ("public", True, "claimed", (), True),
        ("other", True, "", (), True),
        ("other", False, "claimed", (), True),
        ("other", False, "listed", ("an index",), True),
        ("other", False, "", (), False),
    ],
)
def test_tools_do_not_cache_for_ever_what_may_change_or_is_only_claimed(
    host: str, is_direct: bool, sha256: str, read_from: tuple[str, ...], is_limited: bool
) -> None:
    by_url = AsyncMock()
    relay = relay_with(direct_urls=by_url, defaults=Mock(is_at_public_index="public".__eq__))
    context = Mock(is_direct=is_direct, sha256=sha256, read_from=read_from)
    asked = Mock(context=context, url=f"https://{host}/lamp-1.zip", location=host)
    response = asyncio.run(relay._with_cache_control(asked, Response()))
    assert (by_url.limit_caching.called or "cache-control" in response.headers) == is_limited
