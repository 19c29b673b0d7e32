"""Without its database or its bucket, a server says so, and recovers by itself."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import patch

import psutil
import pytest
from tests.ipfs.s3 import S3Server
from tests.lib.nodes import dpip_process
from tests.lib.stand_ins import raising
from tests.lib.timeouts import expiring
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.servers.postgres import PASSWORD, Postgres, sql
from tests.servers.teams import ACME, ALONE, BAD_LAMP, LAMP, PostgresTeam, download, get, versions

from dpip.archives import RemoteStoreError
from dpip.store.bucket import BucketObjects

pytestmark = pytest.mark.process
NEWER = wheel("acme", "1.1")


def test_a_running_server_keeps_its_rules_and_refuses_changes(
    team: PostgresTeam, postgres: Postgres
) -> None:
    server = team.start("one")
    secret = team.publish(server)
    invitation = team.run("one", "invite", "runner")
    team.run("one", "block", "lamp==2.0", "--why", "steals keys")
    server.run_tasks("servers of the team")
    with postgres.stopped():
        assert versions(server, "acme", secret) == ["1.0"]
        assert download(server, ACME, secret) == (200, ACME.content)
        assert download(server, BAD_LAMP)[0] == 403
        assert versions(team.start("runner", DPIP_TEAM=invitation, **ALONE), "acme") == ["1.0"]
        assert upload(server, secret, NEWER)[0] == 503
        refused = team.attempt("one", "block", "lamp", "--why", "steals keys")
        assert refused.returncode
        assert "database is unavailable" in refused.stderr
        server.run_tasks()
        status = team.run("one", "status")
        assert "status: degraded" in status
        assert "The rules in force are" in status
        assert get(server, "/readyz")[0] == get(server, "/")[0] == 200
        assert b"dpip_database_up 0.0" in get(server, "/metrics")[1]
    assert upload(server, secret, NEWER)[0] == 200
    assert team.json("one", "status")["status"] == "ok"
    shown = status + refused.stderr + team.run("one", "config", "list")
    assert PASSWORD not in shown + (server.home / "node.log").read_text()


@pytest.mark.full_except("first")
@pytest.mark.parametrize("home", ["new", "first"])
def test_a_server_that_starts_without_the_database_serves_nothing(
    team: PostgresTeam, postgres: Postgres, home: str
) -> None:
    team.publish(team.start("one"))
    with postgres.stopped():
        server = team.start(home)
        for path in ("/readyz", "/readyz/database", "/simple/acme/"):
            assert get(server, path)[0] == 503
        assert get(server, "/healthz")[0] == 200
        assert team.json(home, "status")["status"] == "not-ready"
    # However recently the server has tried in vain, the next request is served.
    with patch("dpip.features.servers.database_follower.LEASE", 3600):
        assert versions(server, "acme") == ["1.0"]
    assert get(server, "/readyz")[0] == 200


def test_a_command_on_a_server_without_the_database_is_not_told_to_restart(
    team: PostgresTeam, postgres: Postgres
) -> None:
    team.start("one")
    with postgres.stopped():
        team.start("new")
        done = dpip_process("install", "--dry-run", "lamp", **team.variables("new"))
    assert done.returncode
    assert "database" in done.stderr.partition("hint:")[2]
    assert "dpip node restart" not in done.stderr


@pytest.mark.full
def test_the_doctor_fails_without_the_database(team: PostgresTeam, postgres: Postgres) -> None:
    server = team.start("one")
    with postgres.stopped():
        # A server looks at the database periodically, and relies on the last look meanwhile.
        server.run_tasks("changes of other servers")
        done = team.attempt("one", "doctor")
    assert done.returncode == 1
    assert "problem: Without the database" in done.stdout
    server.run_tasks("changes of other servers")
    team.run("one", "doctor")


@pytest.mark.full
def test_a_backup_without_the_database_warns_once(team: PostgresTeam, postgres: Postgres) -> None:
    with postgres.stopped():
        done = dpip_process("node", "backup", str(team.folder / "b.tar"), **team.variables("first"))
    assert (done.returncode, done.stderr.count("database is unavailable")) == (0, 1)


def test_without_the_bucket_a_team_with_a_pin_is_backed_up_to_a_new_file(
    team: PostgresTeam, s3: S3Server
) -> None:
    server = team.start("one")
    team.publish(server)
    assert download(server, LAMP)[0] == 200
    variables = team.variables("one")
    assert dpip_process("store", "pin", "lamp==1.0", **variables).returncode == 0
    bucket = psutil.Process(s3.process.pid)
    bucket.suspend()
    try:
        variables |= expiring(object_store=0.3)
        done = dpip_process("node", "backup", str(team.folder / "b.tar"), **variables)
    finally:
        bucket.resume()
    assert (done.returncode, "lacks a pin" in done.stderr) == (1, True), done.stderr
    assert (team.folder / "b.tar").is_file()


def test_a_database_that_hangs_is_waited_for_only_once(
    team: PostgresTeam, postgres: Postgres
) -> None:
    secret = team.publish(team.start("one"))
    # Any other wait for the database would last an hour.
    server = team.start("two", **expiring(database_check=1))
    server.schedule_tasks("changes of other servers")
    until(lambda: get(server, "/simple/acme/")[0] == 200)
    with postgres.frozen():
        until(lambda: b"degraded" in get(server, "/readyz")[1])
        assert download(server, ACME, secret) == (200, ACME.content)
        assert upload(server, secret, NEWER)[0] == 503
    until(lambda: upload(server, secret, NEWER)[0] == 200)


def test_without_the_bucket_no_upload_is_acknowledged(team: PostgresTeam, s3: S3Server) -> None:
    secret = team.publish(team.start("one"))
    server = team.start("two", **expiring(object_store=0.5))
    bucket = psutil.Process(s3.process.pid)
    bucket.suspend()
    try:
        server.run_tasks("check of the bucket")
        assert upload(server, secret, NEWER)[0] == download(server, ACME)[0] == 503
        assert versions(server, "acme") == ["1.0"]
        assert download(server, LAMP) == (200, LAMP.content)
        status = team.json("two", "status")
        assert (status["status"], status["lost_uploads"]) == ("degraded", [])
        assert b"dpip_bucket_up 0.0" in get(server, "/metrics")[1]
    finally:
        bucket.resume()
    server.schedule_tasks("check of the bucket")
    until(lambda: b"dpip_bucket_up 1.0" in get(server, "/metrics")[1])
    until(lambda: download(server, ACME) == (200, ACME.content))


@pytest.mark.parametrize(
    "accident", ["gone back in time", "has no team", "has format 999", "has format 6"]
)
def test_a_running_server_follows_no_database_that_would_lose_its_rules(
    team: PostgresTeam, postgres: Postgres, accident: str
) -> None:
    earlier = postgres.database(copy_of=team.database_url)
    server = team.start("one")
    secret = team.publish(server)
    if "format" in accident:
        sql(team.database_url, f"UPDATE dpip_team SET format={accident.rpartition(' ')[2]}")
    elif "no team" in accident:
        postgres.replace(team.database_url, postgres.database())
    else:
        # Other changes have got the numbers of the lost ones.
        sql(earlier, "INSERT INTO blocked_nodes SELECT generate_series(1, 20)")
        postgres.replace(team.database_url, earlier)
    assert upload(server, secret, NEWER)[0] == 503
    assert versions(server, "acme", secret) == ["1.0"]
    assert accident in team.run("one", "status")


@pytest.mark.full
def test_requests_that_wait_for_the_bucket_delay_no_page(team: PostgresTeam) -> None:
    one, two = team.start("one"), team.start("two")
    secret = team.publish(one)
    waiting, is_back = [], threading.Event()
    before_each_request = BucketObjects.errors

    def hang(bucket: BucketObjects, **options: bool) -> Any:
        waiting.append(bucket)
        is_back.wait()
        return before_each_request(bucket, **options)

    with patch.object(BucketObjects, "errors", hang), ThreadPoolExecutor(24) as clients:
        try:
            downloads = [clients.submit(download, server, ACME) for server in (one, two) * 8]
            uploads = [clients.submit(upload, one, secret, NEWER) for _ in range(4)]
            until(lambda: len(waiting) == 20)
            for server in (one, two):
                assert versions(server, "lamp") == ["1.0", "2.0"]
        finally:
            is_back.set()
    assert {each.result()[0] for each in downloads} == {200}
    assert {each.result()[0] for each in uploads} == {200}


def test_a_new_connection_to_a_database_that_hangs_has_the_short_limit_too(
    team: PostgresTeam, postgres: Postgres
) -> None:
    server = team.start("one", **expiring(database_check=1))
    assert versions(server, "lamp") == ["1.0", "2.0"]
    postgres.stop()  # This ends the connections that the server keeps open.
    postgres.start()
    with postgres.frozen():
        assert versions(server, "lamp") == ["1.0", "2.0"]


def test_a_bucket_that_hangs_is_noticed_after_one_time_out(team: PostgresTeam) -> None:
    server = team.start("one")
    prefixes: set[BucketObjects] = set()

    def time_out(prefix: BucketObjects) -> None:
        # Not a barrier: the server may check one of the two again, for another reason.
        prefixes.add(prefix)
        until(lambda: len(prefixes) >= 2)
        raise RemoteStoreError(0, "timed out")

    with patch.object(BucketObjects, "check", time_out):
        server.run_tasks("check of the bucket")
    assert b"dpip_bucket_up 0.0" in get(server, "/metrics")[1]


def test_without_the_bucket_the_metadata_of_an_upload_gets_503_too(team: PostgresTeam) -> None:
    """pip asks for it first, and nginx tries another server only after this status."""
    server = team.start("one")
    team.publish(server)
    with patch.object(BucketObjects, "errors", raising(RemoteStoreError(0, "timed out"))):
        assert get(server, f"/files/{ACME.sha256}/{ACME.filename}.metadata")[0] == 503
