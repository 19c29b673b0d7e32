"""What is done on one server applies on the others when it returns. No test here waits for that."""

from __future__ import annotations

import http.client
import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from typing import Any
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from tests.lib.nodes import AnyNode
from tests.lib.stand_ins import recorded_calls, returning
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.servers.teams import ACME, ALONE, BAD_LAMP, LAMP, PostgresTeam, download, get, versions

from dpip.features.guard.feeds.advisories import copy_of
from dpip.features.private.packages import PrivatePackages
from dpip.features.servers.team_bucket import TeamBucket
from dpip.features.team.stored_rules import RulesOutdated, Teams
from dpip.store.archives.uploads import UploadStore
from dpip.store.bucket import connect
from dpip.store.feed_times import last_fetch
from dpip.store.state.state import State

pytestmark = pytest.mark.process
FOR_TOKENS_ONLY: dict[str, Any] = {
    "DPIP_PRIVATE_READERS": "192.0.2.1/32",
    "DPIP_PUBLIC_SERVICES": "public-packages",
}


@pytest.mark.promise(name="signed-rules")
def test_an_upload_takes_its_name_on_every_server(team: PostgresTeam) -> None:
    one, two = team.start("one"), team.start("two", **FOR_TOKENS_ONLY)
    assert versions(two, "acme") == ["99.0"]
    secret = team.publish(one)
    assert download(two, ACME)[0] == 404
    assert download(two, ACME, secret) == (200, ACME.content)
    assert download(two, ACME)[0] == get(two, "/simple/acme/")[0] == 404
    assert get(two, f"/files/{ACME.sha256}/{ACME.filename}.metadata", secret)[0] == 200
    assert versions(two, "acme", secret) == ["1.0"]
    assert upload(one, secret, wheel("acme", "1.1"))[0] == 200
    assert versions(two, "acme", secret) == ["1.0", "1.1"]
    team.run("one", "private", "yank", ACME.filename, "--reason", "100% broken?")
    assert b"100% broken?" in get(two, "/simple/acme/", secret)[1]


def test_a_server_without_upstream_offers_the_uploads_of_another(team: PostgresTeam) -> None:
    team.publish(team.start("one"))
    closed = team.start("two", DPIP_OFFLINE="on")
    assert versions(closed, "acme") == ["1.0"]
    assert download(closed, ACME) == (200, ACME.content)


@pytest.mark.promise(name="signed-rules")
def test_blocks_routes_and_revocations_need_no_node(team: PostgresTeam) -> None:
    server = team.start("one")
    secret = team.run("laptop", "private", "token", "add", "alice")
    assert versions(server, "lamp", secret) == ["1.0", "2.0"]
    team.run("laptop", "block", "lamp==2.0", "--why", "steals keys")
    assert download(server, BAD_LAMP)[0] == 403
    team.run("laptop", "rules", "route", "set", "acme", "private")
    assert get(server, "/simple/acme/")[0] == 404
    team.run("laptop", "private", "token", "remove", "alice")
    assert get(server, "/simple/lamp/", secret)[0] == 401


def test_of_two_uploads_under_one_name_one_wins(team: PostgresTeam) -> None:
    servers = [team.start("one"), team.start("two")]
    secret = team.publish(servers[0])
    for version in ("2.0", "3.0", "4.0"):
        rivals = [wheel("acme", version, files={"a.py": text}) for text in (b"a", b"b")]
        with ThreadPoolExecutor() as threads:
            results = [status for status, _ in threads.map(upload, servers, [secret] * 2, rivals)]
        assert sorted(results) == [200, 400]
        winner, loser = rivals[results.index(200)], rivals[results.index(400)]
        for server in servers:
            assert download(server, winner) == (200, winner.content)
            assert download(server, loser)[0] == 404


def test_neither_gc_nor_the_loss_of_all_homes_loses_anything(team: PostgresTeam) -> None:
    one, two = team.start("one"), team.start("two")
    secret = team.publish(one)
    for server in (one, two):
        assert download(server, LAMP)[0] == 200
        server.wait_until_idle()
    team.run("one", "store", "gc", "--cache", "--deleted", "--grace", "0")
    team.index.requests.clear()
    assert download(two, LAMP) == (200, LAMP.content)
    assert not team.index.requests
    for server in (one, two):
        server.stop()
        shutil.rmtree(server.home)
    assert download(team.start("three"), ACME, secret) == (200, ACME.content)


@pytest.mark.parametrize("content", [None, b"damaged" * 1000])
def test_a_servers_state_db_is_only_a_cache(team: PostgresTeam, content: bytes | None) -> None:
    server = team.start("one")
    team.publish(server)
    server.stop()
    (server.home / "state.db").unlink()
    if content:
        (server.home / "state.db").write_bytes(content)
    assert versions(team.start("one"), "acme") == ["1.0"]


def test_any_server_frees_the_space_of_a_deleted_upload(team: PostgresTeam) -> None:
    team.publish(team.start("one"))
    team.run("laptop", "private", "delete", ACME.filename)
    assert connect(team.archive_url).list(f"uploads/{ACME.sha256}").collect() == []


def test_a_new_server_frees_the_space_of_a_killed_deletion(team: PostgresTeam) -> None:
    team.publish(receiver := team.start("one"))
    receiver.stop()
    with patch.object(UploadStore, "release", returning(None)):
        team.run("laptop", "private", "delete", ACME.filename)
    objects = partial(connect(team.archive_url).list, f"uploads/{ACME.sha256}")
    assert objects().collect()
    server = team.start("two")
    with recorded_calls(TeamBucket, "hashes") as listings:
        for _ in range(2):
            server.run_tasks("check of the home")
    assert (objects().collect(), len(listings)) == ([], 1)


def test_an_upload_survives_the_deletion_of_the_same_bytes_elsewhere(team: PostgresTeam) -> None:
    add_file = PrivatePackages.add_file

    def after_a_deletion(*arguments: Any) -> bool:
        connect(team.archive_url).delete(f"uploads/{ACME.sha256}/archive")
        return add_file(*arguments)

    with patch.object(PrivatePackages, "add_file", after_a_deletion):
        team.publish(team.start("one"))
    assert download(team.start("two"), ACME) == (200, ACME.content)


def test_the_settings_that_become_rules_are_the_teams(team: PostgresTeam) -> None:
    server = team.start("one", DPIP_COOLDOWN="1d")
    assert team.json("one", "status")["cooldown"] == 0
    team.run("laptop", "config", "set", "cooldown", "7d")
    team.run("laptop", "config", "set", "public_hosts", "pypi,files.example")
    assert team.json("one", "status")["cooldown"] == 7 * 86400
    assert team.json("one", "team")["public_hosts"] == ["files.example", "pypi"]
    assert team.run("one", "config", "get", "cooldown") == "7d"
    assert "own setting cooldown is ignored" in (server.home / "node.log").read_text()


def test_the_trusted_nodes_that_a_server_shows_are_the_teams(team: PostgresTeam) -> None:
    team.run("laptop", "config", "set", "trusted_nodes", "a" * 64)
    team.start("one")
    assert team.json("one", "peers", "status")["trusted_nodes"] == ["a" * 64]


def test_a_feed_on_one_server_blocks_on_all_and_an_old_copy_lifts_nothing(
    team: PostgresTeam,
) -> None:
    def load_feed(home: str, version: str) -> None:
        affected = [{"package": {"ecosystem": "PyPI", "name": "lamp"}, "versions": [version]}]
        record = {"id": f"MAL-{version}", "modified": "2026-01-01T00:00:00Z", "affected": affected}
        (team.folder / home).mkdir(exist_ok=True)
        (team.folder / home / "feed.json").write_text(json.dumps(record))
        team.run(home, "rules", "osv", "update")

    (team.folder / "first").mkdir(exist_ok=True)
    (team.folder / "first/feed.json").write_text("[]")
    team.run("first", "config", "set", "osv_feeds", "feed.json")
    load_feed("first", "2.0")
    server = team.start("one")
    assert download(server, BAD_LAMP)[0] == 403
    load_feed("old-image", "0.1")
    assert download(server, BAD_LAMP)[0] == 403
    load_feed("first", "3.0.1")
    assert download(server, BAD_LAMP)[0] == 200


def test_a_feed_is_as_old_as_its_last_fetch_by_any_server(team: PostgresTeam) -> None:
    def fetch_on(home: str) -> float:
        team.run(home, "rules", "osv", "update")
        return last_fetch(copy_of(team.folder / home, "feed.json"))

    (team.folder / "first").mkdir(exist_ok=True)
    (team.folder / "first/feed.json").write_text("[]")
    team.run("first", "config", "set", "osv_feeds", "feed.json")
    fetched_at = fetch_on("first")
    (team.folder / "first/feed.json").unlink()
    assert fetch_on("first") == fetch_on("second") == fetched_at > 0


def test_members_and_their_copies_are_known_on_every_server(team: PostgresTeam) -> None:
    one, two = team.start("one"), team.start("two")
    for server in (one, two):
        server.schedule_tasks("servers of the team", "changes of other servers")
    invitation = team.run("one", "invite", "alice", "--url", two.url)
    alice = team.start("alice", DPIP_TEAM=invitation, **ALONE)
    assert download(alice, BAD_LAMP)[0] == 200
    alice.wait_until_idle()
    team.run("one", "block", "lamp==2.0", "--why", "steals keys")
    until(lambda: download(alice, BAD_LAMP)[0] == 403)
    until(lambda: "with the current rules" in team.run("one", "team"))
    copies = team.json("one", "rules", "who-has", "lamp==2.0")["copies"]
    assert any(copy["url"].startswith("member alice") for copy in copies)


def test_downloads_from_a_lost_server_are_remembered(team: PostgresTeam) -> None:
    one = team.start("one")
    assert download(one, BAD_LAMP)[0] == 200
    one.stop()
    team.start("two")
    [copy] = team.json("two", "rules", "who-has", "lamp")["copies"]
    assert (copy["release"], copy["kind"]) == ("lamp==2.0", "downloaded")
    assert team.json("two", "rules", "who-has", "lamp==1.0")["copies"] == []
    assert team.json("two", "rules", "who-has", "machine")["copies"] == [], "a word of the client"
    team.run("two", "rules", "dismiss", "lamp==2.0")
    assert team.json("two", "rules", "who-has", "lamp")["nodes"][0]["state"] == "dismissed"


def test_rules_from_before_a_change_get_no_serial(team: PostgresTeam) -> None:
    with closing(State(team.folder / "first")) as state:
        built_from = state.version
        team.run("laptop", "block", "lamp", "--why", "steals keys")
        with pytest.raises(RulesOutdated):
            Teams(state).own_serial("without the block", time.time(), built_from)


def test_a_sign_in_works_once_and_on_every_server(team: PostgresTeam) -> None:
    def visit(server: AnyNode, path: str, cookie: str = "") -> http.client.HTTPResponse:
        with closing(http.client.HTTPConnection(urlsplit(server.url).netloc)) as browser:
            browser.request("GET", path, headers={"Cookie": cookie})
            return browser.getresponse()

    one, two = team.start("one", **FOR_TOKENS_ONLY), team.start("two")
    team.publish(one)
    link = "/open?" + urlsplit(team.run("one", "node", "open", "--print")).query
    cookie = visit(two, link).headers["set-cookie"].partition(";")[0]
    assert visit(one, link).status == 403
    assert visit(one, "/simple/acme/").status == 404
    assert visit(one, "/simple/acme/", cookie).status == 200


def test_rules_that_another_server_has_just_issued_are_no_loss(team: PostgresTeam) -> None:
    one, two = team.start("one"), team.start("two")
    invitation = team.run("one", "invite", "alice", "--url", one.url)
    assert versions(two, "lamp") == ["1.0", "2.0"]
    # The second server still relies on its last look at the database when the member comes to it.
    with patch("dpip.features.servers.database_follower.LEASE", 3600):
        team.run("one", "block", "lamp==2.0", "--why", "steals keys")
        for server in (one, two):
            address = urlsplit(server.url).netloc
            as_member = ALONE | {"DPIP_TEAM": invitation.replace(urlsplit(one.url).netloc, address)}
            assert address in as_member["DPIP_TEAM"]
            alice = team.start("alice", **as_member)
            assert team.json("alice", "status", **as_member)["team"]["problem"] is None
            alice.stop()
    assert team.json("two", "team")["recovery"] is None
