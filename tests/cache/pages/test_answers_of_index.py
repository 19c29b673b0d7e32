"""What the page cache makes of each kind of answer, over HTTP and with a real catalog."""

import asyncio
import contextlib
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from tests.lib.nodes import node
from tests.lib.scripted_index import MAINTENANCE, Reply, ScriptedIndex
from tests.lib.timeouts import patient
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.base.errors import DpipError
from dpip.cache.configured import ConfiguredIndex
from dpip.cache.pages.cache import PageCache
from dpip.cache.pages.clients import ConfiguredClient
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.cache.pages.storing import store_page
from dpip.cache.pages.writes import PageWrites
from dpip.settings import Settings
from dpip.simple.model import with_files
from dpip.simple.page import PageRequest
from dpip.simple.repository import AccessDenied, ProjectNotFound
from dpip.store.catalog.catalog import Catalog

OLD = wheel("lamp", "1.0")
NEW = replace(wheel("lamp", "2.0"), upload_time=datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"))


@pytest.fixture
def index():
    with ScriptedIndex() as started:
        started.add("lamp", OLD, NEW)
        yield started


@contextlib.asynccontextmanager
async def page_cache(home, url, *, is_route=False):
    settings = Settings(home=home, index_url=url, timeouts=patient())
    with contextlib.closing(Catalog(home / "cache.db")) as catalog:
        upstream = ConfiguredIndex(settings, is_route=is_route, catalog=catalog)
        async with contextlib.aclosing(upstream):
            client = ConfiguredClient(upstream, upstream, FreshnessPolicy(0, 0, max_delay=0))
            yield PageCache(catalog, client, PageWrites(settings.timeouts), settings.timeouts)


async def outcome(cache):
    try:
        page = await cache.get(PageRequest("lamp"))
    except ProjectNotFound:
        return "no project"
    except AccessDenied:
        return "refusal"
    except DpipError:
        return "outage"
    return "stored page" if page.is_stale else "page"


def versions(cache):
    project = cache.catalog.project("lamp")
    return list(project.versions) if project else []


def older_page(index):
    """Return the page as it was before the last release."""
    earlier = ScriptedIndex(replace(index.switches), {"lamp": [OLD]})
    if earlier.switches.serial:
        earlier.switches.serial -= 1
    content_type, body = earlier.page("lamp")
    return Reply(200, body, content_type)


ELSEWHERE = {"Location": "http://localhost:1/simple/lamp/"}
OTHER_PROJECT = Reply(200, b'<title>Links for rug</title><a href="rug-1.0.zip">rug-1.0.zip</a>')
# The outcome without a stored page, with one that was read without credentials, and with them.
TABLE = {
    "page": (None, "page", "page", "page"),
    "maintenance": (MAINTENANCE, "outage", "stored page", "stored page"),
    "another project": (OTHER_PROJECT, "outage", "stored page", "stored page"),
    "older page": (older_page, "page", "stored page", "stored page"),
    "redirect": (Reply(302, headers=ELSEWHERE), "no project", "stored page", "stored page"),
    "401": (Reply(401), "refusal", "stored page", "stored page"),
    "403": (Reply(403), "refusal", "stored page", "stored page"),
    "404": (Reply(404), "no project", "no project", "stored page"),
    "410": (Reply(410), "no project", "no project", "stored page"),
    "500": (Reply(500), "outage", "stored page", "stored page"),
    "503": (Reply(503), "outage", "stored page", "stored page"),
    "silence": ("hang up", "outage", "stored page", "stored page"),
}


@pytest.mark.parametrize("is_stored", [False, True], ids=["new", "stored"])
@pytest.mark.parametrize("has_credentials", [False, True], ids=["anonymous", "login"])
@pytest.mark.parametrize("answer", TABLE)
def test_each_kind_of_answer(tmp_path, index, answer, has_credentials, is_stored):
    reply, without_page, with_open_page, with_protected_page = TABLE[answer]
    with_page = with_protected_page if has_credentials else with_open_page
    url = index.url_with("me", "token") if has_credentials else index.url

    async def story():
        async with page_cache(tmp_path, url, is_route=True) as cache:
            if is_stored:
                assert await outcome(cache) == "page"
            index.switches.hangs_up = reply == "hang up"
            if not index.switches.hangs_up:
                index.answer_all(reply(index) if callable(reply) else reply)
            assert await outcome(cache) == (with_page if is_stored else without_page)
            if is_stored:
                is_deleted = with_page == "no project"
                assert versions(cache) == ([] if is_deleted else ["1.0", "2.0"])
                assert bool(cache.catalog.tombstones("lamp")) == is_deleted

    asyncio.run(story())


def test_upstream_is_not_followed_to_another_host_for_a_page_that_needed_a_login(tmp_path, index):
    async def story():
        async with page_cache(tmp_path, index.url_with("me", "token")) as cache:
            await outcome(cache)
            with ScriptedIndex(projects={"lamp": [wheel("lamp", "9.0")]}) as public:
                target = f"{public.url}lamp/".replace("127.0.0.1", "localhost")
                index.answer_all(Reply(302, headers={"Location": target}))
                assert await outcome(cache) == "stored page"
            assert versions(cache) == ["1.0", "2.0"]

    asyncio.run(story())


def test_pages_of_another_host_with_a_login_stay_current(tmp_path, index, monkeypatch):
    (tmp_path / "netrc").write_text("default login me password token")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    target = f"{index.url}lamp/".replace("127.0.0.1", "localhost")

    async def story():
        with ScriptedIndex() as moved:
            moved.answer_all(Reply(302, headers={"Location": target}))
            async with page_cache(tmp_path, moved.url) as cache:
                await outcome(cache)
                index.add("lamp", wheel("lamp", "3.0"))
                assert await outcome(cache) == "page"
                assert "3.0" in versions(cache)

    asyncio.run(story())


@pytest.mark.parametrize("reply", [Reply(404), Reply(302, headers=ELSEWHERE)])
def test_a_filtered_page_that_needed_a_login_stays_without_one(tmp_path, index, reply):
    async def story():
        async with page_cache(tmp_path, index.url_with("me", "token")) as cache:
            fetched = await cache.client.fetch("lamp", None)
            filtered = with_files(fetched.project, fetched.project.files[:1])
            await store_page(cache.catalog, "lamp", replace(fetched, project=filtered), now=1)
        index.answer_all(reply)
        async with page_cache(tmp_path, index.url) as cache:
            assert await outcome(cache) == "stored page"
            assert not cache.catalog.tombstones("lamp")

    asyncio.run(story())


@pytest.mark.parametrize("refusal", [403, 404])
def test_new_credentials_are_read_after_a_refusal(tmp_path, index, monkeypatch, refusal):
    netrc = tmp_path / "netrc"
    monkeypatch.setenv("NETRC", str(netrc))

    async def story():
        netrc.write_text("machine 127.0.0.1 login me password first")
        async with page_cache(tmp_path, index.url) as cache:
            for token in ("first", "second", "third"):
                index.require("me", token, otherwise=Reply(refusal))
                netrc.write_text(f"machine 127.0.0.1 login me password {token}")
                assert await outcome(cache) == "page"

    asyncio.run(story())


def test_a_page_without_a_recent_upload_is_asked_for_again_past_caches(tmp_path, index):
    index.switches.serial = None

    async def story():
        async with page_cache(tmp_path, index.url) as cache:
            await outcome(cache)
            old_copy = older_page(index)
            index.script = lambda seen: (
                None if "no-cache" in seen.headers["cache-control"] else old_copy
            )
            assert await outcome(cache) == "page"
            assert not cache.catalog.tombstones("lamp")

            # If that fails, the file may really have been withdrawn.
            index.script = lambda seen: (
                Reply(500) if "no-cache" in seen.headers["cache-control"] else old_copy
            )
            await outcome(cache)
            assert versions(cache) == ["1.0"]

    asyncio.run(story())


@pytest.mark.parametrize("withdrawn", ["release", "project"])
def test_an_old_copy_does_not_bring_a_withdrawn_file_back(tmp_path, index, withdrawn):
    async def story():
        async with page_cache(tmp_path, index.url) as cache:
            await outcome(cache)
            index.switches.serial += 1
            await outcome(cache)
            index.projects = {"lamp": [OLD]} if withdrawn == "release" else {}
            await outcome(cache)

            index.projects = {"lamp": [OLD, NEW]}
            index.switches.serial -= 1
            await outcome(cache)
            assert "2.0" not in versions(cache)
            index.switches.serial += 2
            await outcome(cache)
            assert versions(cache) == ["1.0", "2.0"]

    asyncio.run(story())


@pytest.mark.parametrize("past_caches", ["page", "failure"])
def test_nor_does_an_old_copy_without_a_serial(tmp_path, index, past_caches):
    index.switches.serial = None
    content_type, old_copy = index.page("lamp")
    reloaded = Reply(500) if past_caches == "failure" else None

    async def story():
        async with page_cache(tmp_path, index.url) as cache:
            await outcome(cache)
            index.projects = {"lamp": [OLD]}
            await outcome(cache)
            index.script = lambda seen: (
                reloaded
                if "no-cache" in seen.headers["cache-control"]
                else Reply(200, old_copy, content_type)
            )
            await outcome(cache)
            assert versions(cache) == ["1.0"]

    asyncio.run(story())


@pytest.mark.process
def test_a_forbidden_file_is_no_outage(running_node, index):
    link = running_node.ask("/simple/lamp/").json()["files"][0]["url"]
    index.script = lambda seen: Reply(403) if seen.path.startswith("/packages/") else None
    assert running_node.ask(link.replace("../..", "")).status == 403
    assert running_node.ask("/readyz").status == 200


@pytest.mark.process
@pytest.mark.parametrize("suffix", ["", ".metadata"])
def test_a_vanished_file_is_refused_until_the_index_lists_it_past_caches(tmp_path, index, suffix):
    index.switches.serial = None
    with node(tmp_path, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
        link = running.ask("/simple/lamp/").json()["files"][1]["url"].replace("../..", "") + suffix
        old_copy = older_page(index)
        index.script = lambda seen: old_copy if seen.path == "/simple/lamp/" else None
        assert running.ask("/simple/lamp/").json()["versions"] == ["1.0"]
        assert running.ask(link).status == 403
        index.answer_all(Reply(500))
        assert running.ask(link).status == 403

        index.script = lambda seen: (
            old_copy if seen.headers.get("cache-control") == "max-age=0" else None
        )
        until(lambda: running.ask(link).status == 200)
