"""The fixtures that every test can ask for. A file or a folder may replace them with its own."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

# Each fixture imports what it needs, because the tests of `ipfs/` also run without dpip.
if TYPE_CHECKING:
    from tests.lib.fixture_index import FixtureIndex
    from tests.lib.machine import Machine
    from tests.lib.nodes import LocalNode
    from tests.lib.team import Team


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    """An empty package index."""
    from tests.lib.fixture_index import FixtureIndex

    with FixtureIndex() as started:
        yield started


@pytest.fixture
def machine(tmp_path: Path, index: FixtureIndex) -> Iterator[Machine]:
    """A machine on which pip and dpip use `index`, with an empty and active environment."""
    from tests.lib.machine import Machine

    made = Machine.create(tmp_path / "user", PIP_INDEX_URL=index.url)
    made.create_environment(activate=True)
    yield made
    made.stop_node()


@pytest.fixture
def running_node(tmp_path: Path, index: FixtureIndex) -> Iterator[LocalNode]:
    """A node whose upstream is `index`. The commands of `nodes.dpip` have its data directory."""
    from tests.lib.nodes import node

    with node(tmp_path / "dpip-home", "--index-url", index.url) as running:
        yield running


@pytest.fixture
def team(tmp_path: Path) -> Iterator[Team]:
    """A team with the running nodes "server" and "alice", who has joined."""
    from tests.lib.team import Team

    with Team(tmp_path) as made:
        made.start("server")
        made.add_member("alice")
        yield made
