"""Who gets which view on each kind of route. The index and the rules are stand-ins."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.node.access.asking import STRANGER, request, with_token

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import CROSS_SITE
from dpip.ipc.owner import Owner
from dpip.ipc.process import this_process
from dpip.ipc.relay_protocol import PUBLIC_ONLY
from dpip.node.access.policy import Access, Policy, Route, View
from dpip.node.access.private_packages import PackageAccess
from dpip.node.access.tokens import TokenSource
from dpip.node.interfaces.rules import ReleaseRules
from dpip.settings import Settings
from dpip.simple.repository import FileNotFound
from dpip.simple.upload import TokenPermissions, token_digest

PUBLIC, PRIVATE, OWNERS = "a" * 64, "b" * 64, "c" * 64


class OneToken(TokenSource):
    def permissions(self, digest: str) -> TokenPermissions | None:
        if digest == token_digest("valid"):
            return TokenPermissions("alice", frozenset())
        return None


class Gate:
    def __init__(self, home: Path) -> None:
        owner = Owner(home)
        files = Mock(owner_files={OWNERS}, is_private=lambda key: key != PUBLIC)
        files.public_listing = files.any_listing = lambda _: None
        self.index = Mock(private_files=files, is_restricted=lambda: False)
        self.access = PackageAccess(
            Settings(home=home), Mock(), self.index, owner=owner, tokens=[OneToken()]
        )
        self.load_rules, self.pages, self.rules = AsyncMock(), AsyncMock(), ReleaseRules()
        self.policy = Policy(
            self.access,
            owner,
            self.pages,
            rules=self.rules,
            require_open=lambda _: None,
            before_packages=[self.load_rules],
        )

        def session(secret: str) -> dict[str, str]:
            return {"cookie": f"dpip-4747={owner.redeem(owner.ticket(token_digest(secret)))}"}

        self.callers = {
            "stranger": request(client=STRANGER),
            "revoked token": request(with_token("revoked"), client=STRANGER),
            "revoked session": request(session("revoked"), client=STRANGER),
            "token": request(with_token("valid"), client=STRANGER),
            "session": request(session("valid"), client=STRANGER),
            "local": request(),
            "peer": request({PUBLIC_ONLY: "1"}),
            "owner": request(with_token(owner.token()), client=STRANGER),
            "admin": request({"authorization": f"Bearer {owner.admin_token(*this_process())}"}),
        }

    def answers(self, access: Access, key: str = PUBLIC) -> dict[str, Response]:
        """Return the responses by caller, without those that are refused. A body names its view."""

        def build(view: View) -> Any:
            async def endpoint(*_: object) -> Response:
                headers = {"cache-control": "public, max-age=1", "access-control-allow-origin": "*"}
                return Response("full" if view.is_reader else "public", headers=headers)

            return endpoint

        endpoint = self.policy.protect(access, build)
        if access in {Access.FILES, Access.FILE_FACTS}:
            endpoint = functools.partial(endpoint, key=key, filename="acme-1.tar.gz")
        return asyncio.run(self.ask_all(endpoint))

    async def ask_all(self, endpoint: Callable[[Request], Any]) -> dict[str, Response]:
        responses = {}
        for name, asked in self.callers.items():
            with contextlib.suppress(DpipError):
                responses[name] = await endpoint(asked)
        return responses


READERS = {"token", "session", "local", "peer", "owner", "admin"}


@pytest.fixture
def gate(tmp_path: Path) -> Gate:
    return Gate(tmp_path)


@pytest.mark.parametrize(
    ("access", "callers"),
    [
        (Access.ANYONE, set()),
        (Access.OWN_CREDENTIALS, set()),
        (Access.PROJECTS, READERS),
        (Access.FILES, READERS),
        (Access.BLOCKS, READERS - {"peer"}),
        (Access.ADMIN, {"admin"}),
    ],
)
def test_who_gets_the_full_view(gate: Gate, access: Access, callers: set[str]) -> None:
    answers = gate.answers(access)
    assert {name for name in answers if answers[name].body == b"full"} == callers


@pytest.mark.parametrize("access", [Access.FILES, Access.FILE_FACTS])
@pytest.mark.parametrize(
    ("key", "callers"),
    [(PRIVATE, READERS - {"peer"}), (OWNERS, {"owner"})],
    ids=["private", "owner's"],
)
def test_who_gets_a_file_that_is_not_public(
    gate: Gate, access: Access, key: str, callers: set[str]
) -> None:
    answers = gate.answers(access, key)
    assert answers.keys() == callers
    for response in answers.values():
        assert response.headers["cache-control"] == "private, max-age=1"
        assert "access-control-allow-origin" not in response.headers


@pytest.mark.parametrize(("is_reader", "visible"), [(False, {PUBLIC}), (True, {PUBLIC, PRIVATE})])
def test_which_files_are_visible_by_url(gate: Gate, is_reader: bool, visible: set[str]) -> None:
    found = set()
    for key in (PUBLIC, PRIVATE, OWNERS):
        with contextlib.suppress(FileNotFound):
            asyncio.run(gate.access.require_visible(key, "acme-1.tar.gz", is_reader=is_reader))
            found.add(key)
    assert found == visible


@pytest.mark.parametrize(
    "access", [Access.PROJECTS, Access.FILE_FACTS, Access.FILES, Access.BLOCKS]
)
def test_a_restricted_index_is_for_readers_only(gate: Gate, access: Access) -> None:
    assert gate.answers(access).keys() == gate.callers.keys()
    gate.index.is_restricted = lambda: True
    answers = gate.answers(access)
    assert answers.keys() == READERS
    assert answers["token"].headers["cache-control"].startswith("private")
    assert {
        name for name, asked in gate.callers.items() if gate.access.is_admitted(asked)
    } == READERS


def test_an_index_that_turns_out_to_be_restricted_ends_a_strangers_request(gate: Gate) -> None:
    gate.callers = {"stranger": request(client=STRANGER)}
    gate.index.is_restricted = Mock(side_effect=[False, True])
    assert not gate.answers(Access.PROJECTS)


@pytest.mark.parametrize("access", [Access.PROJECTS, Access.FILE_FACTS, Access.FILES])
def test_packages_wait_for_the_rules_and_stay_out_of_shared_caches(
    gate: Gate, access: Access
) -> None:
    assert gate.answers(access)["token"].headers["cache-control"].startswith("private")
    gate.load_rules.side_effect = DpipError("the rules of the team are missing")
    assert not gate.answers(access)


def test_wrong_credentials_are_refused_instead_of_getting_public_packages(gate: Gate) -> None:
    cookie = gate.callers["session"].headers["cookie"]
    gate.callers["malformed"] = request({"authorization": "Other x", "cookie": cookie})
    answers = asyncio.run(gate.ask_all(gate.policy.with_valid_credentials(AsyncMock())))
    assert gate.callers.keys() - answers.keys() == {"revoked token", "malformed"}


@pytest.mark.parametrize("is_private", [False, True])
def test_upstream_is_asked_about_a_quarantine_unless_the_name_is_private(
    gate: Gate, monkeypatch: pytest.MonkeyPatch, is_private: bool
) -> None:
    monkeypatch.setattr(gate.rules, "has_quarantine", lambda _: True)
    gate.index.is_private = lambda _: is_private
    gate.answers(Access.FILES)
    assert gate.pages.update.called != is_private


def test_another_site_starts_no_download(gate: Gate) -> None:
    scope: dict[str, Any] = {CROSS_SITE: True}
    serve = AsyncMock()
    asyncio.run(gate.access.file(serve, request(**scope), PUBLIC, "acme-1.tar.gz"))
    assert serve.call_args.args[1].only_stored
    gate.index.private_files.public_listing = Mock(side_effect=AssertionError)
    with pytest.raises(FileNotFound):
        asyncio.run(gate.access.file(serve, request(**scope), PRIVATE, "acme-1.tar.gz"))


def test_no_block_is_served_before_the_private_ones_are_known(gate: Gate) -> None:
    gate.index.private_files.scan_blocks.side_effect = DpipError("the store is damaged")
    assert not gate.answers(Access.BLOCKS)


@pytest.mark.parametrize("is_public", [False, True])
def test_private_blocks_stay_out_of_shared_caches(gate: Gate, is_public: bool) -> None:
    gate.access.public_blocks = Mock(has=lambda _: is_public)
    gate.callers = {"local": request(path=f"/ipfs/f01551220{PRIVATE}")}
    assert (
        gate.answers(Access.BLOCKS)["local"].headers["cache-control"].startswith("public")
        == is_public
    )


def test_only_a_route_that_answers_wrong_credentials_itself_gets_them(gate: Gate) -> None:
    routes = [
        Route("/own", ["GET"], Access.OWN_CREDENTIALS, Mock(), refuses_credentials=True),
        Route("/simple/", ["GET"], Access.PROJECTS, Mock()),
    ]
    gate.callers = {route.path: request(with_token("revoked"), path=route.path) for route in routes}
    assert list(
        asyncio.run(gate.ask_all(gate.policy.with_valid_credentials(AsyncMock(), routes)))
    ) == ["/own"]


@pytest.mark.parametrize("caller", ["token", "session"])
def test_a_token_is_looked_up_again_for_each_request(
    gate: Gate, monkeypatch: pytest.MonkeyPatch, caller: str
) -> None:
    refresh = AsyncMock()
    monkeypatch.setattr(OneToken, "refresh", refresh)
    asyncio.run(gate.access.check_credentials(gate.callers[caller]))
    refresh.assert_awaited_once_with(token_digest("valid"))
