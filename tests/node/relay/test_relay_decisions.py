"""Single decisions of the relay about stored copies, credentials and deleted files."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from tests.features.guard.guarded_home import EXTRA, OLD, YOUNG, GuardedHome
from tests.lib.wheels import wheel
from tests.node.access.asking import request
from tests.store.homes import add_to_cache

from dpip.node.index.deleted_files import kept_files, restorable_files
from dpip.node.index.index import Index
from dpip.node.relay.errors import NotForPackages
from dpip.node.relay.files import direct_urls
from dpip.node.relay.pages import PageAddress, ToolClient
from dpip.node.relay.relay import Relay
from dpip.node.relay.tool_request import ToolRequest
from dpip.simple.repository import (
    AccessDenied,
    CredentialsRequired,
    FileNotFound,
    NoResponse,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, Routes
from dpip.store.archives.content_store import opened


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
    monkeypatch: pytest.MonkeyPatch,
    error: Exception,
    is_public: bool,
    had_credentials: bool,
    is_used: bool,
) -> None:
    monkeypatch.setattr(direct_urls, "last_content", Mock(return_value=Mock(sha256=OLD.sha256)))
    monkeypatch.setattr(direct_urls, "has_had_credentials", lambda *_: had_credentials)
    connections = Mock(sends_credentials=lambda _: False, is_down=lambda _: False)
    connections.health().wait_for = AsyncMock(side_effect=error)
    urls, copy = direct_urls.DirectUrls(Mock(), Mock(), Mock(), connections), None
    with contextlib.suppress(NotForPackages):
        copy = asyncio.run(urls.usable_copy(Mock(url=EXTRA + OLD.filename), is_public=is_public))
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
    asked = request(path="/at/index.example/simple/", raw_path=b"/at/index.example/simple/")
    for certificate in ("", "client.pem"):
        context = Mock(scheme="https", connection=Mock(client_certificate=certificate))
        assert ToolRequest(asked, context).has_credentials == bool(certificate)


@pytest.mark.parametrize("has_password", [False, True])
def test_a_page_whose_links_have_a_password_is_not_stored(has_password: bool) -> None:
    address = PageAddress(EXTRA, "lamp")
    asked = MagicMock(url=address.url, has_password_in=lambda _: has_password)
    assert (
        ToolClient(MagicMock(), MagicMock(), MagicMock(), asked, address, nearest=None).may_store(
            MagicMock()
        )
        != has_password
    )


@pytest.mark.parametrize(
    "change",
    [{}, {"url": "https://other.example/"}, {"has_credentials": True}, {"accepts_json": False}],
)
def test_a_stored_page_answers_only_the_same_request(change: dict[str, Any]) -> None:
    address = PageAddress(EXTRA, "lamp")
    same = {"url": address.url, "accepts_json": True, "has_credentials": False}
    client = ToolClient(
        MagicMock(),
        MagicMock(),
        MagicMock(sends_credentials=lambda _: False),
        MagicMock(url=address.url, accepts_json=True),
        address,
        nearest=None,
    )
    assert client.can_use(MagicMock(head=SimpleNamespace(**same | change))) == (not change)


def test_a_member_passes_the_pages_of_its_team_to_readers_only() -> None:
    parts: dict[str, Any] = {field.name: Mock() for field in dataclasses.fields(Relay)}
    parts["index"].named_sources = {"team": Mock(path_at=lambda _: "/private/acme/")}
    with pytest.raises(CredentialsRequired):
        asyncio.run(
            Relay(**parts).answer_without_proxy(
                Mock(is_reader=False), request(), "team.example/private/acme/"
            )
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
    asked = Mock(
        url=f"https://{host}/simple/lamp/",
        _target="https://files.example/a.whl",
        http=request({"cookie": "secret"}),
    )
    assert bool(ToolRequest._for_host(asked, b"cookie")) == is_sent


@pytest.mark.parametrize(
    ("name", "is_asked"),
    [("lamp", True), ("routed", True), ("elsewhere", False), ("acme", False), ("closed", False)],
)
def test_an_index_is_asked_only_for_names_that_may_come_from_it(name: str, is_asked: bool) -> None:
    routes = Routes.from_patterns(
        {"routed": EXTRA, "elsewhere": "https://other.example/", "acme": PRIVATE}
    )
    layers = [
        Mock(has_closed=AsyncMock(return_value=closed)) for closed in (False, name == "closed")
    ]
    assert (
        asyncio.run(Index.may_ask(Mock(routes=lambda: routes, layers=layers), name, EXTRA))
        == is_asked
    )
