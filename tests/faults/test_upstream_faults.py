"""An index that fails for a moment: the node makes up for it, and installers succeed."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from functools import partial
from pathlib import Path
from urllib.parse import urljoin

import pytest
from tests.faults.asking import pip_succeeds
from tests.faults.upstream import FaultyIndex
from tests.lib import programs
from tests.lib.nodes import node
from tests.lib.timeouts import patient, skip_time
from tests.lib.waiting import until_async
from tests.lib.wheels import wheel
from tests.node.http.serving import running as serving

from dpip.archives.store import LocalArchives
from dpip.compose import build
from dpip.node.http.limits import Limits
from dpip.settings import Settings

pytestmark = pytest.mark.process

ONCE = ("429", "500", "502", "503", "504", "nothing", "reset", "empty", "half", "late", "flipped")


@pytest.fixture
def index() -> Iterator[FaultyIndex]:
    with FaultyIndex() as index:
        yield index


def answer(url: str) -> tuple[int, bytes, str | None]:
    """Return status, body and Retry-After."""
    try:
        with urllib.request.urlopen(url, timeout=30) as response:
            return response.status, response.read(), None
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read(), error.headers["Retry-After"]


def check_faults_are_hidden(url: str, index: FaultyIndex, faults: Sequence[str]) -> None:
    """Request pages, metadata files and packages, each of which meets one fault."""
    made = {fault: wheel(f"after-{fault}", "1.0", size=5000) for fault in faults}
    for fault, archive in made.items():
        index.add(f"after-{fault}", archive)
        if fault != "flipped":  # Nothing tells whether a page is right.
            index.fail(fault, under=f"/simple/after-{fault}/")
        index.fail(fault, under=f"/packages/{archive.filename}")

    def check(fault: str) -> None:
        archive = made[fault]
        path = f"{url}/files/{archive.sha256}/{archive.filename}"
        status, page, _ = answer(f"{url}/simple/after-{fault}/")
        assert (status, archive.sha256.encode() in page) == (200, True), fault
        assert answer(f"{path}.metadata")[:2] == (200, archive.metadata), fault
        assert answer(path)[:2] == (200, archive.content), fault

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(check, faults))
    assert all(index.failed[fault] == 3 for fault in faults if fault != "flipped"), index.failed


def test_single_upstream_fault_is_hidden_from_the_client(
    tmp_path: Path, index: FaultyIndex
) -> None:
    with node(tmp_path / "home", "--index-url", index.url) as running:
        check_faults_are_hidden(running.url, index, [fault for fault in ONCE if fault != "late"])


def test_single_late_response_is_hidden_from_the_client(tmp_path: Path, index: FaultyIndex) -> None:
    index.delay, timeout = 3600, 600

    async def story() -> None:
        settings = Settings(
            tmp_path, index_url=index.url, upstream_timeout=timeout, timeouts=patient()
        )
        # The skipped time must not count against the client.
        limits = Limits(head_time=3600, body_time=3600, idle_time=3600, write_time=3600)
        async with aclosing(build(settings)) as built, serving(built.application, limits) as port:
            check = partial(check_faults_are_hidden, f"http://127.0.0.1:{port}", index, ["late"])
            checking = asyncio.create_task(asyncio.to_thread(check))
            for count in (1, 2, 3):  # the page, the metadata file and the package
                await until_async(lambda: index.failed["late"] == count or checking.done())  # noqa: B023
                skip_time(timeout)
            await checking

    asyncio.run(story())


def test_hash_mismatch_refreshes_the_page_of_a_replaced_file(
    tmp_path: Path, index: FaultyIndex
) -> None:
    old, new = wheel("demo", "1.0", size=1000), wheel("demo", "1.0", size=2000)
    index.add("demo", old)
    with node(tmp_path / "home", "--index-url", index.url) as running:
        assert old.sha256.encode() in answer(f"{running.simple}demo/")[1]
        index.projects["demo"] = [new]
        assert answer(f"{running.url}/files/{old.sha256}/{old.filename}")[0] == 502
        assert new.sha256.encode() in answer(f"{running.simple}demo/")[1]
        assert answer(f"{running.url}/files/{new.sha256}/{new.filename}")[1] == new.content


def test_a_hash_that_the_index_has_not_given_is_forgotten_with_its_file(
    tmp_path: Path, index: FaultyIndex
) -> None:
    old, new = wheel("demo", "1.0", size=1000), wheel("demo", "1.0", size=2000)
    index.switches.hashes = False
    index.add("demo", old)
    with node(tmp_path, "--index-url", index.url) as running:

        def download() -> tuple[int, bytes]:
            [file] = running.ask("/simple/demo/").json()["files"]
            return answer(urljoin(f"{running.simple}demo/", file["url"]))[:2]

        assert download() == (200, old.content)
        running.wait_until_idle()
        index.projects["demo"] = [new]
        LocalArchives(tmp_path / "archives").delete(old.sha256)
        assert download()[0] == 502
        assert download() == download() == (200, new.content)


@pytest.mark.parametrize("fault", ["500", "429", "reset", "half"])
def test_a_fault_does_not_hide_a_new_release(
    tmp_path: Path, index: FaultyIndex, fault: str
) -> None:
    index.add("demo", wheel("demo", "1.0"))
    with node(tmp_path / "home", "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
        assert b"demo-1.0" in answer(f"{running.simple}demo/")[1]
        index.add("demo", wheel("demo", "2.0"))
        index.fail(fault, under="/simple/demo/")
        assert b"demo-2.0" in answer(f"{running.simple}demo/")[1]
        assert index.failed[fault] == 1


def test_persistent_faults_are_reported_to_the_client(tmp_path: Path, index: FaultyIndex) -> None:
    index.add("demo", wheel("demo", "1.0"))
    index.fail(*["503"] * 4, under="/simple/")
    with node(tmp_path / "home", "--index-url", index.url) as running:
        status, body, after = answer(f"{running.simple}demo/")
        assert (status, json.loads(body)["error"], after) == (503, "upstream-unavailable", "1")
        time.sleep(1)  # What the answer asks for.
        assert answer(f"{running.simple}demo/")[0] == 200


def test_retry_after_of_the_index_is_respected(tmp_path: Path, index: FaultyIndex) -> None:
    index.retry_after = 1
    index.add("demo", wheel("demo", "1.0"))
    index.add("other", wheel("other", "1.0"))
    index.fail("429", under="/simple/demo/")
    with node(tmp_path / "home", "--index-url", index.url) as running:
        began = time.monotonic()
        assert answer(f"{running.simple}demo/")[0] == 200
        assert time.monotonic() - began >= 1
        index.retry_after = 20
        index.fail("429", under="/simple/other/")
        assert answer(f"{running.simple}other/")[::2] == (429 and 503, "20")


def both_ways(tmp_path: Path, faults: Sequence[str]) -> tuple[set[str], set[str]]:
    """Return after which faults pip succeeds by itself, and through a node.

    Each fault meets the page, the metadata file and the package once.
    """
    found: list[set[str]] = []
    for way in ("direct", "node"):
        with FaultyIndex(delay=1.0) as index, ThreadPoolExecutor(3) as threads:
            for fault in faults:
                index.add(f"x{fault}", wheel(f"x{fault}", "1.0", size=300_000))
            for fault in faults:
                index.fail(fault, under=f"/simple/x{fault}/")
                index.fail(fault, under=f"/packages/x{fault}-")
            with node(tmp_path / way, "--index-url", index.url) as running:
                url = index.url if way == "direct" else running.simple

                def tried(fault: str, url: str = url, way: str = way) -> bool:
                    return pip_succeeds(url, f"x{fault}", tmp_path / f"{way}-{fault}")

                right = dict(zip(faults, threads.map(tried, faults), strict=True))
            found.append({fault for fault, done in right.items() if done})
    return found[0], found[1]


@pytest.mark.full
def test_pip_succeeds_through_a_node_where_it_does_alone(tmp_path: Path) -> None:
    direct, through = both_ways(tmp_path, ("500", "503"))
    assert direct == through == {"500", "503"}


@pytest.mark.full
def test_pip_succeeds_through_a_node_after_every_fault(tmp_path: Path) -> None:
    """A page with a bit flipped is left out: nothing tells that it is wrong."""
    faults = [fault for fault in ONCE if fault != "flipped"]
    direct, through = both_ways(tmp_path, faults)
    assert through == set(faults)
    assert direct < through


def test_an_offline_node_says_so_at_once(tmp_path: Path, index: FaultyIndex) -> None:
    """By a status that no installer asks again, and in the phrase that they show."""
    archive = wheel("demo", "1.0")
    index.add("demo", archive)
    home = tmp_path / "home"
    with node(home, "--index-url", index.url) as running:
        assert answer(f"{running.simple}demo/")[0] == 200
    with node(home, "--offline") as running:
        file = f"{running.url}/files/{archive.sha256}/{archive.filename}"
        for url in (f"{running.simple}other/", file, f"{file}.metadata"):
            with pytest.raises(urllib.error.HTTPError, match="node is offline") as refused:
                urllib.request.urlopen(url, timeout=20)
            refused.value.close()
            assert refused.value.code == 404
            assert refused.value.headers["Retry-After"] is None
        uv = programs.require("uv")
        # If uv asked again, it would not end within the time-out.
        environ = os.environ | {"UV_HTTP_RETRIES": "1000"}
        done = subprocess.run(
            [uv, "pip", "install", "--no-cache", "--target", tmp_path / "into", "--python",
             sys.executable, "--default-index", running.simple, "demo"],
            capture_output=True, text=True, check=False, timeout=60, env=environ,
        )  # fmt: skip
        assert "node is offline" in done.stderr, done.stderr
