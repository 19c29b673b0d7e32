"""Pages are as current as clients ask for, and list what can be served while upstream is down."""

from __future__ import annotations

import json
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.installers import INSTALLERS, install
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import Archive, sdist, wheel

from dpip.base.timeouts import Timeouts
from dpip.cache.files.downloads import Downloader
from dpip.client.node import queries
from dpip.home import Home
from dpip.ipc.admin import REFUSAL
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.store.catalog.catalog import Catalog

pytestmark = pytest.mark.process

JSON = "application/vnd.pypi.simple.v1+json"
REFRESH = {"Cache-Control": "max-age=0"}
OLD, NEW = wheel("demo", "1.0"), wheel("demo", "2.0")


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("demo", OLD)
        yield index


def ask(url: str, headers: dict[str, str] | None = None) -> tuple[Any, dict[str, str]]:
    """Return a JSON page and its headers."""
    request = urllib.request.Request(url, headers={"Accept": JSON, **(headers or {})})
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.loads(response.read()), {k.lower(): v for k, v in response.headers.items()}


def listed(running: LocalNode, headers: dict[str, str] | None = None) -> list[str]:
    return [file["filename"] for file in ask(f"{running.simple}demo/", headers)[0]["files"]]


def download(running: LocalNode, archive: Archive) -> None:
    url = f"{running.url}/files/{archive.sha256}/{archive.filename}"
    with urllib.request.urlopen(url, timeout=30) as response:
        assert response.read() == archive.content


def store(running: LocalNode, archive: Archive) -> None:
    download(running, archive)
    # Clients do not wait for the catalog.
    running.wait_until_idle()


def age_page(running: LocalNode) -> None:
    """Leave the page fresh, but too old for clients that ask for a confirmed one."""
    with closing(Catalog(Home(running.home).catalog)) as catalog:
        record = catalog.page_record("demo")
        assert record is not None
        catalog.confirm_page(record, time.time() - 100).result()


def test_a_page_is_confirmed_once_for_an_install(tmp_path: Path, index: FixtureIndex) -> None:
    def requests_after_asking(started: float) -> int:
        url = f"{running.url}/upstream/{index.url.removeprefix('http://')}demo/"
        relayed = {
            "Authorization": f"Bearer {Owner(running.home).token()}",
            RELAY: json.dumps(RelayContext("http", started=started)),
        }
        assert ask(url, REFRESH | relayed)[1]["cache-control"] == "no-store"
        return index.count("/simple/demo/")

    with node(tmp_path / "home", "--index-url", index.url) as running:
        started = time.time()
        assert requests_after_asking(started) == 1
        assert requests_after_asking(started) == 1
        assert requests_after_asking(time.time()) == 2


def test_refreshing_clients_see_a_new_release(tmp_path: Path, index: FixtureIndex) -> None:
    with node(
        tmp_path / "home", "--index-url", index.url, **expiring(confirmed_page=90)
    ) as running:
        known = listed(running)
        for directive, release in (("max-age=0", NEW), ("no-cache", wheel("demo", "3.0"))):
            age_page(running)
            index.add("demo", release)
            assert listed(running) == known
            known.append(release.filename)
            assert listed(running, {"Cache-Control": directive}) == known
        assert index.count("/simple/demo/") == 3
        assert listed(running, REFRESH) == known
        assert index.count("/simple/demo/") == 3, "the next client shared the confirmation"


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", ["pip", "uv"])
def test_a_release_made_a_moment_ago_installs(
    tmp_path: Path, index: FixtureIndex, tool: str
) -> None:
    argv: list[str | Path] = [sys.executable, "-m", "pip", "install", "--refresh-package", "demo"]
    if tool == "uv":
        argv = [programs.require("uv"), "pip", "install", "--python", sys.executable, "--refresh"]
        argv += ["--cache-dir", tmp_path / "cache"]
    with node(tmp_path / "home", "--index-url", index.url) as running:
        for archive in (OLD, NEW):
            index.projects["demo"] = [OLD, archive]
            into = tmp_path / archive.version
            subprocess.run(
                [*argv, "--target", into, "--index-url", running.simple, "demo"],
                check=True, timeout=100,
            )  # fmt: skip
            assert (into / f"demo-{archive.version}.dist-info").exists()
            if archive is OLD:
                age_page(running)


def test_a_slow_upstream_is_no_outage_but_an_unresponsive_one_is(
    tmp_path: Path, index: FixtureIndex
) -> None:
    assert Timeouts().slow_page < Timeouts().stored_page < 15, "pip waits for 15 seconds"
    flags = ("--index-url", index.url)
    with node(tmp_path, *flags, **expiring(slow_page=0.01)) as running:
        assert listed(running) == [OLD.filename]
        store(running, OLD)
        age_page(running)
        index.switches.delay = 0.1
        assert "x-dpip-stale" not in ask(f"{running.simple}demo/", REFRESH)[1]
        age_page(running)
    index.requests.clear()
    index.switches.delay = 3600
    with node(tmp_path, *flags, **expiring(stored_page=0.1)) as running:
        page, headers = ask(f"{running.simple}demo/", REFRESH)
        assert headers["x-dpip-stale"] == "1"
        assert headers["cache-control"] == "no-cache"
        assert len(page["files"]) == 1
        until(lambda: index.count("/simple/demo/"))
        listed(running, REFRESH)
        assert index.count("/simple/demo/") == 1, "nobody waits while nothing is answered"


@pytest.mark.parametrize("outage", ["offline", "refused", "unresponsive"])
def test_an_outage_page_lists_what_can_be_served(
    tmp_path: Path, index: FixtureIndex, outage: str
) -> None:
    built = sdist("demo", "1.5")
    index.add("demo", built, NEW)
    with node(tmp_path, "--index-url", index.url) as running:
        whole, headers = ask(f"{running.simple}demo/")
        assert len(whole["files"]) == 3
        store(running, OLD)
        store(running, built)
    if outage == "refused":
        index.stop()
    index.switches.delay = 3600 if outage == "unresponsive" else 0
    flags = ["--offline"] if outage == "offline" else ["--index-url", index.url]
    environ = expiring(stored_page=0.1) if outage == "unresponsive" else {}
    with node(tmp_path, *flags, DPIP_PAGE_MAX_AGE="0", **environ) as running:
        known = {**REFRESH, "If-None-Match": headers["etag"]}
        page, headers = ask(f"{running.simple}demo/", known)
        assert [file["filename"] for file in page["files"]] == [OLD.filename, built.filename]
        assert page["versions"] == ["1.0", "1.5"]
        assert headers["cache-control"] == "no-cache"
        download(running, OLD)
    if outage == "offline":
        with node(tmp_path, "--index-url", index.url) as running:
            known = {**REFRESH, "If-None-Match": headers["etag"]}
            assert ask(f"{running.simple}demo/", known)[0] == whole


def test_a_node_behind_another_keeps_no_outage_page(tmp_path: Path, index: FixtureIndex) -> None:
    index.add("demo", NEW)
    first, flags = tmp_path / "first", ("--index-url", index.url)
    with node(first, *flags) as running:
        assert len(listed(running)) == 2
        store(running, OLD)
    with ExitStack() as stack:
        with node(first, "--offline") as running:
            port = int(running.url.rpartition(":")[2])
            behind = stack.enter_context(node(tmp_path / "second", "--index-url", running.simple))
            assert listed(behind) == [OLD.filename]
        with node(first, *flags, port=port):
            until(lambda: len(listed(behind)) == 2)


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("installer", INSTALLERS)
def test_the_newest_stored_release_installs_during_an_outage(
    tmp_path: Path, index: FixtureIndex, installer: str
) -> None:
    index.add("demo", NEW)
    home, flags = tmp_path / "home", ("--index-url", index.url)
    with node(home, *flags) as running:
        assert len(listed(running)) == 2
        store(running, OLD)
    index.stop()
    with node(home, *flags, DPIP_PAGE_MAX_AGE="0") as running:
        assert install(installer, running.simple, tmp_path / "project", "demo") == "1.0"


def test_a_dead_link_is_no_outage_of_the_other_files(tmp_path: Path) -> None:
    dead = wheel("dead", "1.0")

    class LinksElsewhere(FixtureIndex):
        def _file_url(self, archive: Archive) -> str:
            url = super()._file_url(archive)
            return f"http://127.0.0.1:1/{dead.filename}" if archive is dead else url

    with (
        LinksElsewhere() as index,
        node(tmp_path, "--index-url", index.url, **expiring(outage=0.1)) as running,
    ):
        index.add("dead", dead)
        index.add("demo", OLD)
        assert running.ask("/simple/dead/").status == running.ask("/simple/demo/").status == 200
        until(lambda: running.ask(f"/files/{dead.sha256}/{dead.filename}").status == 404)
        assert running.ask(f"/files/{OLD.sha256}/{OLD.filename}").body == OLD.content


def test_a_file_without_a_listed_size_is_forwarded_if_it_does_not_fit(
    tmp_path: Path, index: FixtureIndex
) -> None:
    index.switches.sizes = False
    with (
        patch.object(Downloader, "has_room", lambda _self, size: size is None),
        node(tmp_path, "--index-url", index.url) as running,
    ):
        assert listed(running) == [OLD.filename]
        assert running.ask(f"/files/{OLD.sha256}/{OLD.filename}").body == OLD.content
    assert "is forwarded without storing it" in Home(tmp_path).log.read_text()


def test_unavailable_file_is_refused_without_retries(tmp_path: Path, index: FixtureIndex) -> None:
    with node(tmp_path, "--index-url", index.url) as running:
        assert listed(running) == [OLD.filename]
    index.stop()
    with node(tmp_path, "--index-url", index.url, **expiring(outage=0.1)) as running:
        url = f"{running.url}/files/{OLD.sha256}/{OLD.filename}"

        def refusal(url: str) -> tuple[int, str]:
            with pytest.raises(urllib.error.HTTPError) as refused:
                urllib.request.urlopen(url, timeout=30)
            refused.value.close()
            return refused.value.code, refused.value.reason

        # At first, upstream may come back at any moment.
        until(lambda: refusal(url)[0] != 503)
        expected = f"{OLD.filename} is not stored, and upstream does not respond"
        assert refusal(url) == refusal(f"{url}.metadata") == (404, expected)
        refusal(f"{running.simple}other/")
        refusal(url)
        reason = queries.admin(tmp_path).get(REFUSAL, since=0)["refusal"]
        assert reason is not None
        assert "demo" in reason["message"]


def test_resolve_agrees_with_what_installs(tmp_path: Path, index: FixtureIndex) -> None:
    """With `--offline` through a node that is online, and while upstream does not respond."""
    index.add("demo", NEW)
    home = tmp_path / "home"
    environ = {"DPIP_HOME": str(home), "DPIP_CACHE_DIR": str(tmp_path / "cache")}

    def resolved(*options: str) -> str:
        done = dpip("resolve", "-q", "demo", *options, **environ)
        assert done.returncode == 0, done.stderr
        return done.stdout.split()[0]

    with node(home, "--index-url", index.url) as running:
        assert resolved() == "demo==2.0"
        store(running, OLD)
        asked = len(index.requests)
        assert resolved("--offline") == "demo==1.0"
        assert len(index.requests) == asked
        index.add("demo", wheel("demo", "3.0"))
        assert resolved() == "demo==3.0"
    index.stop()
    with node(home, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0"):
        assert resolved("--no-cache") == "demo==1.0"
