"""Single decisions of the relay about stored copies, credentials and deleted files."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.cache.fakes import SentPage
from tests.features.guard.guarded_home import EXTRA, OLD, YOUNG, GuardedHome
from tests.lib.stand_ins import async_returning, returning
from tests.lib.wheels import wheel
from tests.node.access.asking import request
from tests.node.built import built_node
from tests.node.relay.as_proxy import request_for
from tests.store.homes import add_to_cache

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.compose import CompleteNode
from dpip.node.index.deleted_files import kept_files, restorable_files
from dpip.node.relay.errors import NotForPackages
from dpip.node.relay.files import direct_urls
from dpip.node.relay.pages import PageAddress, ToolClient
from dpip.node.relay.tool_request import ToolRequest
from dpip.simple.page import PageResponse, Validators
from dpip.simple.repository import (
    AccessDenied,
    CredentialsRequired,
    FileNotFound,
    NoResponse,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM
from dpip.store.archives.content_store import opened
from dpip.store.catalog.url_contents import UrlContent

ROUTES = {"routed": EXTRA, "elsewhere": "https://other.example/", "acme": PRIVATE}
ADDRESS = PageAddress(EXTRA, "lamp")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CompleteNode]:
    with built_node(tmp_path_factory.mktemp("node"), ROUTES) as node:
        yield node


def client_for(node: CompleteNode, asked: ToolRequest) -> ToolClient:
    relay = node._http.relay
    return ToolClient(
        node.settings,
        relay.defaults,
        relay.connections,
        asked,
        ADDRESS,
        nearest=None,
        catalog=node.stored.catalog,
    )


@pytest.mark.parametrize(
    ("error", "is_public", "had_credentials", "is_used"),
    [
        (FileNotFound("gone"), False, False, True),
        (FileNotFound("hidden"), False, True, False),
        (AccessDenied("no", status=403), True, False, True),
        (AccessDenied("no", status=403), False, False, False),
        (AccessDenied("no", status=401), True, False, False),
        (UpstreamUnavailable("busy", retry_after=1), False, False, True),
        (NoResponse("down"), False, False, True),
        (UpstreamUnavailable("bad certificate"), False, False, False),
        (UpstreamInvalid("nonsense", retry_after=0), False, False, False),
    ],
)
def test_a_copy_does_not_get_around_a_refusal_of_its_host(
    node: CompleteNode,
    monkeypatch: pytest.MonkeyPatch,
    *,
    error: Exception,
    is_public: bool,
    had_credentials: bool,
    is_used: bool,
) -> None:
    async def ask_host(*_: object) -> bool:
        raise error

    monkeypatch.setattr(
        direct_urls, "last_content", returning(UrlContent(OLD.sha256, Validators()))
    )
    monkeypatch.setattr(direct_urls, "has_had_credentials", lambda *_: had_credentials)
    monkeypatch.setattr(direct_urls.DirectUrls, "_is_unchanged", ask_host)
    monkeypatch.setattr(node.pages.deleted, "require_kept", returning(None))
    urls, copy = node._http.relay.direct_urls, None
    with contextlib.suppress(NotForPackages):
        copy = asyncio.run(urls.usable_copy(request_for(EXTRA + OLD.filename), is_public=is_public))
    assert (copy is not None) == is_used


@pytest.mark.parametrize(
    ("then", "now", "count"),
    [
        (DEFAULT_SOURCE, DEFAULT_SOURCE, 1),
        (DEFAULT_SOURCE, EXTRA, 0),
        (PRIVATE, PRIVATE, 0),
        (TEAM, TEAM, 0),
    ],
)
def test_a_deleted_file_returns_only_to_the_index_that_had_it(
    tmp_path: Path, then: str, now: str, count: int
) -> None:
    deleted, other = wheel("wick", "1"), wheel("wick", "2")
    with GuardedHome(tmp_path) as home:
        home.state.set_route("wick", then)
        home.put_page(deleted, other)
        home.note_download(deleted)
        home.put_page(other)
        assert len(restorable_files(home.catalog, "wick", now)) == count


def test_a_client_certificate_counts_as_credentials() -> None:
    for certificate in ("", "client.pem"):
        asked = request_for(EXTRA, connection=ConnectionSettings(client_certificate=certificate))
        assert asked.has_credentials == bool(certificate)


@pytest.mark.parametrize("has_password", [False, True])
def test_a_page_whose_links_have_a_password_is_not_stored(
    node: CompleteNode, has_password: bool
) -> None:
    link = f"https://{'me:secret@' * has_password}files.example/{OLD.filename}"
    page = PageResponse(ADDRESS.url, 200, {}, f'<a href="{link}">'.encode())
    assert (
        client_for(node, request_for(ADDRESS.url, "Bearer secret")).may_store(page) != has_password
    )


@pytest.mark.parametrize(
    "change",
    [{}, {"url": "https://other.example/"}, {"has_credentials": True}, {"accepts_json": True}],
)
def test_a_stored_page_answers_only_the_same_request(
    node: CompleteNode, change: dict[str, Any]
) -> None:
    stored = msgspec.structs.replace(
        PageResponse(ADDRESS.url, 200, {}, accepts_json=False), **change
    )
    assert client_for(node, request_for(ADDRESS.url)).can_use(SentPage(stored)) == (not change)


def test_a_member_passes_the_pages_of_its_team_to_readers_only(
    node: CompleteNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    relay, sources = node._http.relay, node.index.named_sources
    monkeypatch.setitem(
        sources, TEAM, dataclasses.replace(sources[TEAM], url="https://team.example/simple/")
    )
    monkeypatch.setattr(relay.own_index, "is_reader", False)
    with pytest.raises(CredentialsRequired):
        asyncio.run(
            relay.answer_without_proxy(relay.own_index, request(), "team.example/private/acme/")
        )


@pytest.mark.parametrize(
    ("reason", "is_kept"),
    [("pin", True), ("prefetch", True), ("only stored", False), ("pin of another name", False)],
)
def test_a_deleted_file_returns_only_if_the_user_has_asked_to_keep_it(
    tmp_path: Path, reason: str, is_kept: bool
) -> None:
    with GuardedHome(tmp_path) as home, opened(tmp_path) as archives:
        add_to_cache(
            tmp_path, dataclasses.replace(OLD, filename="a-1.zip") if "another" in reason else OLD
        )
        archive = archives.add(OLD.sha256, split=False)
        if "pin" in reason:
            archives.pins.add(archive.root, "mine")
        home.note_download(OLD)
        home.put_page(YOUNG)
        deleted = restorable_files(home.catalog, "lamp", DEFAULT_SOURCE)
        assert (
            bool(
                kept_files(
                    home.catalog, archives, deleted, [OLD.filename] if reason == "prefetch" else []
                )
            )
            == is_kept
        )


@pytest.mark.parametrize(("host", "is_sent"), [("files.example", True), ("index.example", False)])
def test_the_credentials_for_a_file_fetch_no_page_from_another_host(
    host: str, is_sent: bool
) -> None:
    asked = request_for("https://files.example/a.whl", "Bearer secret")
    assert bool(asked.for_page(f"https://{host}/simple/lamp/").authorization) == is_sent


@pytest.mark.parametrize(
    ("name", "is_asked"),
    [("lamp", True), ("routed", True), ("elsewhere", False), ("acme", False), ("closed", False)],
)
def test_an_index_is_asked_only_for_names_that_may_come_from_it(
    node: CompleteNode, monkeypatch: pytest.MonkeyPatch, name: str, is_asked: bool
) -> None:
    monkeypatch.setattr(node.index.layers[-1], "has_closed", async_returning(name == "closed"))
    assert asyncio.run(node.index.may_ask(name, EXTRA)) == is_asked
