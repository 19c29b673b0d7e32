from __future__ import annotations

import asyncio
import dataclasses
import gzip
import json
from concurrent.futures import Future
from typing import Any

import pytest
from msgspec import structs
from tests.cache.homes import Mirror, Served
from tests.lib.timeouts import patient, skip_time
from tests.lib.waiting import until_async

from dpip.cache.outages import HostHealth
from dpip.cache.pages.available import AvailableFiles
from dpip.cache.pages.clients import PageClient
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.features.mirror.mirrored_pages import MirroredPages
from dpip.features.mirror.rules.config import parse_config
from dpip.features.mirror.rules.scope import MirrorScope
from dpip.simple.client import Fetched, received
from dpip.simple.model import File, Project
from dpip.simple.page import Freshness, PageRequest, PageResponse, Purpose, Validators
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.store.catalog.file_records import FileRecord
from dpip.store.catalog.records import PageRecord

DATA = b"some bytes of an sdist"


def test_page_is_requested_once_and_cached(mirror: Mirror) -> None:
    file = mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages()

    async def story() -> None:
        page = await pages.page("thing")
        assert f"../../files/{file.sha256}/thing-1.0.tar.gz" in page.json.decode()
        assert await pages.page("thing") == page

    asyncio.run(story())
    assert mirror.index.asked["thing"] == 1


def test_the_refusal_of_a_tool_does_not_count_as_a_missing_project(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    refused = PageRecord("thing", mirror.clock(), absent=True, http_status=401)
    mirror.catalog.put_absence(refused).result()
    assert b"thing-1.0.tar.gz" in asyncio.run(mirror.pages().page("thing")).json


def test_the_files_of_a_page_are_in_the_catalog_when_it_is_served(mirror: Mirror) -> None:
    file = mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    page = asyncio.run(mirror.pages().page("thing"))
    assert (file.sha256 or "").encode() in page.json
    assert mirror.catalog.file(file.sha256 or "", file.filename) is not None


def test_concurrent_requests_share_one_upstream_request(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    mirror.index.delay = 0.01
    pages = mirror.pages()

    async def story() -> None:
        got = await asyncio.gather(*(pages.page("thing") for _ in range(50)))
        assert len({page.etag for page in got}) == 1

    asyncio.run(story())
    assert mirror.index.asked["thing"] == 1


def test_cancelled_client_does_not_cancel_the_request(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    mirror.index.delay = 0.01
    pages = mirror.pages()

    async def story() -> None:
        first = asyncio.create_task(pages.page("thing"))
        await asyncio.sleep(0)
        second = asyncio.create_task(pages.page("thing"))
        await asyncio.sleep(0)
        first.cancel()
        assert (await second).name == "thing"

    asyncio.run(story())


def test_unchanged_page_keeps_its_etag(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages()

    async def story() -> None:
        first = await pages.page("thing")
        mirror.clock.time += 301
        assert await pages.page("thing") == first
        mirror.index.add("thing", "thing-1.1.tar.gz", b"new")
        assert await pages.page("thing") == first
        mirror.clock.time += 301
        second = await pages.page("thing")
        assert second.etag != first.etag
        assert b"thing-1.1.tar.gz" in second.json

    asyncio.run(story())
    assert mirror.index.asked["thing"] == 3


def test_stale_page_is_served_while_upstream_is_down(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages()

    async def story() -> None:
        assert not (await pages.page("thing")).stale
        mirror.clock.time += 301
        mirror.index.down = True
        for _ in range(5):
            assert (await pages.page("thing")).stale
        assert mirror.index.asked["thing"] == 2, "no request directly after a failure"
        mirror.index.down = False
        mirror.clock.time += 3
        assert not (await pages.page("thing")).stale

    asyncio.run(story())


def test_stored_page_is_served_if_upstream_is_slow(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages(timeouts=patient(stored_page=0.01))

    async def story() -> None:
        await pages.page("thing")
        mirror.clock.time += 301
        mirror.index.gate = asyncio.Event()
        assert (await pages.page("thing")).stale
        mirror.index.gate.set()
        await asyncio.wait(pages.cache._tasks)
        assert not (await pages.page("thing")).stale
        assert mirror.index.asked["thing"] == 2

    asyncio.run(story())


def test_pages_survive_a_restart_offline(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    before = asyncio.run(mirror.pages().page("thing"))
    mirror.index.down = True
    after = asyncio.run(mirror.pages(offline=True).page("thing"))
    assert after._replace(stale=False) == before
    with pytest.raises(ProjectNotFound):
        asyncio.run(mirror.pages(offline=True).page("other"))


def test_absent_project_is_cached_briefly(mirror: Mirror) -> None:
    pages = mirror.pages()

    async def story() -> None:
        for _ in range(3):
            with pytest.raises(ProjectNotFound):
                await pages.page("thing")
        assert mirror.index.asked["thing"] == 1
        mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
        mirror.clock.time += 21
        assert (await pages.page("thing")).name == "thing"

    asyncio.run(story())


def test_project_removed_upstream_is_removed(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages()

    async def story() -> None:
        await pages.page("thing")
        del mirror.index.pages["thing"]
        mirror.clock.time += 301
        with pytest.raises(ProjectNotFound):
            await pages.page("thing")

    asyncio.run(story())
    assert mirror.catalog.page("thing") is None


def test_error_without_stored_page_while_upstream_is_down(mirror: Mirror) -> None:
    mirror.index.down = True
    pages = mirror.pages()

    async def story() -> None:
        for _ in range(2):
            with pytest.raises(UpstreamUnavailable):
                await pages.page("thing")

    asyncio.run(story())
    assert mirror.index.asked["thing"] == 1


def test_unsafe_file_names_are_not_listed(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    mirror.index.add("thing", "../../etc/thing-1.0.tar.gz", DATA)
    mirror.index.add("thing", ".thing-1.0.tar.gz", DATA)
    page = asyncio.run(mirror.pages().page("thing"))
    names = [file["filename"] for file in json.loads(page.json)["files"]]
    assert names == ["thing-1.0.tar.gz"]


def test_project_list_falls_back_to_stored_names(mirror: Mirror) -> None:
    for name in ("b", "a", "c"):
        mirror.index.pages[name] = Project(name)
    pages = mirror.pages()

    async def names() -> list[str]:
        return [entry.name async for entry in pages.cache.projects()]

    async def story() -> None:
        await asyncio.gather(pages.page("a"), pages.page("b"))
        assert await names() == ["a", "b", "c"]
        mirror.index.down = True
        assert await names() == ["a", "b"]

    asyncio.run(story())


def test_older_page_does_not_replace_a_newer_one(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    mirror.index.pages["thing"] = dataclasses.replace(mirror.index.pages["thing"], last_serial=9)
    pages = mirror.pages()

    async def story() -> None:
        await pages.page("thing")
        newer = mirror.index.pages["thing"]
        for files in ((), newer.files):
            mirror.index.pages["thing"] = Project("thing", files, last_serial=8)
            mirror.clock.time += 301
            page = await pages.page("thing")
            assert page.stale
            assert (b"thing-1.0.tar.gz" in page.json) == bool(files), "it adds no file"

    asyncio.run(story())


def test_page_with_other_files_is_not_old_whatever_its_serial(mirror: Mirror) -> None:
    forwarded = mirror.index.add("thing", "thing-9.0.tar.gz", DATA)
    own = mirror.index.add("thing", "thing-1.0.tar.gz", b"1")
    pages = mirror.pages()

    async def story() -> None:
        for file, serial in ((forwarded, 20_000_000), (own, 7)):
            mirror.index.pages["thing"] = Project("thing", (file,), last_serial=serial)
            mirror.clock.time += 301
            page = await pages.page("thing")
            assert not page.stale
            assert file.filename.encode() in page.json

    asyncio.run(story())


def test_file_yanked_by_events_stays_yanked_until_a_newer_page(mirror: Mirror) -> None:
    file = mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    page = Project("thing", (file,), ("1.0",), last_serial=9)
    yanked = dataclasses.replace(page, files=(structs.replace(file, yanked="broken"),))
    pages = mirror.pages()

    async def shown(upstream: Project) -> object:
        mirror.index.pages["thing"] = upstream
        mirror.clock.time += 301
        return json.loads((await pages.page("thing")).json)["files"][0]["yanked"]

    async def story() -> None:
        assert await shown(page) is False
        announced = Fetched(yanked, Validators())
        await pages.cache.store_from_peer("thing", announced, mirror.clock())
        assert await shown(dataclasses.replace(page, last_serial=8)) == "broken"
        assert await shown(page) == "broken"
        assert await shown(page) == "broken", "also after a 304"
        assert await shown(dataclasses.replace(page, last_serial=10)) is False

    asyncio.run(story())


def test_pages_of_peers_are_filtered(mirror: Mirror) -> None:
    scope = MirrorScope(parse_config({"allow": ["a"], "latest": 1}), fingerprint="r")
    selected = MirroredPages(mirror.index, lambda: scope, mirror.catalog)
    pages = mirror.pages(through=selected)
    files = tuple(File(f"a-{n}.0.tar.gz", f"http://x.invalid/{n}") for n in (1, 2))

    def tell(name: str) -> None:
        told = Fetched(Project(name, files), Validators())
        asyncio.run(pages.cache.store_from_peer(name, told, mirror.clock()))

    tell("a")
    page = asyncio.run(pages.page("a"))
    assert (b"a-2.0" in page.json, b"a-1.0" in page.json) == (True, False)
    with pytest.raises(UpstreamUnavailable, match="not mirrored"):
        tell("b")
    assert mirror.catalog.page("b") is None


def test_expired_page_is_requested_again_and_keeps_its_time(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages()

    async def story() -> None:
        await pages.page("thing")
        before = mirror.catalog.page_record("thing")
        pages.cache.expire("thing")
        assert mirror.catalog.page_record("thing") == before
        mirror.index.down = True
        assert (await pages.page("thing")).stale
        mirror.index.down = False
        mirror.index.add("thing", "thing-2.0.tar.gz", b"2")
        mirror.clock.time += 60
        assert b"thing-2.0" in (await pages.page("thing")).json
        await pages.page("thing")

    asyncio.run(story())
    assert mirror.index.asked["thing"] == 3


def test_expired_page_is_not_fresh_while_it_is_requested(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages()

    async def story() -> None:
        await pages.page("thing")
        mirror.index.add("thing", "thing-2.0.tar.gz", b"2")
        pages.cache.expire("thing")
        gate = mirror.index.gate = asyncio.Event()
        first = asyncio.create_task(pages.page("thing"))
        await until_async(lambda: mirror.index.asked["thing"] == 2)
        # The answer that is under way may lack this change.
        second = asyncio.create_task(pages.page("thing"))
        await asyncio.sleep(0)
        pages.cache.expire("thing")
        gate.set()
        assert all(b"thing-2.0" in page.json for page in await asyncio.gather(first, second))
        await pages.page("thing")
        await pages.page("thing")

    asyncio.run(story())
    assert mirror.index.asked["thing"] == 3


def test_expired_page_stays_expired_if_the_index_sends_an_older_one(mirror: Mirror) -> None:
    old, new = (mirror.index.add("thing", f"thing-{n}.0.tar.gz", b"%d" % n) for n in (1, 2))
    mirror.index.pages["thing"] = Project("thing", (old,), last_serial=9)
    pages = mirror.pages()

    async def story() -> None:
        await pages.page("thing")
        pages.cache.expire("thing")
        # A CDN lags behind, and catches up while the stored page would still be fresh.
        mirror.index.pages["thing"] = Project("thing", last_serial=8)
        assert (await pages.page("thing")).stale
        mirror.index.pages["thing"] = Project("thing", (old, new), last_serial=10)
        mirror.clock.time += 60
        assert b"thing-2.0" in (await pages.page("thing")).json

    asyncio.run(story())


def test_clock_set_back_does_not_keep_a_page_fresh(mirror: Mirror) -> None:
    async def story() -> None:
        mirror.index.add("thing", "thing-1.0.tar.gz", b"1")
        pages = mirror.pages()
        mirror.clock.time += 400 * 86400
        await pages.page("thing")
        mirror.clock.time -= 400 * 86400
        mirror.index.add("thing", "thing-2.0.tar.gz", b"2")
        assert b"thing-2.0" in (await pages.page("thing")).json

    asyncio.run(story())


def test_confirmed_page_is_shared_for_two_seconds(mirror: Mirror) -> None:
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    pages = mirror.pages()

    async def story() -> None:
        await pages.page("thing", Freshness.CONFIRMED)
        mirror.index.add("thing", "thing-2.0.tar.gz", b"2")
        mirror.clock.time += 1.9
        assert b"thing-2.0" not in (await pages.page("thing", Freshness.CONFIRMED)).json
        mirror.clock.time += 0.2
        assert b"thing-2.0" not in (await pages.page("thing")).json
        assert b"thing-2.0" in (await pages.page("thing", Freshness.CONFIRMED)).json
        with pytest.raises(ProjectNotFound):
            await pages.page("other", Freshness.CONFIRMED)
        mirror.index.add("other", "other-1.0.tar.gz", DATA)
        mirror.clock.time += 2.1
        assert (await pages.page("other", Freshness.CONFIRMED)).name == "other"

    asyncio.run(story())
    assert mirror.index.asked["thing"] == 2


def names(page: Served) -> list[str]:
    return [file["filename"] for file in json.loads(page.json)["files"]]


async def nobody(_: FileRecord) -> set[str]:
    return set()


def test_outage_page_has_only_files_that_can_be_served(mirror: Mirror) -> None:
    """Those that are stored here or at a peer, of an index without hashes as well."""
    cases: list[dict[str, Any]] = [{}, {"hashes": {}}, {}, {"yanked": "broken"}, {}]
    added = [
        mirror.index.add("thing", f"thing-{n}.0.tar.gz", gzip.compress(bytes([n])), **changes)
        for n, changes in enumerate(cases)
    ]
    asked: list[str] = []

    async def peers(record: FileRecord) -> set[str]:
        asked.append(record.project)
        return {added[2].sha256 or "", "0" * 64}

    pages = mirror.pages(available=AvailableFiles(mirror.catalog, peers, mirror.clock, max_age=2))

    async def story() -> None:
        whole = await pages.page("thing")
        for number in (1, 3):
            record = next(f for f in mirror.catalog.files("thing") if f"-{number}.0" in f.filename)
            await mirror.downloader.fetch(record).wait_finished()
        mirror.index.down = True
        mirror.clock.time += 2.1
        # The page is fresh, but the failure of another request shows that its files are not there.
        with pytest.raises(UpstreamUnavailable):
            await pages.page("other")
        page = await pages.page("thing")
        assert names(page) == ["thing-1.0.tar.gz", "thing-2.0.tar.gz", "thing-3.0.tar.gz"]
        assert b"broken" in page.json
        assert page.stale
        assert page.etag != whole.etag
        await pages.page("thing")
        assert asked == ["thing"], "the answer is shared, too"
        assert names(await pages.page("thing", Freshness.STORED)) == [
            "thing-1.0.tar.gz",
            "thing-3.0.tar.gz",
        ]
        mirror.index.down = False
        mirror.clock.time += 2.1
        assert len(names(await pages.page("thing"))) == 5

    asyncio.run(story())


def test_outage_page_without_any_stored_file_is_complete(mirror: Mirror) -> None:
    """Then the error for the file says what is wrong, while an empty page would hide it."""
    mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    available = AvailableFiles(mirror.catalog, nobody, mirror.clock, max_age=2)

    async def story() -> None:
        whole = await mirror.pages().page("thing")
        offline = mirror.pages(offline=True, available=available)
        assert (await offline.page("thing")).etag == whole.etag
        with pytest.raises(ProjectNotFound):
            await offline.page("thing", Freshness.STORED)

    asyncio.run(story())


def test_releases_are_not_hidden_while_upstream_answers_others(mirror: Mirror) -> None:
    stored = mirror.index.add("thing", "thing-1.0.tar.gz", DATA)
    mirror.index.add("thing", "thing-2.0.tar.gz", b"2")
    mirror.index.add("other", "other-1.0.tar.gz", DATA)
    available = AvailableFiles(mirror.catalog, nobody, mirror.clock, max_age=2)
    pages = mirror.pages(available=available)

    async def story() -> None:
        await asyncio.gather(pages.page("thing"), pages.page("other"))
        [record] = [f for f in mirror.catalog.files("thing") if f.key == stored.sha256]
        await mirror.downloader.fetch(record).wait_finished()
        mirror.clock.time += 301
        gate = mirror.index.gate = asyncio.Event()
        waiting = asyncio.create_task(pages.page("thing"))
        await until_async(lambda: mirror.index.asked["thing"] >= 2)
        await asyncio.sleep(0)
        mirror.index.gate = None
        assert not (await pages.page("other")).stale
        skip_time(patient().stored_page)
        page = await waiting
        assert (page.stale, len(names(page))) == (True, 2)
        mirror.clock.time += 301
        mirror.index.gate = asyncio.Event()
        waiting = asyncio.create_task(pages.page("other"))
        await until_async(lambda: mirror.index.asked["other"] >= 3)
        skip_time(patient().stored_page)
        assert (await waiting).stale
        assert (await pages.page("thing")).stale
        assert len(names(await pages.page("thing"))) == 1, "upstream answers nothing"
        gate.set()
        mirror.index.gate.set()
        await asyncio.wait(pages.cache._tasks)
        assert len(names(await pages.page("thing"))) == 2

    asyncio.run(story())


def html_page(filename: str) -> PageResponse:
    body = f'<a href="/files/{filename}">{filename}</a>'.encode()
    headers = {"content-type": "text/html", "etag": f'"{filename}"'}
    return PageResponse("https://index.test/simple/thing/", 200, headers, body)


class Tool(PageClient):
    """Gets the same page each time, as a tool does whose credentials or format are its own."""

    is_tool = True

    def __init__(self, response: PageResponse) -> None:
        policy = FreshnessPolicy.for_tool(0, has_credentials=True, offline=False)
        super().__init__(policy, HostHealth(patient()), "https://index.test/simple/")
        self.response = response

    async def fetch(self, name: str, known: Validators | None) -> Fetched:
        is_same = known is not None and known.etag == self.response.headers["etag"]
        response = structs.replace(self.response, status=304) if is_same else self.response
        return received(response, known, self.index_url)


@pytest.mark.parametrize("write", ["put_page", "confirm_page"])
def test_a_tool_gets_its_own_answer_while_that_of_another_is_stored(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch, write: str
) -> None:
    mine, theirs = html_page("thing-1.0.tar.gz"), html_page("thing-2.0.tar.gz")
    catalog, put_page = mirror.catalog, mirror.catalog.put_page
    real_write = getattr(catalog, write)

    def put(response: PageResponse) -> Future[None]:
        record = PageRecord("thing", mirror.clock(), etag=response.headers["etag"])
        return put_page(record, response.decode("thing"), None, response)

    def overtaken(*arguments: object, **options: object) -> Future[None]:
        real_write(*arguments, **options)
        return put(theirs)

    put(mine if write == "confirm_page" else theirs).result()
    monkeypatch.setattr(catalog, write, overtaken)
    page = asyncio.run(mirror.pages().cache.get(PageRequest("thing"), Tool(mine)))
    assert page.content.response == mine


@pytest.mark.parametrize("stored", [["1.0", "3.0a1"], ["3.0a1"]])
def test_a_stored_pre_release_does_not_hide_that_a_release_is_missing(
    mirror: Mirror, stored: list[str]
) -> None:
    for version in ("1.0", "2.0", "3.0a1"):
        mirror.index.add("thing", f"thing-{version}.tar.gz", version.encode())
    available = AvailableFiles(mirror.catalog, nobody, mirror.clock, max_age=2)
    request = PageRequest("thing", Freshness.RECENT, Purpose.INSTALL)

    async def story() -> str:
        await mirror.pages().page("thing")
        for record in mirror.catalog.files("thing"):
            if any(version in record.filename for version in stored):
                await mirror.downloader.fetch(record).wait_finished()
        page = await mirror.pages(offline=True).cache.get(request)
        return (await available.apply(page, request)).older_release

    assert asyncio.run(story()) == f"thing {stored[0]} (the index has 2.0)"
