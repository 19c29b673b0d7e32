"""The guard applies to a file that is already stored, by whatever name or address."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.guard.records import ask, command, path_of, record
from tests.features.peers.processes import filenames
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process
BAD = wheel("demo", "1.0")
BY_CID = f"/ipfs/f01551220{BAD.sha256}"


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.switches.serial = None
        fixture.add("demo", BAD)
        yield fixture


@pytest.fixture
def running(tmp_path: Path, index: FixtureIndex) -> Iterator[AnyNode]:
    """A node that has served `BAD`."""
    (tmp_path / "feed").write_text(json.dumps(record("MAL-2026-1", "other", "1.0")))
    with node(
        tmp_path / "home",
        DPIP_INDEX_URL=index.url,
        DPIP_PAGE_MAX_AGE="0",
        DPIP_OSV_FEEDS=str(tmp_path / "feed"),
    ) as process:
        assert filenames(process.url, "demo")
        assert ask(process.url + path_of(BAD))[0] == 200
        yield process


def test_a_blocked_file_is_not_served_under_another_name(running: AnyNode) -> None:
    command(running.home, "block", "demo", "--why", "steals tokens")
    assert ask(f"{running.url}/files/{BAD.sha256}/harmless-2-py3-none-any.whl")[0] == 403


def test_the_gateway_applies_a_new_osv_record(running: AnyNode, tmp_path: Path) -> None:
    (tmp_path / "feed").write_text(json.dumps(record("MAL-2026-2", "demo", "1.0")))
    until(lambda: ask(running.url + path_of(BAD))[0] == 403)
    assert ask(running.url + BY_CID)[0] == 410


def test_the_gateway_applies_a_quarantine(running: AnyNode, index: FixtureIndex) -> None:
    index.status["demo"] = ("quarantined", "malware")
    until(lambda: not filenames(running.url, "demo"))
    until(lambda: ask(running.url + BY_CID)[0] == 410)
