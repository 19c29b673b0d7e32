"""A server's disk is only a cache: a new one has the team's packages, pins and snapshots."""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
import threading
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, LocalNode, dpip, node
from tests.lib.stand_ins import returning
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel
from tests.servers.postgres import dump, restore
from tests.servers.teams import ALONE, BAD_LAMP, LAMP, PostgresTeam, download, get, versions

from dpip.features.servers import team_pins
from dpip.store.bucket import connect

pytestmark = pytest.mark.process
ALWAYS_ASKS: dict[str, Any] = {"DPIP_PAGE_MAX_AGE": "0"}
WAITS = expiring(silent_server=60)
"""For a command whose change must reach the servers that run their tasks by themselves."""
DESK = wheel("desk", "1.0")


def download_through(server: LocalNode, *archives: Archive) -> None:
    for archive in archives:
        assert download(server, archive) == (200, archive.content)
    server.run_tasks("pages in the bucket")


def objects(team: PostgresTeam, prefix: str) -> list[str]:
    return [each["path"] for each in connect(team.archive_url).list(prefix).collect()]


def pip_install(index_url: str, target: Path, requirement: str) -> list[str]:
    command = [sys.executable, "-m", "pip", "install", "--no-cache-dir", "--no-compile"]
    options = ["--index-url", index_url, "--target", str(target)]
    subprocess.run([*command, *options, requirement], check=True, capture_output=True)
    return sorted(path.stem for path in target.glob("*.dist-info"))


# An outage of upstream


@pytest.mark.full_except("with hashes")
@pytest.mark.parametrize("has_hashes", [True, False], ids=["with hashes", "without"])
def test_a_new_server_installs_what_the_bucket_has(
    team: PostgresTeam, tmp_path: Path, has_hashes: bool
) -> None:
    team.index.switches.hashes = has_hashes
    old = team.start("old")
    assert pip_install(old.simple, tmp_path / "before", "lamp==1.0") == ["lamp-1.0"]
    old.stop()
    team.index.switches.status = 503
    assert download(team.start("by-hash"), LAMP) == (200, LAMP.content)
    new = team.start("new")
    assert pip_install(new.simple, tmp_path / "pip", "lamp") == ["lamp-1.0"]
    uv = [str(programs.require("uv")), "pip", "install", "--no-cache", "--python", sys.executable]
    options = ["--index-url", team.start("for-uv").simple, "--target", str(tmp_path / "uv")]
    subprocess.run([*uv, *options, "lamp"], check=True)
    assert get(new, "/simple/acme/")[0] == 503

    team.index.switches.status = None
    assert versions(new, "lamp") == ["1.0", "2.0"]
    assert team.json("new", "status")["alarms"] == []


@pytest.mark.full
def test_a_new_server_does_not_wait_for_an_index_that_hangs(team: PostgresTeam) -> None:
    download_through(team.start("old"), LAMP)
    team.index.switches.delay = 10
    assert versions(team.start("new", **expiring(stored_page=0.2)), "lamp") == ["1.0"]


@pytest.mark.full
def test_a_running_server_gains_the_files_of_the_others(team: PostgresTeam) -> None:
    one, two = team.start("one"), team.start("two", **ALWAYS_ASKS)
    download_through(two, LAMP)
    team.index.add("lamp", newest := wheel("lamp", "3.0"))
    download_through(one, BAD_LAMP, newest)
    team.index.stop()
    team.index.switches.hangs_up = True
    assert versions(two, "lamp") == ["1.0", "2.0", "3.0"]
    assert download(two, newest) == (200, newest.content)


@pytest.mark.full
def test_a_new_member_installs_through_a_new_server(team: PostgresTeam, tmp_path: Path) -> None:
    team.index.switches.etag = False
    download_through(team.start("old"), LAMP)
    new = team.start("new")
    invitation = team.run("new", "invite", "alice", "--url", new.url)
    variables = {"DPIP_TEAM": invitation, **ALWAYS_ASKS}
    with node(tmp_path / "bob", "--index-url", team.index.url, **ALWAYS_ASKS) as bob:
        assert versions(bob, "lamp") == ["1.0", "2.0"]
    team.index.switches.status = 503
    with node(tmp_path / "alice", "--index-url", team.index.url, **variables) as alice:
        assert pip_install(alice.simple, tmp_path / "target", "lamp") == ["lamp-1.0"]
    # A member that has the whole page must not take the other files for deleted.
    with node(tmp_path / "bob", "--index-url", team.index.url, **variables) as bob:
        assert get(bob, "/simple/lamp/")[0] == 200
        assert bob.node.stored.catalog.tombstones("lamp") == []


def test_blocks_and_private_names_apply_to_the_bucket(team: PostgresTeam) -> None:
    old = team.start("old")
    download_through(old, LAMP, BAD_LAMP, team.index.projects["acme"][0])
    team.run("old", "block", "lamp==2.0", "--why", "steals keys")
    team.publish(old)
    old.run_tasks("pages in the bucket")
    team.index.switches.status = 503
    new = team.start("new")
    assert download(new, BAD_LAMP)[0] == 403
    assert download(new, LAMP)[0] == 200
    assert versions(new, "acme") == ["1.0"]
    assert len(objects(team, "pages/acme")) == 1, "the upload has no entry"


def test_a_block_knows_the_projects_of_other_servers(team: PostgresTeam) -> None:
    old = team.start("old")
    download_through(old, LAMP)
    team.publish(old)
    old.stop()
    said = team.attempt("new", "block", "lamp", "acme", "lmap", "--why", "steals keys").stderr
    assert said == "warning: this node does not know lmap; is it misspelt?\n"


@pytest.mark.full_except("release")
@pytest.mark.parametrize("what", ["release", "project", "quarantine"])
def test_what_any_server_has_seen_removed_stays_away(team: PostgresTeam, what: str) -> None:
    old = team.start("old", **ALWAYS_ASKS)
    download_through(old, LAMP, BAD_LAMP)
    if what == "release":
        team.index.projects["lamp"].remove(BAD_LAMP)
    elif what == "project":
        del team.index.projects["lamp"]
    else:
        team.index.status["lamp"] = ("quarantined", "malware")
    observer = team.start("observer")
    get(observer, "/simple/lamp/")
    observer.run_tasks("pages in the bucket")
    team.index.switches.status = 503
    new = team.start("new")
    assert BAD_LAMP.filename.encode() not in get(new, "/simple/lamp/")[1]
    assert download(new, BAD_LAMP)[0] != 200
    assert (download(new, LAMP)[0] == 200) == (what == "release")
    assert BAD_LAMP.filename.encode() not in get(old, "/simple/lamp/")[1]


@pytest.mark.full
def test_a_forged_entry_and_a_removed_archive_are_not_offered(team: PostgresTeam) -> None:
    download_through(team.start("old"), LAMP, BAD_LAMP)
    bucket = connect(team.archive_url)
    bucket.delete(f"{BAD_LAMP.sha256}/archive")  # as a lifecycle rule does
    (key,) = (key for key in objects(team, "pages/lamp") if LAMP.sha256 in key)
    forged = bytes(bucket.get(key).bytes()).replace(b"lamp", b"desk")
    bucket.put(key.replace("lamp", "desk"), forged)
    team.index.switches.status = 503
    new = team.start("new")
    assert versions(new, "lamp") == ["1.0"]
    assert get(new, "/simple/desk/")[0] == 503


@pytest.mark.full
@pytest.mark.parametrize("is_pinned", [False, True], ids=["cached", "pinned"])
def test_packages_that_needed_credentials_stay_for_readers(
    team: PostgresTeam, is_pinned: bool
) -> None:
    old = team.start("old")
    old.node.index.upstream.sharing.note_credentials()
    download_through(old, LAMP)
    if is_pinned:
        team.run("old", "store", "pin", "lamp==1.0")
    team.index.switches.status = 503
    assert (
        download(
            team.start(
                "new", DPIP_PRIVATE_READERS="192.0.2.1/32", DPIP_PUBLIC_SERVICES="public-packages"
            ),
            LAMP,
        )[0]
        == 401
    )


@pytest.mark.full
def test_a_page_from_the_bucket_is_no_way_around_the_cooldown(team: PostgresTeam) -> None:
    team.index.switches.upload_times = False
    download_through(team.start("old"), LAMP)
    team.run("old", "config", "set", "cooldown", "7d")
    team.index.switches.status = 503
    new = team.start("new")
    assert versions(new, "lamp") == []
    team.index.switches.status = None
    assert versions(new, "lamp") == []


# Pins


def pins_of(team: PostgresTeam, home: str) -> list[str]:
    listed = team.json(home, "store", "pins")
    return [pin["filename"] for pin in listed if pin["name"] != "archive"]


@pytest.mark.full_except("after the pin")
@pytest.mark.parametrize("deleted", ["before the pin", "after the pin"])
def test_a_pin_holds_on_every_server(team: PostgresTeam, deleted: str) -> None:
    one, two = (team.start_running(name, **ALWAYS_ASKS) for name in ("one", "two"))
    download_through(one, BAD_LAMP)
    if deleted == "before the pin":
        team.index.projects["lamp"].remove(BAD_LAMP)
        assert versions(one, "lamp") == versions(two, "lamp") == ["1.0"]
        one.run_tasks("pages in the bucket")
    # Only the other server has downloaded the file.
    done = team.attempt("two", "store", "pin", "lamp==2.0", **WAITS)
    assert (done.stdout, done.stderr) == ("Pinned 1 file\n", "")
    if deleted == "after the pin":
        team.index.projects["lamp"].remove(BAD_LAMP)
    connect(team.archive_url).delete(f"{BAD_LAMP.sha256}/archive")  # as a lifecycle rule does
    servers = (one, two, team.start_running("new", **ALWAYS_ASKS))
    for server in servers:
        assert b"deleted from its index" in get(server, "/simple/lamp/")[1]
        assert download(server, BAD_LAMP) == (200, BAD_LAMP.content)
        assert pins_of(team, server.home.name) == [BAD_LAMP.filename]

    assert team.run("new", "store", "unpin", "lamp==2.0", **WAITS) == "Unpinned 1 file"
    for server in (*servers, team.start("newer")):
        assert versions(server, "lamp") == ["1.0"]
        assert pins_of(team, server.home.name) == []
    team.run("new", "store", "verify")


@pytest.mark.full
def test_a_pinned_file_that_upstream_has_deleted_installs_during_an_outage(
    team: PostgresTeam,
) -> None:
    old = team.start("old", **ALWAYS_ASKS)
    download_through(old, BAD_LAMP)
    del team.index.projects["lamp"]
    assert get(old, "/simple/lamp/")[0] == 404
    old.stop()
    team.run("old", "store", "pin", "lamp==2.0")
    team.index.switches.status = 503
    new = team.start("new")
    assert versions(new, "lamp") == ["2.0"]
    assert download(new, BAD_LAMP) == (200, BAD_LAMP.content)


@pytest.mark.full_except("release")
@pytest.mark.parametrize("deleted", ["release", "project"])
def test_a_pin_holds_for_members(team: PostgresTeam, tmp_path: Path, deleted: str) -> None:
    old = team.start("old")
    download_through(old, BAD_LAMP)
    old.stop()
    team.run("old", "store", "pin", "lamp==2.0")
    team.index.projects["lamp"].remove(BAD_LAMP)
    if deleted == "project":
        del team.index.projects["lamp"]
    new = team.start_running("new", **ALWAYS_ASKS)
    invitation = team.run("new", "invite", "alice", "--url", new.url, **WAITS)
    variables: dict[str, Any] = {"DPIP_TEAM": invitation, **ALWAYS_ASKS}
    with node(tmp_path / "alice", "--index-url", team.index.url, **variables) as alice:
        assert pip_install(alice.simple, tmp_path / "target", "lamp==2.0") == ["lamp-2.0"]
        team.run("new", "store", "unpin", "lamp==2.0", **WAITS)
        assert BAD_LAMP.filename.encode() not in get(alice, "/simple/lamp/")[1]


def test_an_earlier_dump_brings_no_pinned_malware_back(team: PostgresTeam) -> None:
    old = team.start("old", **ALWAYS_ASKS)
    download_through(old, BAD_LAMP)
    team.run("old", "store", "pin", "lamp==2.0")
    earlier = dump(team.database_url, team.folder / "team.dump")
    team.index.status["lamp"] = ("quarantined", "malware")
    get(old, "/simple/lamp/")
    old.stop()
    del team.index.projects["lamp"], team.index.status["lamp"]
    restore(team.database_url, earlier, "--clean")
    new = team.start("new")
    assert "recovered: the quarantine of lamp" in team.run("new", "team", "resume")
    new.run_tasks("changes of other servers")
    assert BAD_LAMP.filename.encode() not in get(new, "/simple/lamp/")[1]
    assert download(new, BAD_LAMP)[0] != 200


@pytest.mark.full
def test_gc_deletes_only_the_objects_of_removed_pins(team: PostgresTeam) -> None:
    old = team.start("old")
    download_through(old, LAMP, BAD_LAMP)
    old.stop()
    team.run("old", "store", "pin", "lamp")
    team.run("old", "store", "unpin", "lamp==2.0")
    team.run("old", "store", "gc")
    assert len(objects(team, "uploads/pins")) == 2, "a restore may bring the pin back"
    with patch.object(team_pins, "KEPT_FOR", -60):
        team.run("old", "store", "gc")
    assert objects(team, "uploads/pins") == [f"uploads/pins/{LAMP.sha256}/archive"]


@pytest.mark.full
def test_pinning_again_repairs_the_bucket(team: PostgresTeam) -> None:
    old = team.start("old")
    download_through(old, LAMP)
    old.stop()
    team.run("old", "store", "pin", "lamp")
    connect(team.archive_url).delete(f"uploads/pins/{LAMP.sha256}/archive")
    team.run("old", "store", "pin", "lamp")
    assert objects(team, "uploads/pins") == [f"uploads/pins/{LAMP.sha256}/archive"]


def test_a_server_that_lacks_a_pin_is_not_ok(team: PostgresTeam) -> None:
    old = team.start("old")
    download_through(old, LAMP)
    old.stop()
    (root,) = team.json("old", "store", "pin", "lamp")["pinned"]
    for prefix in ("", "uploads/pins/"):
        connect(team.archive_url).delete(f"{prefix}{LAMP.sha256}/archive")
    new = team.start_running("new")
    assert versions(new, "lamp") == ["1.0", "2.0"]
    status = team.run("new", "status")
    assert "status: degraded" in status
    assert f"({root}: the bucket has lost {LAMP.filename})" in status
    # It may have the last copy of the pin.
    with tarfile.open(earlier := team.folder / "earlier.tar", "w") as backup:
        backup.addfile(tarfile.TarInfo("state.db"))
    assert "would lack a pin" in team.attempt("job", "node", "backup", str(earlier)).stderr
    team.run("new", "store", "unpin", root, **WAITS)
    assert team.json("new", "status")["status"] == "ok"


# Snapshots


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    """A file with desk, which upstream lacks."""
    (tmp_path / "requirements.txt").write_text("desk")
    with FixtureIndex() as index, node(tmp_path / "maker", "--index-url", index.url):
        index.add("desk", DESK)
        argv = ("snapshot", "create", str(tmp_path / "requirements.txt"), "-o")
        variables = {"DPIP_HOME": str(tmp_path / "maker"), "DPIP_INDEX_URL": index.url}
        done = dpip(*argv, str(tmp_path / "desk.car"), **variables)
        assert done.returncode == 0, done.stderr
    return tmp_path / "desk.car"


def has_desk(server: AnyNode) -> bool:
    return get(server, "/simple/desk/")[0] == 200 and download(server, DESK) == (200, DESK.content)


@pytest.mark.full
def test_a_snapshot_is_imported_once_for_all_servers_and_members(
    team: PostgresTeam, snapshot: Path, tmp_path: Path
) -> None:
    team.index.stop()
    one, two = team.start_running("one"), team.start_running("two")
    invitation = team.run("two", "invite", "alice", "--url", two.url, **WAITS)
    with node(tmp_path / "alice", "--index-url", team.index.url, DPIP_TEAM=invitation) as alice:
        assert not has_desk(alice)
        root = team.run("one", "snapshot", "use", str(snapshot), **WAITS)
        assert has_desk(one)
        one.stop()
        assert has_desk(two)
        until(lambda: has_desk(alice))
    new = team.start_running("new")
    assert has_desk(new)
    assert team.json("new", "status")["status"] == "ok"
    assert team.json("new", "snapshot", "list")[0]["file_count"] == 1

    team.run("new", "snapshot", "remove", root, **WAITS)
    for server in (two, new, team.start("one")):
        assert get(server, "/simple/")[0] == 200
        assert server.node.index.snapshot_roots == ()
        assert not has_desk(server)
        assert team.json(server.home.name, "snapshot", "list") == []
        assert pins_of(team, server.home.name) == []


@pytest.mark.full
def test_a_snapshot_does_not_hide_an_outage(team: PostgresTeam, snapshot: Path) -> None:
    team.run("old", "snapshot", "use", str(snapshot))
    old = team.start("old", **ALWAYS_ASKS)
    download_through(old, LAMP)
    team.index.stop()
    team.index.switches.hangs_up = True
    for server in (old, team.start("new")):
        assert versions(server, "lamp") == ["1.0"]
        assert b'dpip_problem{part="upstream"} 1' in get(server, "/metrics")[1]


@pytest.mark.full
def test_a_closed_snapshot_hides_upstream_on_every_server(
    team: PostgresTeam, snapshot: Path
) -> None:
    team.index.add("desk", wheel("desk", "99.0"))
    two = team.start_running("two")
    assert versions(two, "desk") == ["99.0"]
    team.run("one", "snapshot", "use", "--only", str(snapshot), **WAITS)
    assert versions(two, "desk") == versions(team.start("new"), "desk") == ["1.0"]


@pytest.mark.full
def test_a_new_server_is_not_ready_until_it_has_the_snapshots(
    team: PostgresTeam, snapshot: Path
) -> None:
    team.run("one", "snapshot", "use", str(snapshot))
    may_fetch, fetch = threading.Event(), team_pins.TeamPins.fetch

    def slowly(*arguments: Any, **options: Any) -> Any:
        may_fetch.wait()
        return fetch(*arguments, **options)

    with (
        patch.object(team_pins.TeamPins, "fetch", slowly),
        patch("dpip.features.servers.pin_follower.PATIENCE", 0),
    ):
        new = team.start("new")
        try:
            assert get(new, "/readyz/database")[0] == get(new, "/simple/desk/")[0] == 503
        finally:
            may_fetch.set()
        until(lambda: get(new, "/readyz/database")[0] == 200)
    assert has_desk(new)


@pytest.mark.full
def test_the_pins_and_snapshots_of_a_single_server_move_with_it(
    blank: PostgresTeam, snapshot: Path
) -> None:
    alone = blank.start("one", **ALONE)
    assert download(alone, LAMP)[0] == 200
    alone.stop()
    blank.run("one", "store", "pin", "lamp", **ALONE)
    blank.run("one", "snapshot", "use", str(snapshot), **ALONE)
    blank.run("one", "node", "migrate")
    new = blank.start("new")
    assert has_desk(new)
    assert LAMP.filename in pins_of(blank, "new")


def test_a_backup_from_an_empty_home_has_the_pins_and_snapshots(
    team: PostgresTeam, snapshot: Path, tmp_path: Path
) -> None:
    team.run("one", "snapshot", "use", str(snapshot))
    team.run("job", "node", "backup", str(tmp_path / "team.tar"))
    team.run("restored", "node", "restore", str(tmp_path / "team.tar"), **ALONE)
    assert has_desk(team.start("restored", **ALONE))
    team.run("restored", "store", "verify", **ALONE)


@pytest.mark.full
def test_an_earlier_dump_lists_a_snapshot_as_lost_and_keeps_its_files(
    team: PostgresTeam, snapshot: Path
) -> None:
    earlier = dump(team.database_url, team.folder / "team.dump")
    root = team.run("one", "snapshot", "use", str(snapshot))
    server = team.start("one")
    assert has_desk(server)
    restore(team.database_url, earlier, "--clean")
    server.run_tasks("changes of other servers")
    assert f"still missing: using the snapshot or index {root}" in team.run("one", "team", "resume")
    server.run_tasks("changes of other servers", "pins of the team", "pins of this server")
    team.run("one", "snapshot", "use", root)
    assert has_desk(team.start("new"))


@pytest.mark.full
def test_a_slow_import_does_not_undo_what_another_server_has_followed(
    team: PostgresTeam, snapshot: Path
) -> None:
    other, share = "bafkqaaa", team_pins.TeamPins.share

    def meanwhile(*arguments: Any, **options: Any) -> None:
        team.run("two", "index", "use", other)
        share(*arguments, **options)

    with patch.object(team_pins.TeamPins, "share", meanwhile):
        root = team.run("one", "snapshot", "use", str(snapshot))
    assert team.json("one", "config", "get", "followed_indexes") == [other, root]


def test_two_sets_of_rules_never_have_one_serial(team: PostgresTeam, snapshot: Path) -> None:
    """Only a server that cannot reach upstream tells members of the snapshots."""
    team.run("one", "snapshot", "use", str(snapshot))
    connected = team.start("connected")
    team.run("connected", "invite", "alice", "--url", connected.url)
    assert versions(connected, "lamp")
    closed = team.start("closed", DPIP_INDEX_URL="http://127.0.0.1:1/simple/")
    sent: dict[int, set[tuple[str, ...]]] = {}
    for server in (connected, closed) * 3:
        server.run_tasks("changes of other servers", "servers of the team")
        issue = server.node.features.team.as_server._issuer._issue
        assert issue is not None
        sent.setdefault(issue.receipt.serial, set()).add(issue.rules.snapshots)
    assert all(len(rules) == 1 for rules in sent.values())
    assert (len(sent), sent[max(sent)]) == (3, {()})


@pytest.mark.full
def test_what_stays_with_one_server_says_so(team: PostgresTeam) -> None:
    for argv in (("mirror", "init", "--allow=lamp"), ("index", "publish")):
        assert "belongs to this server alone" in team.attempt("one", *argv).stderr


def test_a_new_container_with_the_same_volume_is_the_same_server(team: PostgresTeam) -> None:
    # The first cannot take itself off the list, as when it is killed.
    with (
        patch("socket.gethostname", lambda: "3f9c1a"),
        patch("dpip.features.servers.postgres.servers.remove", returning(None)),
    ):
        earlier = team.start("one")
        earlier.run_tasks("watermark")
        earlier.stop()
    team.start("two").run_tasks("watermark")
    assert "3f9c1a" in team.run("two", "team")
    team.start("one").run_tasks("watermark")
    assert "3f9c1a" not in team.run("two", "team")
    assert len(team.json("two", "team")["servers"]) == 2


def test_the_json_api_finds_an_upload_of_another_server(team: PostgresTeam) -> None:
    one, two = team.start("one"), team.start("two")
    secret = team.publish(one)
    _, answer = get(two, "/pypi/acme/json", secret)
    assert "is not stored here" not in (two.home / "node.log").read_text()
    assert "project_urls" in json.loads(answer)["info"], "it has read the wheel's metadata"
