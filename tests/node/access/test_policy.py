"""Who gets which view on each kind of route."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.ipfs.conformance.blockstore import fill
from tests.lib.stand_ins import async_returning, raising, recorded_calls
from tests.node.access.asking import STRANGER, request, with_token
from tests.node.built import built_node

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import CROSS_SITE, ON_READER
from dpip.compose import CompleteNode
from dpip.ipc.process import this_process
from dpip.ipc.relay_protocol import PUBLIC_ONLY
from dpip.node.access.policy import Access, Policy, Route, View
from dpip.node.access.private_packages import PackageAccess
from dpip.node.access.tokens import TokenSource
from dpip.node.interfaces.rules import ReleaseRules
from dpip.simple.repository import FileNotFound
from dpip.simple.server.file_responses import RequestedFile
from dpip.simple.upload import TokenPermissions, token_digest

PUBLIC, PRIVATE, OWNERS = "a" * 64, "b" * 64, "c" * 64
SERVE = async_returning(Response())


def require_known(file: RequestedFile) -> None:
    """Whoever may not have a file is served its decoy, which no page lists."""
    if file.key not in {PUBLIC, PRIVATE, OWNERS}:
        raise FileNotFound("no page lists it")


class OneToken(TokenSource):
    def permissions(self, digest: str) -> TokenPermissions | None:
        if digest == token_digest("valid"):
            return TokenPermissions("alice", frozenset())
        return None


class Gate:
    def __init__(self, node: CompleteNode) -> None:
        self.node, self.index, owner = node, node.index, node.core.owner
        self.index.private_files.add([PRIVATE])
        self.index.private_files.owner_files.add(OWNERS)
        self.access = PackageAccess(
            node.settings, node.stored, self.index, owner=owner, tokens=[OneToken()]
        )
        self.load_rules, self.rules = async_returning(None), ReleaseRules()
        self.policy = Policy(
            self.access,
            owner,
            node.pages,
            rules=self.rules,
            require_open=lambda _: None,
            require_rules=lambda **_: self.load_rules(),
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
            async def endpoint(_request: Request, file: RequestedFile | None = None) -> Response:
                if file is not None:
                    require_known(file)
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
def gate(tmp_path: Path) -> Iterator[Gate]:
    with built_node(tmp_path, offline=True) as node:
        yield Gate(node)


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
    gate.index.upstream.sharing.note_credentials()
    answers = gate.answers(access)
    assert answers.keys() == READERS
    assert answers["token"].headers["cache-control"].startswith("private")
    assert {
        name for name, asked in gate.callers.items() if gate.access.is_admitted(asked)
    } == READERS


def test_an_index_that_turns_out_to_be_restricted_ends_a_strangers_request(gate: Gate) -> None:
    gate.callers = {"stranger": request(client=STRANGER)}
    # The policy asks twice before the handler runs.
    gate.index.is_restricted = iter([False, False, True]).__next__
    assert not gate.answers(Access.PROJECTS)


@pytest.mark.parametrize("access", [Access.PROJECTS, Access.FILE_FACTS, Access.FILES])
def test_packages_wait_for_the_rules_and_stay_out_of_shared_caches(
    gate: Gate, access: Access
) -> None:
    assert gate.answers(access)["token"].headers["cache-control"].startswith("private")
    gate.load_rules = raising(DpipError("the rules of the team are missing"))
    assert not gate.answers(access)


def test_the_server_is_told_which_requests_are_those_of_readers(gate: Gate) -> None:
    noted: set[str] = set()
    for name, asked in gate.callers.items():
        asked.scope[ON_READER] = functools.partial(noted.add, name)
    asyncio.run(gate.ask_all(gate.policy.with_valid_credentials(SERVE)))
    assert noted == READERS


def test_wrong_credentials_are_refused_instead_of_getting_public_packages(gate: Gate) -> None:
    cookie = gate.callers["session"].headers["cookie"]
    gate.callers["malformed"] = request({"authorization": "Other x", "cookie": cookie})
    answers = asyncio.run(gate.ask_all(gate.policy.with_valid_credentials(SERVE)))
    assert gate.callers.keys() - answers.keys() == {"revoked token", "malformed"}


@pytest.mark.parametrize("is_private", [False, True])
def test_upstream_is_asked_about_a_quarantine_unless_the_name_is_private(
    gate: Gate, monkeypatch: pytest.MonkeyPatch, is_private: bool
) -> None:
    monkeypatch.setattr(gate.rules, "has_quarantine", lambda _: True)
    monkeypatch.setattr(gate.index, "is_private", lambda _: is_private)
    with recorded_calls(gate.node.pages, "update") as updates:
        gate.answers(Access.FILES)
    assert bool(updates) != is_private


@pytest.mark.promise(name="web-sites")
def test_another_site_starts_no_download(gate: Gate, monkeypatch: pytest.MonkeyPatch) -> None:
    async def serve(_request: Request, file: RequestedFile) -> Response:
        require_known(file)
        return Response("stored" if file.only_stored else "downloaded")

    scope: dict[str, Any] = {CROSS_SITE: True}
    served = asyncio.run(gate.access.file(serve, request(**scope), PUBLIC, "acme-1.tar.gz"))
    assert served.body == b"stored"
    monkeypatch.setattr(gate.index.private_files, "public_listing", raising(AssertionError()))
    with pytest.raises(FileNotFound):
        asyncio.run(gate.access.file(serve, request(**scope), PRIVATE, "acme-1.tar.gz"))


def test_no_block_is_served_before_the_private_ones_are_known(
    gate: Gate, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gate.index.private_files, "scan_blocks", raising(DpipError("damaged")))
    assert not gate.answers(Access.BLOCKS)


@pytest.mark.parametrize("is_public", [False, True])
def test_private_blocks_stay_out_of_shared_caches(gate: Gate, is_public: bool) -> None:
    public, private = fill(gate.node.stored.blocks, [b"public", b"private"])
    gate.index.private_files.add([hashlib.sha256(b"private").hexdigest()])
    gate.callers = {"local": request(path=f"/ipfs/{public if is_public else private}")}
    assert (
        gate.answers(Access.BLOCKS)["local"].headers["cache-control"].startswith("public")
        == is_public
    )


def test_only_a_route_that_answers_wrong_credentials_itself_gets_them(gate: Gate) -> None:
    routes = [
        Route("/own", ["GET"], Access.OWN_CREDENTIALS, lambda _: SERVE, refuses_credentials=True),
        Route("/simple/", ["GET"], Access.PROJECTS, lambda _: SERVE),
    ]
    gate.callers = {route.path: request(with_token("revoked"), path=route.path) for route in routes}
    assert list(asyncio.run(gate.ask_all(gate.policy.with_valid_credentials(SERVE, routes)))) == [
        "/own"
    ]


@pytest.mark.parametrize("caller", ["token", "session"])
def test_a_token_is_looked_up_again_for_each_request(gate: Gate, caller: str) -> None:
    with recorded_calls(OneToken, "refresh") as calls:
        asyncio.run(gate.access.check_credentials(gate.callers[caller]))
    assert [digest for _, digest in calls] == [token_digest("valid")]
