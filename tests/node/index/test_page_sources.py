"""A node asks only the one source of a name, and the routes may change while it runs."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.wheels import wheel

OURS, STRANGERS = wheel("acme-tool", "1.0"), wheel("acme-tool", "9.9")


@pytest.fixture
def upstream() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("acme-tool", STRANGERS)
        index.add("lamp", wheel("lamp", "1.0"))
        yield index


@pytest.fixture
def running(tmp_path: Path, upstream: FixtureIndex) -> Iterator[LocalNode]:
    with node(tmp_path / "dpip-home", "--index-url", upstream.url) as found:
        yield found


def route(pattern: str, source: str) -> None:
    assert dpip("rules", "route", "set", pattern, source).returncode == 0


def read(url: str) -> Any:
    request = urllib.request.Request(url, headers={"Accept": "application/vnd.pypi.simple.v1+json"})
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.load(response)


def files(running: LocalNode, name: str) -> list[str] | int:
    """Return the files on a page, or the status of the refusal."""
    try:
        return [file["filename"] for file in read(f"{running.simple}{name}/")["files"]]
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


def test_upstream_is_never_asked_for_a_private_name(
    running: LocalNode, upstream: FixtureIndex
) -> None:
    route("acme-*", "private")
    assert files(running, "acme-tool") == 404
    assert upstream.count("/simple/acme-tool") == 0


def test_a_stored_page_counts_only_while_its_source_has_the_name(running: LocalNode) -> None:
    assert files(running, "acme-tool") == [STRANGERS.filename]
    route("acme-tool", "private")
    assert files(running, "acme-tool") == 404
    route("acme-tool", "upstream")
    assert files(running, "acme-tool") == [STRANGERS.filename]


def test_a_routed_name_comes_only_from_its_index(
    running: LocalNode, upstream: FixtureIndex
) -> None:
    with FixtureIndex() as other:
        other.add("acme-tool", OURS)
        route("acme-*", other.url)
        assert files(running, "acme-tool") == [OURS.filename]
        assert files(running, "lamp") == ["lamp-1.0-py3-none-any.whl"]
        assert [each["name"] for each in read(running.simple)["projects"]] == ["acme-tool", "lamp"]
        assert files(running, "acme-absent") == 404
        other.switches.status = 500
        assert files(running, "acme-unknown") == 503
        assert other.count("/simple/lamp") == 0
    assert upstream.count("/simple/acme") == 0
