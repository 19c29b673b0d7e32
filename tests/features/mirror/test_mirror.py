"""A sync as `dpip mirror sync` builds it, against an upstream with a changelog."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.features.mirror.syncing import sync, sync_in_running_node
from tests.features.peers.processes import fetch
from tests.node.nodes import AnyNode, node
from tests.simple.fixture_index import Archive, FixtureIndex, Switches, wheel
from tests.waiting import until

from dpip.features.mirror import mirror
from dpip.store.databases import Databases

pytestmark = pytest.mark.process

BOMB = b"""<?xml version='1.0'?><!DOCTYPE b [<!ENTITY a "aaaaaaaaaa"><!ENTITY b "&a;&a;&a;">]>
<methodResponse><params><param><value>&b;</value></param></params></methodResponse>"""


def upstream() -> FixtureIndex:
    index = FixtureIndex(Switches(serial=None, changelog=[("thing", "1.0", 1, "new release", 5)]))
    index.add("thing", wheel("thing", "1.0"))
    index.add("other", wheel("other", "1.0"))
    return index


def release(index: FixtureIndex, version: str, serial: int) -> None:
    index.add("thing", wheel("thing", version))
    assert index.switches.changelog is not None
    index.switches.changelog.append(("Thing", version, serial, "new release", serial))


def test_only_what_the_changelog_names_is_asked_for(tmp_path: Path) -> None:
    mirror.write(tmp_path, {})
    with upstream() as index:
        assert sync(tmp_path, index)[0].read == "root list"
        release(index, "2.0", 7)
        release(index, "3.0", 8)
        before = len(index.requests)
        done, covered = sync(tmp_path, index)
        assert (done.read, done.done, done.files) == ("changelog", 1, 2)
        assert (covered.complete, covered.serial) == (True, 8)
        asked = {seen.path for seen in index.requests[before:]}
        assert asked == {
            "/pypi", "/simple/thing/",
            "/packages/thing-2.0-py3-none-any.whl", "/packages/thing-3.0-py3-none-any.whl",
        }  # fmt: skip


@pytest.mark.parametrize("answer", [BOMB, b"", b"<html>", b"<methodResponse/>"])
def test_a_hostile_changelog_is_ignored(tmp_path: Path, answer: bytes) -> None:
    mirror.write(tmp_path, {})
    with upstream() as index:
        sync(tmp_path, index)
        release(index, "2.0", 7)
        index.switches.changelog_answer = answer
        done, covered = sync(tmp_path, index)
        assert (done.read, done.files, done.problems) == ("root list", 1, [])
        assert covered.complete


@pytest.mark.parametrize("rules", [{"changelog": False}, {"changelog": False, "allow": ["thing"]}])
def test_the_changelog_can_be_disabled(tmp_path: Path, rules: dict[str, Any]) -> None:
    mirror.write(tmp_path, rules)
    with upstream() as index:
        for _ in range(2):
            read = sync(tmp_path, index)[0].read
        assert read == ("pages" if "allow" in rules else "root list")
        assert not index.count("/pypi")


@pytest.fixture
def beside(tmp_path: Path) -> Iterator[tuple[AnyNode, FixtureIndex, Archive]]:
    """Yield a node with a file, while the node of a home `b` knows it as a peer."""
    made = wheel("thing", "1.0", size=200_000)
    with FixtureIndex() as index:
        index.add("thing", made)
        flags = ("--index-url", index.url)
        with node(tmp_path / "a", *flags) as a:
            fetch(f"{a.url}/simple/thing/")
            assert fetch(f"{a.url}/files/{made.sha256}/{made.filename}") == made.content
            with node(tmp_path / "b", *flags, "--first-contact", a.url) as b:
                until(lambda: json.loads(fetch(f"{b.url}/healthz"))["peers"])
                index.requests.clear()
                mirror.write(tmp_path / "b", {})
                yield a, index, made


def test_a_sync_downloads_from_peers(
    tmp_path: Path, beside: tuple[AnyNode, FixtureIndex, Archive]
) -> None:
    _, index, made = beside
    done, covered = sync_in_running_node(tmp_path / "b", index)
    assert covered.complete
    assert (done.files, done.from_peers, done.bytes) == (1, 1, len(made.content))
    assert index.count("/packages/") == 0


def test_a_sync_is_complete_despite_a_lying_peer(
    tmp_path: Path, beside: tuple[AnyNode, FixtureIndex, Archive]
) -> None:
    a, index, made = beside
    [held] = (a.home / "archives" / "whole").glob(f"*/{made.sha256}/*")
    held.write_bytes(made.content[:-1] + b"x")
    done, covered = sync_in_running_node(tmp_path / "b", index)
    assert covered.complete
    assert (done.files, done.from_peers) == (1, 0)
    [kept] = (tmp_path / "b" / "archives" / "whole").glob(f"*/{made.sha256}/*")
    assert kept.read_bytes() == made.content


def test_a_sync_is_complete_despite_an_unreachable_peer(
    tmp_path: Path, beside: tuple[AnyNode, FixtureIndex, Archive]
) -> None:
    a, index, _ = beside
    a.stop()
    done, covered = sync_in_running_node(tmp_path / "b", index)
    assert covered.complete
    assert (done.files, done.from_peers) == (1, 0)


def test_a_sync_does_not_ask_for_a_private_name(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        databases.state.set_route("thing", "private")
    mirror.write(tmp_path, {})
    with upstream() as index:
        done, _ = sync(tmp_path, index)
        assert done.files == 1
        assert index.count("/simple/thing/") == 0


def test_new_configuration_keeps_the_comments_of_the_file(tmp_path: Path) -> None:
    path = tmp_path / "mirror.toml"
    path.write_text("# Office\n[mirror]\nallow = ['a']  # for CI\nlatest = 1\n")
    table = {"allow": ["a"], "deny": ["*🐍*"], "versions": {"a": ">1"}, "sdists": False}
    mirror.write(tmp_path, table)
    assert path.read_text("utf-8").startswith("# Office\n[mirror]\nallow = ['a']  # for CI\n")
    assert mirror.read(tmp_path).table == table


@pytest.mark.parametrize("text", ["[mirror", "mirror = 1", "[other]"])
def test_new_configuration_replaces_an_invalid_file(tmp_path: Path, text: str) -> None:
    (tmp_path / "mirror.toml").write_text(text)
    mirror.write(tmp_path, {"latest": 1})
    assert mirror.read(tmp_path).table == {"latest": 1}
