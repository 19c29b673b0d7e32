"""What a mirror of a whole index needs: a node that answers during a sync, and no chunks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.features.mirror.sync import due, plan
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.simple.model import ProjectEntry
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases


def test_the_list_is_compared_outside_the_event_loop(tmp_path: Path) -> None:
    async def projects() -> AsyncIterator[ProjectEntry]:
        for number in range(2500):
            yield ProjectEntry(f"project-{number}", number)

    def compare(*arguments: Any, **options: Any) -> Iterator[due.SyncItem]:
        with pytest.raises(RuntimeError, match="no running event loop"):
            asyncio.get_running_loop()
        yield from due.compare(*arguments, **options)

    with Databases(tmp_path) as databases, patch.object(plan, "compare", compare):
        asyncio.run(plan.queue_changes(databases.catalog, projects(), bool, now=1.0, recheck=0))
        assert SyncQueue(databases.catalog).counts()["due"] == 2500


@pytest.mark.process
@pytest.mark.parametrize("deduplicate", ["on", "off"])
def test_splitting_can_be_turned_off(tmp_path: Path, deduplicate: str) -> None:
    lamp = wheel("lamp", "1.0")
    (tmp_path / "mirror.toml").write_text('[mirror]\nallow = ["lamp"]\npublish = "self"\n')
    dpip("config", "set", "deduplicate", deduplicate, "--home", str(tmp_path))
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url):
        index.add("lamp", lamp)
        done = dpip("mirror", "sync", "--home", str(tmp_path))
        assert done.returncode == 0, done.stderr
    with opened(tmp_path) as archives:
        [stored] = archives.listing()
    assert (stored.recipe is not None) == (deduplicate == "on")
