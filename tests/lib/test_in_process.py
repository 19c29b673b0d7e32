"""What tests rely on in a node that runs inside their process."""

from __future__ import annotations

import asyncio
import logging
import os
from pathlib import Path

import pytest
from tests.features.peers.processes import fetch
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.node.foundation import TRAFFIC_MARK

pytestmark = pytest.mark.process
LAMP = wheel("lamp", "1.0")


def download(running: LocalNode, index: FixtureIndex) -> None:
    index.add("lamp", LAMP)
    fetch(f"{running.simple}lamp/")
    assert fetch(f"{running.url}/files/{LAMP.sha256}/{LAMP.filename}") == LAMP.content


def test_a_node_is_idle_only_after_the_work_that_follows_an_answer(tmp_path: Path) -> None:
    done = []

    async def follow_up(_: object) -> None:
        # Much longer than the client needs to read its answer.
        await asyncio.sleep(0.2)
        done.append(True)

    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url) as running:
        running.node.core.downloader.after_storing(follow_up)
        download(running, index)
        running.wait_until_idle()
        assert done


def test_periodic_tasks_run_when_the_test_says_so(tmp_path: Path) -> None:
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url) as running:
        download(running, index)
        running.run_tasks("usage records")
        assert not running.node.stored.catalog.get_mark(TRAFFIC_MARK)
        running.run_tasks()
        first = running.node.stored.catalog.get_mark(TRAFFIC_MARK)
        assert first

        download(running, index)
        running.schedule_tasks("traffic statistics")
        until(lambda: running.node.stored.catalog.get_mark(TRAFFIC_MARK) != first)


def test_each_node_has_its_own_variables_and_log(tmp_path: Path) -> None:
    with (
        FixtureIndex() as index,
        node(tmp_path / "a", PIP_INDEX_URL=index.url) as online,
        node(tmp_path / "b", "--offline") as offline,
    ):
        assert "PIP_INDEX_URL" not in os.environ
        download(online, index)
        logging.getLogger("dpip").warning("from the test")
    logs = [(each.home / "node.log").read_text() for each in (online, offline)]
    assert [f"ready at {online.url}\n" in log for log in logs] == [True, False]
    assert "from the test" not in "".join(logs)
