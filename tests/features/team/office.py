"""A team server and its members in one process. Each test can put a stranger at the address."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
import json
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import aiohttp
from tests.lib.fixture_index import FixtureIndex
from tests.lib.timeouts import patient
from tests.lib.wheels import Archive, wheel

from dpip.__main__ import main
from dpip.base.http.addresses import THIS_MACHINE
from dpip.base.http.invitation import Invitation
from dpip.compose import CompleteNode, build
from dpip.features.guard.policy.store import RuleLog
from dpip.features.guard.rules import Action, RuleEntry, Subject
from dpip.features.private.packages import PrivatePackages
from dpip.node.http.server import serve
from dpip.settings import Settings
from koinode.signing import key_id

GOOD, BAD = wheel("demo", "1.0"), wheel("demo", "1.1")
JSON = {"accept": "application/vnd.pypi.simple.v1+json"}


class Office(contextlib.AsyncExitStack):
    """`front` answers at the address of the team server; `seen` are the requests that came."""

    server: CompleteNode
    url: str
    front: Any

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.index = self.enter_context(FixtureIndex())
        self.index.add("demo", GOOD, BAD)
        self.session = aiohttp.ClientSession()
        self.push_async_callback(self.session.close)
        self.seen: list[dict[str, Any]] = []

    async def open(self, **settings: Any) -> None:
        """Start the team server."""

        async def application(scope: Any, receive: Any, send: Any) -> None:
            self.seen.append(dict(scope))
            await self.front(scope, receive, send)

        self.url = await self.listen(application)
        self.server = await self.node_with_key("server", **settings)
        self.front = self.server.application

    async def listen(self, application: Any) -> str:
        stop, url = asyncio.Event(), asyncio.Future[str]()
        serving = serve(
            application, host="127.0.0.1", port=0, ready=url.set_result, stop=stop, grace=0
        )
        self.push_async_callback(asyncio.wait, [asyncio.create_task(serving)])
        self.callback(stop.set)
        return await url

    def node(self, name: str, **settings: Any) -> CompleteNode:
        (self.folder / name).mkdir(exist_ok=True)
        settings.setdefault("index_url", self.index.url)
        # On a closed node, each test that a stranger gets nothing would pass.
        settings.setdefault("public_services", ("public-packages",))
        settings.setdefault("private_readers", THIS_MACHINE)
        settings.setdefault("timeouts", patient())
        node = build(Settings(home=self.folder / name, **settings))
        self.push_async_callback(node.aclose)
        return node

    async def node_with_key(self, name: str, **settings: Any) -> CompleteNode:
        node = self.node(name, private_readers=(), **settings)
        node.supervisor.start("peers", lambda: node.features.peers.join_network(self.url))
        await node.features.peers.koi_node.key()
        return node

    async def invite(self, expires: str | None = None) -> Invitation:
        _, secret = PrivatePackages(self.server.stored.state).add_token(
            "alice", [], "2026", expires
        )
        return Invitation(
            self.url, key_id((await self.server.features.peers.koi_node.key()).public_text), secret
        )

    async def member(self, name: str = "alice", **settings: Any) -> Member:
        """Start a member that has not asked for anything yet."""
        node = self.node(name, **{"team": (await self.invite()).text} | settings)
        return Member(self, node, await self.listen(node.application))

    async def rule(self, action: Action, subject: str, node: CompleteNode | None = None) -> None:
        node, until = node or self.server, time.time() + 3600 if action is Action.ALLOW else None
        entry = RuleEntry(
            action, Subject.parse(subject), "steals tokens", "root", time.time(), until
        )
        RuleLog(node.stored.state).add(entry)
        await node.core.rules.reload()

    def route(self, pattern: str, source: str, node: CompleteNode | None = None) -> None:
        node = node or self.server
        node.stored.state.set_route(pattern, source)
        node.index.routes.reload()

    def go_away(self, status: int = 502) -> None:
        """Let the address answer as a gateway does that has no route to the team server."""

        async def unavailable(_scope: Any, _receive: Any, send: Any) -> None:
            await send({"type": "http.response.start", "status": status, "headers": []})
            await send({"type": "http.response.body", "body": b""})

        self.front = unavailable


class Member:
    def __init__(self, office: Office, node: CompleteNode, url: str) -> None:
        self.office, self.node, self.url = office, node, url

    async def problem(self) -> str | None:
        """Ask for the rules, as a command does; return the slug of what went wrong."""
        status = await self.node.features.team.status()
        assert status is not None
        found = status["problem"]
        return str(found["error"]) if found else None

    def sleep(self) -> None:
        """Let an hour pass in which the monotonic clock stands still."""
        assert self.node.features.team.index is not None
        self.node.features.team.index.client._clock_offset -= 3600

    async def get(self, path: str) -> tuple[int, bytes]:
        async with self.office.session.get(self.url + path, headers=JSON) as response:
            return response.status, await response.read()

    async def versions(self, name: str) -> list[str]:
        status, body = await self.get(f"/simple/{name}/")
        assert status == 200, body
        return [file["filename"].split("-")[1] for file in json.loads(body)["files"]]

    async def download(self, archive: Archive) -> tuple[int, bytes]:
        return await self.get(f"/files/{archive.sha256}/{archive.filename}")


async def dpip(office: Office, home: str, *argv: str) -> tuple[int, str]:
    output = io.StringIO()
    with (
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(output),
        patch.dict(os.environ, DPIP_INDEX_URL=office.index.url),
    ):
        code = await asyncio.to_thread(main, [*argv, "--home", str(office.folder / home)])
    return code, output.getvalue()


Scenario = Callable[[Office], Awaitable[None]]


def in_office(**settings: Any) -> Callable[[Scenario], Callable[[Path], None]]:
    """Make a test of a coroutine. `settings` are those of the team server."""

    def decorate(scenario: Scenario) -> Callable[[Path], None]:
        async def run(folder: Path) -> None:
            async with Office(folder) as office:
                await office.open(**settings)
                await scenario(office)

        def test(tmp_path: Path) -> None:
            asyncio.run(run(tmp_path))

        functools.update_wrapper(test, scenario)
        del test.__wrapped__  # type: ignore[attr-defined] # pytest would read its parameters
        return test

    return decorate
