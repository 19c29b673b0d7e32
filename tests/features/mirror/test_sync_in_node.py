"""`dpip mirror sync` and its node: one that it starts, one that is running, and offline."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.contract.make_home import fetch
from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.timeouts import patient
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.simple.asking import monitored, request_for

from dpip.__main__ import main
from dpip.base.errors import DpipError
from dpip.client.node import queries
from dpip.features.mirror import syncing
from dpip.features.mirror.answers import SYNC
from dpip.features.mirror.sync.sync import SyncLimits
from dpip.ipc.admin import AdminStream
from dpip.ipc.process import read_record
from dpip.node.admin.application import answer_admin
from dpip.settings import Settings

pytestmark = pytest.mark.process

DEMO = wheel("demo", "1.0", size=5000)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as opened:
        opened.add("demo", DEMO)
        yield opened


@pytest.fixture
def home(tmp_path: Path, index: FixtureIndex) -> Path:
    command(tmp_path / "home", "mirror", "init", "--allow", "demo", "--index-url", index.url)
    return tmp_path / "home"


def test_an_offline_sync_sends_no_request(
    home: Path, index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    command(home, "config", "set", "offline", "on")
    assert main(["mirror", "sync", "--home", str(home)]) == 2
    assert "offline" in capsys.readouterr().err
    assert index.requests == []


def test_a_sync_takes_files_from_the_fleet(home: Path, index: FixtureIndex, tmp_path: Path) -> None:
    fleet: dict[str, Any] = {"DPIP_PEER_PORT": "0", "DPIP_CLUSTER": "http://127.0.0.1:9"}
    with (
        node(tmp_path / "first", "--index-url", index.url, **fleet) as first,
        node(home, **fleet | {"DPIP_CLUSTER": first.url}) as second,
    ):
        assert fetch(first.url, "demo") == DEMO.content
        until(lambda: queries.health(second.url, home)["peers"])
        index.requests.clear()
        done = command(home, "mirror", "sync", "--json")
        assert (done["complete"], done["round"]["files"]) == (True, 1)
        assert done["round"]["from_peers"] == 1
        assert fetch(second.url, "demo") == DEMO.content
    assert index.count("/packages/") == 0


def test_a_sync_starts_a_node_with_its_index_and_stops_it(home: Path, index: FixtureIndex) -> None:
    with FixtureIndex() as other:
        other.add("demo", DEMO, wheel("demo", "2.0"))
        assert command(home, "mirror", "sync", "--index-url", other.url, "--json")["stored"] == 2
    assert index.requests == []
    assert "ready at" in (home / "node.log").read_text()
    assert read_record(home) is None


def test_a_node_with_other_settings_is_neither_used_nor_stopped(
    home: Path, index: FixtureIndex
) -> None:
    sync, other = ("mirror", "sync", "--home", str(home)), "http://127.0.0.1:9/simple/"
    for flags, argv, code, reason in (
        (["--offline"], [], 2, "while its node is offline"),
        (["--index-url", other], [], 5, f"the node's upstream is {other}"),
        ([], ["--index-url", other], 5, "DPIP_INDEX_URL would change it"),
    ):
        with node(home, *flags):
            done = dpip(*sync, *argv)
            assert (done.returncode, reason in done.stderr) == (code, True), done.stderr
            assert read_record(home) is not None
    assert index.count("/simple/demo") == 0


def test_the_next_sync_finishes_one_whose_node_is_killed(home: Path, index: FixtureIndex) -> None:
    index.switches.status = 503
    with node_process(home) as running:
        settings = Settings(home=home, index_url=index.url, timeouts=patient())
        done, _ = syncing.sync(
            settings, queries.admin(home), limits=SyncLimits(), progress=lambda _: running.kill()
        )
    assert done.problems == ["the node stopped during the sync; the next sync continues it"]
    index.switches.status = None
    with node(home):
        assert command(home, "mirror", "sync", "--json")["complete"]


def test_a_sync_ends_with_its_command() -> None:
    async def endless() -> AsyncIterator[object]:
        try:
            yield {"done": False}
            await asyncio.Event().wait()
        finally:
            ended.append(True)

    async def receive() -> Any:
        await asyncio.sleep(0)
        return messages.pop(0)

    async def send(_: object) -> None:
        pass

    ended: list[bool] = []
    messages = [{"type": "http.request"}, {"type": "http.disconnect"}]
    handlers = {"sync": AdminStream[object]("sync").handled_by(endless)}
    application = monitored(partial(answer_admin, handlers, name="sync"))

    async def main() -> None:
        await application(request_for("/admin/sync", method="POST").scope, receive, send)

    asyncio.run(main())
    assert ended


def test_the_node_reports_the_error_that_ends_a_sync(home: Path) -> None:
    (home / "mirror.toml").unlink()
    with node(home):
        reports = queries.admin(home).stream(SYNC, workers=1, max_wait=0, recheck=0)
        with closing(reports), pytest.raises(DpipError) as raised:
            next(reports)
    assert (raised.value.slug, raised.value.exit_code) == ("no-mirror", 2)
