from __future__ import annotations

import itertools
import json
import threading
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest
from tests.node.nodes import dpip, node
from tests.simple.fixture_index import FixtureIndex, IndexHandler, wheel

from dpip.resolve.closure.protocol import UPSTREAM_PATH

pytestmark = pytest.mark.process


class StuckIndex(FixtureIndex):
    """Answers its first request only after `patience` seconds, or when it is `released`."""

    patience = 60.0

    def handler(self) -> type[IndexHandler]:
        index, numbers = self, itertools.count()
        self.released = threading.Event()

        class Handler(IndexHandler):
            def answer(self) -> None:
                # Only nodes send this header.
                if "Cache-Control" in self.headers and next(numbers) == 0:
                    index.released.wait(index.patience)
                super().answer()

        return Handler


@pytest.fixture
def index() -> Iterator[StuckIndex]:
    with StuckIndex() as index:
        index.add("app", wheel("app", "1.0"))
        yield index
        index.released.set()


def test_the_index_wins_against_a_slow_node(index: StuckIndex, tmp_path: Path) -> None:
    with node(tmp_path / "node", "--index-url", index.url) as slow:
        done = dpip("resolve", "app", "--node", slow.url, DPIP_INDEX_URL=index.url)
        assert "app==1.0" in done.stdout, done.stderr
        assert not any("cache-control" in seen.headers for seen in index.requests)
        index.released.set()


def test_another_index_than_that_of_the_node_is_not_asked(
    index: StuckIndex, tmp_path: Path
) -> None:
    index.patience = 1.0
    with FixtureIndex() as other, node(tmp_path / "node", "--index-url", index.url) as slow:
        done = dpip("resolve", "app", "--node", slow.url, DPIP_INDEX_URL=other.url)
        assert "app==1.0" in done.stdout, done.stderr
        assert other.requests == []


@pytest.mark.parametrize(
    "rule", [("route", "set", "acme", "private"), ("block", "acme", "--why", "malware")]
)
def test_a_node_with_rules_is_not_bypassed(
    index: StuckIndex, tmp_path: Path, rule: tuple[str, ...]
) -> None:
    index.patience = 1.0
    assert dpip(*rule, DPIP_HOME=str(tmp_path / "node")).returncode == 0
    with node(tmp_path / "node", "--index-url", index.url) as slow:
        done = dpip("resolve", "app", "--node", slow.url, DPIP_INDEX_URL=index.url)
        assert "app==1.0" in done.stdout, done.stderr
        assert index.count("/simple/app/") == 1
        with urlopen(slow.url + UPSTREAM_PATH, b"{}") as response:
            assert json.load(response) == ""
