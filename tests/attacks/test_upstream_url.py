"""The URL of an index may have a token in its path, so no answer shows it to others."""

from __future__ import annotations

import json
import os
from contextlib import aclosing, closing
from functools import partial
from typing import Any
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from tests.attacks.routes import paths_to
from tests.features.team.office import GOOD, Office, in_office
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.timeouts import patient
from tests.lib.wheels import wheel

from dpip.base.pip.indexes import public_index
from dpip.compose import CompleteNode
from dpip.features.mirror.sync.due import SyncItem
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.features.peers.configuration import is_secret_url
from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.publisher import EventPublisher
from dpip.features.private.packages import PrivatePackages
from dpip.features.team.client import TeamClient, TeamError
from dpip.features.team.protocol import AskPage
from dpip.ipc.owner import Owner
from dpip.ipc.process import this_process
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.settings import Settings
from koinode.cache import Cache
from koinode.testing import Ring

pytestmark = pytest.mark.promise(name="secrets-in-urls")

SECRET = "s3cr3t"
ROUTED = wheel("acme", "1.0")


class SecretIndex(FixtureIndex):
    """Has its pages and files below the secret."""

    @property
    def origin(self) -> str:
        return f"{super().origin}/{SECRET}"

    def handler(self) -> type[IndexHandler]:
        class Handler(IndexHandler):
            def answer(self) -> None:
                self.path = self.path.removeprefix(f"/{SECRET}")
                super().answer()

        return Handler


class Callers:
    """A node whose upstream and route are a `SecretIndex`, and those who ask it."""

    node: CompleteNode
    url: str

    def __init__(self, office: Office) -> None:
        self.office, self.index = office, office.enter_context(SecretIndex())
        self.index.add("demo", GOOD)
        self.index.add("acme", ROUTED)

    async def start(self) -> None:
        self.node = self.office.node("secret", index_url=self.index.url)
        self.url = await self.office.listen(self.node.application)
        self.office.route("acme-*", self.index.url, self.node)
        _, token = PrivatePackages(self.node.stored.state).add_token("ci", None, "2026", None)
        self.owner = {"authorization": f"Bearer {Owner(self.node.settings.home).token()}"}
        self.others = {
            "stranger": {"via": "proxy"},
            "stranger as dpip's proxy": {"via": "proxy", "dpip-relay": "{}"},
            "reader by address": {},
            "reader as dpip's own command": {
                RELAY: json.dumps(RelayContext("http", is_own_command=True))
            },
            "token holder": {"via": "proxy", "authorization": f"Bearer {token}"},
        }

    async def ask(self, path: str, headers: dict[str, str], body: Any = None) -> str:
        """Return the whole answer: status line, headers and body."""
        method, url = "GET" if body is None else "POST", self.url + path
        async with self.office.session.request(method, url, headers=headers, json=body) as answer:
            return f"{answer.status} {answer.reason} {answer.raw_headers} {await answer.read()!r}"

    async def leaks(self, headers: dict[str, str]) -> set[str]:
        """Return the requests whose answers have the secret."""
        paths = ["/simple/", "/upstream/lock/simple/demo/", "/upstream/lock/simple/acme/"]
        for file in (GOOD, ROUTED):
            name = file.filename.partition("-")[0]
            paths += [*paths_to(file, "x", self.office.index), f"/simple/{name}-other/"]
        return {path for path in paths if SECRET in await self.ask(path, headers)}


@in_office()
async def test_no_answer_shows_the_url_of_an_index_to_others(office: Office) -> None:
    callers = Callers(office)
    await callers.start()
    for name in ("demo", "acme"):
        await callers.ask(f"/simple/{name}/", callers.owner)
    # The pages are stored, but no file.
    callers.index.switches.status = 403
    queue = SyncQueue(callers.node.stored.catalog)
    callers.node.stored.home.mirror_config.write_text("[mirror]\n")
    queue.add([SyncItem("demo")], 0).result()
    queue.mark_failed("demo", 1, 0, f"{callers.index.url}demo/ returned 500").result()
    for caller, headers in callers.others.items():
        # Plain `pip lock` needs the URLs of files.
        allowed = set() if "stranger" in caller else {"/upstream/lock/simple/demo/"}
        assert await callers.leaks(headers) == allowed, caller
    assert await callers.leaks(callers.owner) >= {
        "/simple/demo-other/",
        "/simple/acme-other/",
        f"/files/{GOOD.sha256}/{GOOD.filename}",
        "/healthz",
        "/mirror",
        "/network",
    }
    admin = Owner(callers.node.settings.home).admin_token(*this_process())
    route = {"pattern": "lamp", "source": f"ftp://index.example/{SECRET}/"}
    answer = await callers.ask("/admin/set_route", {"authorization": f"Bearer {admin}"}, route)
    assert answer.startswith(("4", "5"))
    assert SECRET in answer
    answer = await callers.ask("/simple/demo-other/", {})
    assert answer.count("[hidden URL] denied access (403)") == 2, "in the status line and the body"


@in_office()
async def test_a_member_is_not_told_the_url_of_a_route_that_fails(office: Office) -> None:
    office.route("acme", f"{office.index.origin}/{SECRET}/simple/")
    office.index.switches.status = 403
    settings = Settings(home=office.folder, timeouts=patient())
    async with aclosing(TeamClient(await office.invite(), settings)) as client:
        with pytest.raises(TeamError, match=r"cannot answer: \[hidden URL\] denied access"):
            await client.ask(AskPage("acme"))


@in_office()
async def test_no_event_has_the_token_of_upstream(office: Office) -> None:
    def events(**changes: Any) -> str:
        node = callers.node
        settings = node.settings._replace(**changes)
        publisher = EventPublisher(
            node.stored.catalog,
            office.enter_context(closing(PeerDatabase(office.folder / "peers.db"))),
            koi.processor,
            cache,
            is_secret=partial(is_secret_url, settings, node.index),
            is_private=node.index.is_private,
        )
        return repr(publisher.events("demo"))

    callers, koi = Callers(office), office.enter_context(Ring(1, office.folder / "events"))[0]
    cache = Cache(office.folder / "cache")
    await callers.start()
    await callers.ask("/simple/demo/", {})
    assert SECRET not in events()
    assert SECRET in events(share_upstream=True)


@in_office()
async def test_others_are_told_the_host_only_if_it_is_public(office: Office) -> None:
    office.index.stop()
    for name, hosts in {"public": (office.index.origin,), "unlisted": ()}.items():
        url = await office.listen(office.node(name, public_hosts=hosts).application)
        async with office.session.get(f"{url}/simple/demo/", headers={"via": "proxy"}) as answer:
            message = (await answer.json())["message"]
        assert ("cannot connect to 127.0.0.1" in message) == bool(hosts), message
        assert "/simple/" not in message


@in_office()
async def test_a_plain_tool_is_told_that_pypi_cannot_be_reached(office: Office) -> None:
    office.index.stop()
    pypi = public_index().url
    dead_proxy = {"https_proxy": office.index.origin, "no_proxy": "127.0.0.1"}
    with patch.dict(os.environ, dead_proxy):
        url = await office.listen(office.node("plain", index_url=pypi).application)
        async with office.session.get(f"{url}/simple/six/", headers={"via": "proxy"}) as answer:
            assert f"https://{urlsplit(pypi).hostname}/*** cannot be" in str(answer.reason)
