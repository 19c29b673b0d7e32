"""Whom the relay serves, and what it lets tools cache."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import replace

import pytest
from starlette.responses import Response
from tests.lib.stand_ins import async_returning, raising
from tests.node.access.asking import request
from tests.node.built import built_node
from tests.node.relay.as_proxy import request_for

from dpip.base.pip.indexes import public_index
from dpip.ipc.relay_protocol import RELAY
from dpip.node.relay.relay import Relay
from dpip.simple.routing import PRIVATE, TEAM


@pytest.fixture(scope="module")
def relay(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Relay]:
    with built_node(tmp_path_factory.mktemp("node"), {"acme": PRIVATE}, offline=True) as node:
        yield node._http.relay


@pytest.mark.parametrize("location", ["", "intranet.example/simple/lamp/"])
@pytest.mark.parametrize("headers", [{}, {RELAY: "{}"}])
def test_a_stranger_can_neither_name_a_host_nor_learn_upstreams_url(
    relay: Relay, monkeypatch: pytest.MonkeyPatch, location: str, headers: dict[str, str]
) -> None:
    monkeypatch.setattr(relay.public_hosts, "answer", async_returning(for_anybody := Response()))
    assert asyncio.run(relay.answer(request(headers), location)) is for_anybody


def test_with_a_revoked_token_only_the_known_private_names_are_answered(relay: Relay) -> None:
    source = replace(relay.index.named_sources[TEAM], check_access=raising(PermissionError()))
    asyncio.run(relay._for_server(request(), source, "/simple/ACME/"))
    with pytest.raises(PermissionError):
        asyncio.run(relay._for_server(request(), source, "/simple/lamp/"))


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
    relay: Relay,
    *,
    host: str,
    is_direct: bool,
    sha256: str,
    read_from: tuple[str, ...],
    is_limited: bool,
) -> None:
    asyncio.run(relay.defaults.load())
    url = f"https://{public_index().files if host == 'public' else host}/lamp-1.zip"
    asked = request_for(url, is_direct=is_direct, sha256=sha256, read_from=read_from)
    response = asyncio.run(relay._with_cache_control(asked, Response()))
    assert ("cache-control" in response.headers) == is_limited
