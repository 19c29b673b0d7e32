"""One sync of a home's mirror, by a node inside the test's process."""

from __future__ import annotations

from pathlib import Path

from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node

from dpip import settings
from dpip.client.node import queries
from dpip.features.mirror import syncing
from dpip.features.mirror.dependency_closure import find_closure
from dpip.features.mirror.sync.queue import Coverage
from dpip.features.mirror.sync.sync import SyncLimits, SyncRound


def closure_without_rules(*arguments):
    return find_closure(*arguments, withheld=lambda _name, _files: ())[:2]


def sync(home: Path, index: FixtureIndex) -> tuple[SyncRound, Coverage]:
    """Start a node with this upstream, sync, and stop the node."""
    with node(home, "--index-url", index.url):
        return sync_in_running_node(home, index)


def sync_in_running_node(home: Path, index: FixtureIndex) -> tuple[SyncRound, Coverage]:
    config = settings.load({"home": str(home), "index_url": index.url})
    limits = SyncLimits(max_wait=0.0)
    return syncing.sync(config, queries.admin(home), limits=limits, progress=lambda _: None)
