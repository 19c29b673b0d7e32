"""Requests for large pages delay only their own client, and leave no work behind."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from starlette.requests import Request
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.uploading import token
from tests.lib.wheels import Archive, sdist, zip_bytes
from tests.node.seeded import download
from tests.simple.asking import ask as ask_application
from tests.simple.asking import request_for
from tests.simple.fakes import FakeFiles, FakePages, application

from dpip.base.handlers.fair_shares import SharedThreads
from dpip.base.handlers.requests import CLIENT_LABEL, open_resources, resources
from dpip.base.handlers.turns import Turns
from dpip.cache.files import archive_metadata
from dpip.features.team import protocol
from dpip.node.relay import host_paths
from dpip.node.relay.host_links import Links, choose_links
from dpip.simple import archive_metadata as archives
from dpip.simple.model import File, Project
from dpip.simple.page import Page, PageRequest
from dpip.simple.server import PageWorkers, RenderedPages
from dpip.simple.server.page_responses import ENTRIES_AT_ONCE, LISTS_PER_CLIENT
from dpip.simple.server.page_workers import HUGE_PAGE, HUGE_PAGES, LARGE_PAGE
from dpip.store.catalog.page_values import StoredContent, encode_value

pytestmark = pytest.mark.promise(name="availability")

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from starlette.types import Message
    from tests.lib.nodes import LocalNode

ATTACKER, MEMBER = "10.0.0.1", "10.0.0.2"
JSON = "application/vnd.pypi.simple.v1+json"
NO_PKG_INFO = Archive("bare-1.0.zip", zip_bytes({"bare-1.0/setup.py": b""}))


class SlowContent:
    """The content of a large page, which is decoded only once `may_end` is set."""

    size = LARGE_PAGE + 1
    response = head = None

    def __init__(self) -> None:
        self.version = object()
        self.may_end = threading.Event()
        self.decoded = 0

    @property
    def project(self) -> Project:
        self.decoded += 1
        assert self.may_end.wait(20)
        return Project("big")

    def forget_decoded(self) -> None:
        pass


class Server:
    """Answers `/simple/` for clients that stay until `gone` is set."""

    def __init__(self) -> None:
        self.pages, self.slow, self.gone = FakePages(entries=1), SlowContent(), asyncio.Event()
        self.pages.stored["big"] = Page("big", self.slow)
        self.rendered = RenderedPages(PageWorkers())

    def add(self, name: str, *, files: int) -> None:
        listed = (File(f"{name}-{n}.zip", "", {"sha256": "a" * 64}) for n in range(files))
        self.pages.add(Project(name, tuple(listed)))

    def start(self, client: str, name: str, accept: str = JSON) -> asyncio.Task[Request]:
        async def receive() -> Message:
            await self.gone.wait()
            return {"type": "http.disconnect"}

        async def answer() -> Request:
            request = Request(request_for("/", {"Accept": accept}, client=client).scope, receive)
            open_resources(request)
            assert (await self.rendered.answer(self.pages, request, name)).status_code == 200
            return request

        return asyncio.create_task(answer())


def test_a_flood_for_a_large_page_delays_nothing_else_and_leaves_no_work_behind() -> None:
    async def main() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        server = Server()
        server.add("small", files=1)
        server.add("cached", files=500)
        server.add("other", files=500)
        await server.start(ATTACKER, "cached/")
        first, *waiting = [server.start(ATTACKER, "big/") for _ in range(20)]
        # Others at the same address need no turn for these.
        await server.start(ATTACKER, "small/")
        await server.start(ATTACKER, "cached/")
        await server.start(MEMBER, "other/")
        waiting.append(server.start(ATTACKER, "cached/", "text/html"))
        server.gone.set()
        ended = await asyncio.gather(*waiting, return_exceptions=True)
        assert {type(error) for error in ended} == {ConnectionResetError}
        server.slow.may_end.set()
        await first

    asyncio.run(main())


def test_strangers_cannot_take_the_turns_of_members() -> None:
    async def main() -> None:
        workers = SharedThreads("test", 1, 1, threads=1)
        member = request_for(client=MEMBER)
        member.scope[CLIENT_LABEL] = "alice"
        stranger = request_for(client=ATTACKER)
        async with asyncio.timeout(20), workers.turn(stranger), workers.turn(member) as run:
            assert await run(lambda: "done") == "done"

    asyncio.run(main())


def test_requests_that_have_waited_use_the_page_that_is_rendered_by_then() -> None:
    async def main() -> None:
        server = Server()
        server.add("small", files=1)
        requests = [server.start(ATTACKER, "big/") for _ in range(5)]
        await server.start(MEMBER, "small/")
        server.slow.may_end.set()
        await asyncio.gather(*requests)
        assert server.slow.decoded == 1

    asyncio.run(main())


@pytest.mark.parametrize("waits_in_between", [False, True])
def test_a_request_keeps_its_decoded_page_unless_it_waits(*, waits_in_between: bool) -> None:
    project = Project("big", status_reason="a" * LARGE_PAGE)
    content = StoredContent(1, encode_value(project), lambda: replace(project))
    wanted = PageWorkers().with_turns(request_for(), PageRequest("big"))

    async def step() -> Project:
        async with wanted.turn(Page("big", content)) as run:
            return await run(lambda: content.project)

    async def main() -> None:
        first = await step()
        if waits_in_between:
            await asyncio.sleep(0)
        assert (await step() is first) is not waits_in_between

    asyncio.run(main())


def test_a_request_that_waits_for_others_gives_up_its_turn_but_does_not_queue_again() -> None:
    async def main() -> None:
        workers, page = PageWorkers(), Page("big", SlowContent())
        first, second = request_for(client=MEMBER), request_for(client=MEMBER)
        async with workers.turn(first, page):
            pass
        await asyncio.sleep(0)
        async with asyncio.timeout(20), workers.turn(second, page):
            assert await workers.run(first, page, lambda: "done") == "done"

    asyncio.run(main())


def test_huge_pages_hold_up_no_shorter_one() -> None:
    async def main() -> None:
        workers, huge = PageWorkers(), SlowContent()
        huge.size = HUGE_PAGE + 1
        async with asyncio.timeout(20), contextlib.AsyncExitStack() as turns:
            for number in range(HUGE_PAGES):
                request = request_for(client=f"10.0.1.{number}")
                await turns.enter_async_context(workers.turn(request, Page("huge", huge)))
            large = Page("big", SlowContent())
            assert await workers.run(request_for(client=MEMBER), large, lambda: "done") == "done"

    asyncio.run(main())


def test_a_client_gets_few_project_lists_at_once() -> None:
    async def main() -> None:
        server = Server()
        unread = [await server.start(ATTACKER, "") for _ in range(LISTS_PER_CLIENT)]
        server.gone.set()
        with pytest.raises(ConnectionResetError):
            await server.start(ATTACKER, "")
        unread.append(await server.start(MEMBER, ""))
        for request in unread:
            await resources(request).aclose()
        await resources(await server.start(ATTACKER, "")).aclose()

    asyncio.run(main())


def test_the_project_list_lets_the_event_loop_run(tmp_path: Path) -> None:
    async def main() -> None:
        server = application(FakePages(entries=20 * ENTRIES_AT_ONCE), FakeFiles(tmp_path))
        listing, rounds = asyncio.create_task(ask_application(server, "/simple/")), 0
        while not listing.done():
            rounds += 1
            await asyncio.sleep(0)
        assert listing.result().status == 200
        assert rounds >= 20

    asyncio.run(main())


@pytest.fixture(scope="module")
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        # Long names make a large page of few files.
        index.add("big", *(Archive(f"big-1.{n}+{'a' * 200}.zip", b"%d" % n) for n in range(500)))
        index.add("lamp", sdist("lamp", "1.0"))
        index.add("bare", NO_PKG_INFO)
        yield index


@pytest.fixture(scope="module")
def running(index: FixtureIndex, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalNode]:
    with node(tmp_path_factory.mktemp("home"), "--index-url", index.url) as running:
        for name in ("big", "lamp", "bare"):
            download(running, index, name)
        running.wait_until_idle()
        yield running


@pytest.fixture
def turns(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The path of the request for each turn that is taken."""
    paths: list[str] = []
    take = Turns.take_while_connected

    async def noting(self: Turns, request: Request) -> contextlib.ExitStack:
        paths.append(request["path"])
        return await take(self, request)

    monkeypatch.setattr(Turns, "take_while_connected", noting)
    return paths


@pytest.mark.process
class TestRunningNode:
    @pytest.mark.parametrize(
        ("path", "expected"),
        [
            ("/upstream/HOST/simple/big/", 1),
            ("/upstream/HOST/simple/lamp/", 0),
            ("/search", 1),
            ("/static/app.js", 0),
        ],
    )
    def test_which_requests_take_a_turn(
        self, running: LocalNode, index: FixtureIndex, turns: list[str], path: str, expected: int
    ) -> None:
        path = path.replace("HOST", index.origin.removeprefix("http://"))
        assert ask(running.url, path).status == 200
        assert len(turns) == expected

    def test_the_links_of_the_json_api_are_chosen_in_a_turn(
        self,
        running: LocalNode,
        index: FixtureIndex,
        turns: list[str],
        monkeypatch: pytest.MonkeyPatch,
    ) -> None:
        turns_before: list[int] = []

        def noting(*arguments: Any) -> Links | None:
            turns_before.append(len(turns))
            return choose_links(*arguments)

        monkeypatch.setattr(host_paths, "choose_links", noting)
        host = index.origin.removeprefix("http://")
        assert ask(running.url, f"/upstream/{host}/pypi/big/json").status == 200
        assert turns_before == [1]

    def test_filters_and_rendering_share_a_turn(self, running: LocalNode, turns: list[str]) -> None:
        assert ask(running.url, "/simple/big/", Cache_Control="only-if-cached").status == 200
        # Two filters go through the files of a stored page, and then it is rendered.
        assert len(turns) == 1

    def test_a_search_for_an_unlisted_file_takes_a_turn(
        self, running: LocalNode, turns: list[str]
    ) -> None:
        assert ask(running.url, f"/files/{'0' * 64}/big-9.tar.gz").status == 404
        assert len(turns) == 1

    @pytest.mark.parametrize(("name", "expected"), [("big", 1), ("lamp", 0)])
    def test_a_member_takes_a_turn_for_a_large_page(
        self, running: LocalNode, index: FixtureIndex, turns: list[str], name: str, expected: int
    ) -> None:
        body = msgspec.json.encode(protocol.TeamRequest("n", protocol.AskPage(name, index.url)))
        bearer = f"Bearer {token(running)}"
        ask(running.url, protocol.PATH, method="POST", body=body, Authorization=bearer)
        assert len(turns) == expected

    @pytest.mark.parametrize(
        "path", ["/project/lamp", "/project/bare", "/pypi/lamp/1.0/json", "/pypi/bare/1.0/json"]
    )
    def test_a_source_distribution_is_not_unpacked_again(
        self, running: LocalNode, monkeypatch: pytest.MonkeyPatch, path: str
    ) -> None:
        # The search index reads releases too, so let it finish.
        ask(running.url, "/search")
        first = ask(running.url, path, User_Agent="poetry/2.1.0")
        unpacked: list[Path] = []

        def noting(path: Path) -> Any:
            unpacked.append(path)
            return archives.read_source(path)

        monkeypatch.setattr(archive_metadata, "read_source", noting)
        second = ask(running.url, path, User_Agent="poetry/2.1.0")
        assert (first.status, second.status) == (200, 200)
        assert unpacked == []
        if path.endswith("/json"):
            assert first.body == second.body
