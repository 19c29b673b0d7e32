"""An index over the years: updates, a restore of its publisher, and its end."""

from __future__ import annotations

import json
import os
import shutil
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.mirror.syncing import sync_in_running_node
from tests.features.published.following.commands import ask, follow, get, run, sync
from tests.features.published.with_kubo import mounted
from tests.ipfs.kubo import daemon as scratch
from tests.ipfs.kubo.kubo_client import KuboClient
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.mirror import mirror
from dpip.features.published import ipfs_content, own_index, tree
from dpip.features.published.own_index import renew
from dpip.features.published.own_names import IndexBehind
from dpip.ipfs import CID, MemoryBlockstore, car, ipns
from dpip.settings import Settings
from dpip.store.archives.content_store import opened

pytestmark = pytest.mark.process


@pytest.fixture
def upstream(monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        monkeypatch.setenv("DPIP_INDEX_URL", index.url)
        yield index


@pytest.fixture
def home(upstream: FixtureIndex, tmp_path: Path) -> Path:
    """A mirror that will publish itself."""
    run(tmp_path / "mirror", "mirror", "init", "--allow", "demo", "--publish", "team")
    run(tmp_path / "mirror", "config", "set", "share_upstream", "on")
    return tmp_path / "mirror"


@pytest.fixture
def kubo(home: Path, tmp_path: Path) -> Iterator[scratch.Kubo]:
    daemon = scratch.create(programs.require("kubo"), tmp_path / "kubo", Gateway={"NoFetch": True})
    daemon.start()
    try:
        run(home, "config", "set", "kubo", daemon.api)
        yield daemon
    finally:
        daemon.stop()


def restore(home: Path, backup: Path) -> None:
    shutil.rmtree(home)
    run(home, "node", "restore", str(backup))


def test_a_restored_mirror_moves_nobody_back(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path
) -> None:
    name, locked = sync(home)["published"]["name"], wheel("demo", "1.0")
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    follow(tmp_path / "follower", "--only", f"{name}@{kubo.gateway}")
    with node(tmp_path / "follower") as follower, KuboClient(kubo.api) as rpc:

        def is_offered(version: str) -> bool:
            run(follower.home, "index", "refresh", "--wait")
            follower.run_tasks("changes of indexes")
            live = rpc.name_resolve(name, cached=False)
            assert get(f"{kubo.gateway}{live}/demo/{locked.filename}") == locked.content
            assert get(f"{follower.url}/files/{locked.sha256}/{locked.filename}") == locked.content
            page = get(f"{follower.simple}demo/").decode()
            assert locked.sha256 in page
            return f"demo-{version}-" in page

        for version in (f"1.{number}" for number in range(1, 11)):
            upstream.add("demo", wheel("demo", version))
            newest = sync(home)["published"]["root"]
            assert is_offered(version)
        restore(home, backup)
        with node(home) as restored:
            restored.run_tasks("IPFS daemon")
            assert f"a newer version of the index {name}" in str(ask(home, "status"))
        kubo.run("repo", "gc")
        assert f"/ipfs/{mounted(rpc, name)}" == newest
        assert b"demo-1.10-" in get(f"{kubo.gateway}{newest}/demo/index.html")
        assert ask(home, "index", "list")[0]["behind"]
        run(home, "index", "publish", "--key", "team", code=1)
        assert is_offered("1.10")

        upstream.add("demo", wheel("demo", "2.0"))
        assert not sync(home)["published"]["behind"]
        assert is_offered("2.0")
        assert not rpc.is_pinned(CID.parse(newest.removeprefix("/ipfs/")))


def release_now(upstream: FixtureIndex, version: str) -> None:
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    upstream.add("demo", replace(wheel("demo", version), upload_time=now))


def versions(kubo: scratch.Kubo, head: dict, name: str = "demo") -> list[str]:
    return json.loads(get(f"{kubo.gateway}{head['root']}/{name}/index.json"))["versions"]


@pytest.mark.parametrize("with_dependencies", [False, True])
def test_a_restored_mirror_keeps_what_has_come_and_dropped_out_since(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path, with_dependencies: bool
) -> None:
    more = {"latest": 1, "with-dependencies": with_dependencies}
    mirror.write(home, mirror.read(home).table | more)
    sync(home)
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    upstream.add("wick", wheel("wick", "1.0"))
    upstream.add("demo", wheel("demo", "2.0", requires=["wick"]))
    sync(home)
    upstream.add("demo", wheel("demo", "3.0"))
    sync(home)
    restore(home, backup)
    upstream.add("demo", wheel("demo", "4.0"))
    with node(home, DPIP_PAGE_MAX_AGE="0") as restored:
        restored.ask("/simple/demo/")
        head = ask(home, "mirror", "sync")["published"]
    assert versions(kubo, head) == ["1.0", "2.0", "3.0", "4.0"]
    if with_dependencies:
        assert versions(kubo, head, "wick") == ["1.0"]


@pytest.mark.parametrize("blocked", ["1.0", "2.0"])
def test_a_restored_mirror_does_not_publish_what_was_blocked_since(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path, blocked: str
) -> None:
    sync(home)
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    release_now(upstream, "2.0")
    sync(home)
    run(home, *(block := ("block", f"demo=={blocked}", "--why", "malware")))
    newest = sync(home)["published"]["root"]
    restore(home, backup)
    refused = ask(home, "mirror", "sync", code=1)
    assert refused["published"]["root"] == newest
    assert f"has left out demo-{blocked}-" in refused["round"]["problems"][0]
    run(home, *block)
    assert not (head := sync(home)["published"])["behind"]
    assert blocked not in versions(kubo, head)


def test_only_force_publishes_a_withdrawn_file_that_a_client_has_fetched(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path
) -> None:
    first = sync(home)["published"]["root"]
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    release_now(upstream, "2.0")
    sync(home)
    run(home, "block", "demo==2.0", "--why", "malware")
    assert sync(home)["published"]["root"] == first
    restore(home, backup)
    withdrawn = wheel("demo", "2.0")
    with node(home, DPIP_PAGE_MAX_AGE="0") as restored:
        restored.ask("/simple/demo/")
        get(f"{restored.url}/files/{withdrawn.sha256}/{withdrawn.filename}")
        run(home, "block", "wick", "--why", "malware")
        restored.run_tasks("blocks in a mirror's index")
        run(home, "index", "publish", "--key", "team", code=1)
        assert ask(home, "index", "list")[0]["root"] == first
        run(home, "index", "publish", "--key", "team", "--force")
    assert "2.0" in versions(kubo, ask(home, "index", "list")[0])


def test_a_restored_mirror_does_not_drop_a_project_that_was_added_since(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path
) -> None:
    sync(home)
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    upstream.add("wick", wheel("wick", "1.0"))
    mirror.write(home, rules := mirror.read(home).table | {"allow": ["demo", "wick"]})
    sync(home)
    restore(home, backup)
    [problem] = ask(home, "mirror", "sync", code=1)["round"]["problems"]
    assert "the newer index has wick-1.0-" in problem
    mirror.write(home, rules)
    assert versions(kubo, sync(home)["published"], "wick") == ["1.0"]


def test_a_backup_from_before_the_first_publication_goes_on_under_the_same_name(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path
) -> None:
    run(home, "ipfs", "key", "list")
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    head = sync(home)["published"]
    restore(home, backup)
    with node(home) as restored:
        restored.run_tasks("IPFS daemon")
        assert f"a newer version of the index {head['name']}" in str(ask(home, "status"))
    kubo.run("repo", "gc")
    assert versions(kubo, head) == ["1.0"]
    release_now(upstream, "2.0")
    later = sync(home)["published"]
    assert (later["name"], versions(kubo, later)) == (head["name"], ["1.0", "2.0"])


def test_a_restored_mirror_waits_for_its_daemon(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path
) -> None:
    first = sync(home)["published"]
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    release_now(upstream, "2.0")
    sync(home)
    restore(home, backup)
    with patch.dict(os.environ, DPIP_KUBO="http://127.0.0.1:9"), node(home):
        refused = ask(home, "mirror", "sync", code=1)
    assert refused["published"]["sequence"] == first["sequence"]
    with node(home):
        head = ask(home, "mirror", "sync", "--recheck", "1h")["published"]
    assert versions(kubo, head) == ["1.0", "2.0"]


def test_an_index_that_has_ended_without_its_daemon_stays_ended(
    home: Path, kubo: scratch.Kubo
) -> None:
    name = sync(home)["published"]["name"]
    run(home, "config", "unset", "kubo")
    run(home, "index", "remove", name, "--yes")
    run(home, "config", "set", "kubo", kubo.api)
    with node(home) as publisher, KuboClient(kubo.api) as rpc:
        publisher.run_tasks("IPFS daemon")
        assert (ask(home, "index", "list"), mounted(rpc, name)) == ([], None)


def test_a_block_leaves_the_index_when_the_node_starts(home: Path) -> None:
    head = sync(home)["published"]
    run(home, "block", "demo", "--why", "malware")
    with node(home) as publisher:
        publisher.run_tasks("blocks in a mirror's index")
    assert ask(home, "index", "list")[0]["root"] != head["root"]


def test_a_restored_mirror_without_kubo_or_peers_publishes_only_after_a_sync(
    home: Path, upstream: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    upstream.add("demo", wheel("demo", "1.1"))
    old = sync(home)["published"]
    run(home, "node", "backup", str(tmp_path / "backup.tar"))
    upstream.add("demo", wheel("demo", "2.0"))
    sync(home)
    restore(home, tmp_path / "backup.tar")
    run(home, "block", "demo==1.1", "--why", "malware")
    with node(home) as publisher:
        publisher.run_tasks("blocks in a mirror's index")
    run(home, "index", "publish", "--key", "team", code=IndexBehind.exit_code)
    assert "this mirror was restored" in capsys.readouterr().err
    with opened(home) as archives:
        expiry = time.time_ns() + ipns.DEFAULT_LIFETIME
        [renewed] = own_index.renew(Settings(home=home), archives.store, expiry)
    assert renewed.sequence == old["sequence"]
    upstream.switches.status = 503
    with node(home):
        assert "this mirror was restored" in sync_in_running_node(home, upstream)[0].problems[-1]
    upstream.switches.status = None
    run(home, "mirror", "init", "--allow", "demo", "--publish", "team", "--latest", "9")
    assert sync(home)["published"]["root"] != old["root"]


def test_an_expired_record_is_newer_too_until_the_owner_says_otherwise(
    upstream: FixtureIndex, home: Path, kubo: scratch.Kubo, tmp_path: Path
) -> None:
    first = sync(home)["published"]
    run(home, "node", "backup", str(backup := tmp_path / "backup.tar"))
    upstream.add("demo", wheel("demo", "2.0"))
    sync(home)
    last = ask(home, "index", "publish", "--key", "team", "--lifetime", "3s")
    until(lambda: time.time_ns() > ipns.parse_time(last["expires"]))
    restore(home, backup)
    run(home, "index", "publish", "--key", "team", code=1)
    forced = ask(home, "index", "publish", "--key", "team", "--force")
    assert f"/ipfs/{forced['root']}" == first["root"]


@pytest.mark.parametrize("by_key", [False, True], ids=["index remove", "key rm"])
def test_an_index_ends_after_a_question(home: Path, kubo: scratch.Kubo, by_key: bool) -> None:
    head = sync(home)["published"]
    command = ["ipfs", "key", "rm", "team"] if by_key else ["index", "remove", head["name"]]
    run(home, *command, code=2)
    assert [row["name"] for row in ask(home, "index", "list")] == [head["name"]]
    run(home, *command, "--yes")
    assert "published" not in sync(home)
    assert ask(home, "index", "list") == []
    assert head["name"] not in run(home, "store", "pins")
    assert renew(Settings(home=home), MemoryBlockstore(), time.time_ns() * 2) == []
    with KuboClient(kubo.api) as rpc:
        assert mounted(rpc, head["name"]) is None
        assert not rpc.is_pinned(CID.parse(head["root"].removeprefix("/ipfs/")))


def test_the_pins_in_kubo_outlast_the_key_that_names_them(home: Path, kubo: scratch.Kubo) -> None:
    sync(home)
    with KuboClient(kubo.api) as rpc:
        before = rpc.pins()
        run(home, "ipfs", "key", "rm", "self")
        after = rpc.pins()
    assert after.keys() == before.keys()
    assert not {name for name in before.values() if name} & set(after.values())


def test_a_block_leaves_the_index_at_once_and_opens_no_closed_name(
    upstream: FixtureIndex, home: Path, tmp_path: Path
) -> None:
    head, demo = sync(home)["published"], wheel("demo", "1.0")
    with node(home) as publisher:
        follow(tmp_path / "follower", "--only", f"{head['name']}@{publisher.url}")
        with node(tmp_path / "follower") as follower:
            assert demo.sha256 in get(f"{follower.simple}demo/").decode()
            run(home, "block", "demo", "--why", "malware")
            publisher.run_tasks("blocks in a mirror's index")
            assert ask(follower.home, "index", "refresh", "--wait")[0]["root"] != head["root"]
        upstream.requests.clear()
        with node(tmp_path / "follower", DPIP_PAGE_MAX_AGE="0") as follower:
            page = follower.ask("/simple/demo/")
            assert (demo.sha256.encode() in page.body, upstream.count("/simple/demo")) == (False, 0)
            run(follower.home, "index", "remove", head["name"])
            assert demo.sha256 in get(f"{follower.simple}demo/").decode()


def test_a_record_from_a_peer_stops_an_incomplete_mirror_from_publishing(
    home: Path,
) -> None:
    head, settings, now = sync(home)["published"], Settings(home=home), time.time_ns()
    key, expires = ipfs_content.keys(settings).get("team"), now + ipns.DEFAULT_LIFETIME
    newer = ipns.create(key, "/ipfs/bafkqaaa", sequence=head["sequence"] + 1, expires=expires)
    ipfs_content.records(settings).put(key.name, newer.raw, now)
    with patch.dict(os.environ, DPIP_INDEX_URL="http://127.0.0.1:9/simple/"), node(home):
        assert ask(home, "mirror", "sync", code=1)["published"]["behind"]
    assert sync(home)["published"]["root"] == head["root"]


def test_an_index_that_could_not_be_imported_is_not_exported(
    upstream: FixtureIndex, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tree, "MAX_CARRIED_FILES", 1)
    export = ["ipfs", "car", "export", "-o"]
    run(home, *export, str(tmp_path / "one.car"), sync(home)["published"]["root"])
    upstream.add("demo", wheel("demo", "2.0"))
    run(home, *export, str(tmp_path / "two.car"), sync(home)["published"]["root"], code=2)
    assert not (tmp_path / "two.car").exists()


def test_only_all_parts_of_a_car_file_are_pinned(home: Path, tmp_path: Path) -> None:
    root = sync(home)["published"]["root"].removeprefix("/ipfs/")
    run(home, "ipfs", "car", "export", root, "-o", str(tmp_path / "all.car"))
    with (tmp_path / "all.car").open("rb") as file:
        blocks = list(car.read(file))
    for name, part in (("a", blocks[:2]), ("b", blocks[2:])):
        (tmp_path / name).write_bytes(b"".join(car.write([CID.parse(root)], part)))
    other = tmp_path / "other"
    run(other, "ipfs", "car", "import", str(tmp_path / "a"), code=1)
    assert root not in run(other, "store", "pins")
    run(other, "ipfs", "car", "import", str(tmp_path / "a"), str(tmp_path / "b"))
    assert root in run(other, "store", "pins")
