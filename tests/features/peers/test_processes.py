from __future__ import annotations

import json
import random
from pathlib import Path

import pytest
from tests.features.peers.processes import fetch, filenames, page, rid
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.stand_ins import recorded_calls
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

from dpip.base.units import format_size
from dpip.features.peers.events.handlers import EventHandlers
from dpip.features.peers.events.rids import PypiProject
from dpip.store.archives.content_store import opened

pytestmark = pytest.mark.process


@pytest.mark.full
def test_node_without_upstream_serves_events_of_a_trusted_node(tmp_path: Path) -> None:
    with (
        FixtureIndex() as index,
        node_process(tmp_path / "a", "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as a,
    ):
        index.add("demo", wheel("demo", "1.0"))
        flags = ("--offline", "--first-contact", a.url)
        with node_process(tmp_path / "b", *flags, DPIP_TRUSTED_NODES=rid(a.url)) as b:
            assert filenames(a.url, "demo") == ["demo-1.0-py3-none-any.whl"]
            until(lambda: filenames(b.url, "demo") == ["demo-1.0-py3-none-any.whl"])
            index.add("demo", wheel("demo", "2.0"))
            assert len(filenames(a.url, "demo")) == 2
            until(lambda: len(filenames(b.url, "demo")) == 2)
            b.kill()
        del index.projects["demo"]
        assert filenames(a.url, "demo") == []
        with node_process(tmp_path / "b", *flags, DPIP_TRUSTED_NODES=rid(a.url)) as b:
            until(lambda: filenames(b.url, "demo") == [])


def test_untrusted_node_changes_nothing(tmp_path: Path) -> None:
    with (
        recorded_calls(EventHandlers, "_pass_hint") as passed_on,
        FixtureIndex() as index,
        node(tmp_path / "a", "--index-url", index.url) as a,
        node(tmp_path / "b", "--offline", "--first-contact", a.url) as b,
        node(
            tmp_path / "c", "--offline", "--first-contact", a.url, DPIP_TRUSTED_NODES=rid(a.url)
        ) as c,
    ):
        index.add("demo", wheel("demo", "1.0"))
        assert filenames(a.url, "demo")
        until(lambda: filenames(c.url, "demo"))
        # Only `b` takes the events for hints. Those of the files came before that of the project.
        project = PypiProject("demo")
        until(lambda: any(call[1].rid == project for call in passed_on))
        assert filenames(b.url, "demo") == []


def test_node_trusted_later_sends_earlier_events(tmp_path: Path) -> None:
    with FixtureIndex() as index, node(tmp_path / "a", "--index-url", index.url) as a:
        index.add("demo", wheel("demo", "1.0"))
        assert filenames(a.url, "demo")
        flags = ("--offline", "--first-contact", a.url)
        with node(tmp_path / "b", *flags) as b:
            until(lambda: json.loads(fetch(f"{b.url}/healthz"))["peers"])
            assert filenames(b.url, "demo") == []
        with node(tmp_path / "b", *flags, DPIP_TRUSTED_NODES=rid(a.url)) as b:
            until(lambda: filenames(b.url, "demo"))


def test_install_from_peers_without_upstream(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0", size=300_000)
    with FixtureIndex() as index:
        index.add("demo", archive)
        with node(tmp_path / "a", "--index-url", index.url) as a:
            link = page(a.url, "demo")
            assert link is not None
            path = link["files"][0]["url"].removeprefix("../../")
            # As an installer does. A node opens no archive for a peer.
            assert fetch(f"{a.url}/{path}.metadata") == archive.metadata
            assert fetch(f"{a.url}/{path}") == archive.content
            index.stop()
            flags = ("--offline", "--first-contact", a.url)
            with node(tmp_path / "b", *flags, DPIP_TRUSTED_NODES=rid(a.url)) as b:
                until(lambda: filenames(b.url, "demo"))
                assert fetch(f"{b.url}/{path}.metadata") == archive.metadata
                health = json.loads(fetch(f"{b.url}/healthz"))
                assert health["files_from_peers"] == 0, "no wheel is downloaded for its metadata"
                assert fetch(f"{b.url}/{path}") == archive.content
                health = json.loads(fetch(f"{b.url}/healthz"))
                assert health["files_from_peers"] == 1
                assert health["bytes_from_peers"] == len(archive.content)


def test_offline_node_lists_the_files_of_its_peers(tmp_path: Path) -> None:
    old, new = wheel("demo", "1.0"), wheel("demo", "2.0")
    with FixtureIndex() as index:
        index.add("demo", old, new)
        with node(tmp_path / "a", "--index-url", index.url) as a:
            assert _get(a.url, old) == old.content
            flags = ("--offline", "--first-contact", a.url)
            with node(tmp_path / "b", *flags, DPIP_TRUSTED_NODES=rid(a.url)) as b:
                until(lambda: filenames(b.url, "demo") == [old.filename])
                assert _get(b.url, old) == old.content


def test_files_from_peers_are_stored_and_counted(
    tmp_path: Path,
) -> None:
    archive = wheel("demo", "1.0", size=300_000)
    with FixtureIndex() as index:
        index.add("demo", archive)
        with node(tmp_path / "a", "--index-url", index.url) as a:
            assert _get(a.url, archive) == archive.content
            flags = ("--index-url", index.url, "--first-contact", a.url)
            with node(tmp_path / "b", *flags) as b:
                until(lambda: json.loads(fetch(f"{b.url}/healthz"))["peers"])
                assert filenames(b.url, "demo")
                index.switches.status = 503  # `stop` would leave the node's connection open
                assert _get(b.url, archive) == archive.content
            with node(tmp_path / "b", *flags) as b:
                health = json.loads(fetch(f"{b.url}/healthz"))
                metrics = fetch(f"{b.url}/metrics").decode()
                said = dpip("status", "--json", "--home", str(tmp_path / "b"))
                text = dpip("status", "--home", str(tmp_path / "b")).stdout
    assert health["bytes_from_peers"] == len(archive.content)
    assert f"dpip_peer_received_bytes {float(len(archive.content))}" in metrics
    assert json.loads(said.stdout)["bytes_from_peers"] == len(archive.content)
    assert f"from peers: 1 file, {format_size(len(archive.content))} (" in text


def test_next_release_only_transfers_changed_blocks(tmp_path: Path) -> None:
    words = random.Random(7)
    text = {f"demo/part{n}.py": _prose(words, 60_000) for n in range(12)}
    releases = [
        wheel("demo", "1.0", files=text),
        wheel("demo", "2.0", files={**text, "demo/part3.py": _prose(words, 60_000)}),
    ]
    with FixtureIndex() as index:
        index.add("demo", *releases)
        with node(tmp_path / "a", "--index-url", index.url) as a:
            for archive in releases:
                assert _get(a.url, archive) == archive.content
                _take_apart(tmp_path / "a", archive)
            with node(tmp_path / "b", "--index-url", index.url) as b:
                assert filenames(b.url, "demo")
                assert _get(b.url, releases[0]) == releases[0].content
                _take_apart(tmp_path / "b", releases[0])
            flags = ("--offline", "--first-contact", a.url)
            with node(tmp_path / "b", *flags, DPIP_TRUSTED_NODES=rid(a.url)) as b:
                until(lambda: json.loads(fetch(f"{b.url}/healthz"))["peers"])
                assert _get(b.url, releases[1]) == releases[1].content
                health = json.loads(fetch(f"{b.url}/healthz"))
    assert health["bytes_from_peers"] == len(releases[1].content)
    assert health["peer_bytes_received"] < 0.35 * len(releases[1].content)
    assert health["bytes_from_deltas"] == len(releases[1].content)
    assert health["bytes_saved_by_deltas"] > 0.65 * len(releases[1].content)


def _prose(words: random.Random, size: int) -> bytes:
    return " ".join(f"{words.getrandbits(24):x}" for _ in range(size // 7)).encode()


def _get(url: str, archive: Archive) -> bytes:
    page(url, "demo")
    return fetch(f"{url}/files/{archive.sha256}/{archive.filename}")


def _take_apart(home: Path, archive: Archive) -> None:
    with opened(home) as archives:
        archives.add(archive.sha256)
