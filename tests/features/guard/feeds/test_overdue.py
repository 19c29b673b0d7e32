"""Feeds after a sleep, which moves only the wall clock."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.cache.fakes import Clock
from tests.features.guard.records import record
from tests.lib.clock import WallClock
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, dpip_process, node, node_process
from tests.lib.stand_ins import returning
from tests.lib.wheels import wheel
from tests.servers.teams import versions

from dpip.client.node import queries
from dpip.features.guard.copies.tool_runs import WARNINGS
from dpip.features.guard.feeds.overdue import OverdueFeeds, restart_after_sleep
from dpip.features.guard.service import GuardService

HOUR = 3600.0


def test_requests_wait_once_in_an_outage() -> None:
    feeds, fetches = OverdueFeeds(), list[asyncio.Task[None]]()
    feeds.fetched_at = {"https://me:secret@osv.example/all.zip?key=secret": 100 * HOUR}

    def start_hanging() -> asyncio.Task[None]:
        fetches.append(asyncio.create_task(asyncio.sleep(HOUR)))
        return fetches[-1]

    async def waits_at(hour: float) -> int:
        fetches.clear()
        with patch("time.time", returning(hour * HOUR)):
            await asyncio.gather(feeds.wait(0), feeds.wait(0))
            feeds.note_attempt(was_awaited=False)
        return len(fetches)

    feeds.start_fetch = start_hanging
    expected = {111.9: 0, 112.1: 1, 112.9: 0, 113.7: 0, 160: 1, 160.1: 0}
    assert {hour: asyncio.run(waits_at(hour)) for hour in expected} == expected
    [warning] = feeds.warnings()
    assert ("osv.example" in warning, "secret" in warning) == (True, False)


@pytest.mark.parametrize("ending", ["succeeds", "fails", "hangs"])
def test_a_fetch_begins_again_after_a_sleep(ending: str) -> None:
    starts, clock = [], Clock()
    clock.time = HOUR

    async def fetch() -> None:
        starts.append(clock())
        if len(starts) == 1:
            clock.time = 72 * HOUR
            if ending == "fails":
                raise ConnectionResetError
            if ending == "hangs":
                await asyncio.Event().wait()

    with patch("time.time", clock):
        asyncio.run(restart_after_sleep(fetch))
    assert starts == [HOUR, 72 * HOUR]


@pytest.mark.process
def test_an_offline_node_does_not_wait(tmp_path: Path) -> None:
    (tmp_path / "feed.json").write_text(json.dumps(record("MAL-1", "worm", "1.0")))
    variables: dict[str, Any] = {"DPIP_HOME": str(tmp_path), "DPIP_OSV_FEEDS": "feed.json"}
    with patch("time.time", returning(HOUR)):
        assert dpip("rules", "osv", "update", **variables).returncode == 0
    with (
        patch.object(GuardService, "_load_feeds", lambda _: asyncio.Event().wait()),
        node(tmp_path, "--offline", **variables),
    ):
        assert "MAL-1" in dpip("rules", "explain", "worm==1.0", **variables).stdout
        [warning] = queries.admin(tmp_path).get(WARNINGS, since=0)["feeds"]
        assert "to try again" not in warning


@pytest.fixture
def feed_url(tmp_path: Path) -> Iterator[str]:
    """Serve feed.json. A node would notice the change of a local feed without any clock."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write((tmp_path / "feed.json").read_bytes())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/feed.json"
        server.shutdown()


@pytest.mark.full
def test_malware_that_was_reported_during_sleep_is_blocked(tmp_path: Path, feed_url: str) -> None:
    clock, home, feed = WallClock(tmp_path / "clock"), tmp_path / "home", tmp_path / "feed.json"

    def sleep_and_miss(*malicious: str) -> None:
        feed.write_text(json.dumps(record("MAL-1", "lamp", *malicious)))
        clock.advance(72)

    with FixtureIndex() as index:
        index.add("lamp", *(wheel("lamp", f"{number}.0") for number in (1, 2, 3)))
        variables: dict[str, Any] = {
            "PYTHONPATH": str(clock.folder),
            "DPIP_HOME": str(home),
            "DPIP_OSV_FEEDS": feed_url,
            "PIP_INDEX_URL": index.url,
        }
        sleep_and_miss("9.0")
        with node_process(home, **variables) as running:
            assert versions(running, "lamp") == ["1.0", "2.0", "3.0"]
            sleep_and_miss("3.0")
            assert versions(running, "lamp") == ["1.0", "2.0"]
        sleep_and_miss("2.0", "3.0")
        with node_process(home, **variables) as running:
            assert versions(running, "lamp") == ["1.0"]
            install = ("install", "lamp", "--upgrade", f"--target={tmp_path / 'site'}")
            assert "malware feed" not in dpip_process(*install, **variables).stderr
            feed.write_text("out of order")
            clock.advance(72)
            done = dpip_process(*install, **variables)
            assert "installed lamp-1.0" in done.stdout
            assert f"warning: the malware feed {feed_url} was last fetched 72 h" in done.stderr
            assert "to try again" in done.stderr
