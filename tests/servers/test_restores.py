"""PostgreSQL's own tools restore the team's database, and no private name becomes public."""

from __future__ import annotations

import re
import sqlite3
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import psutil
import pytest
from tests.ipfs.s3 import S3Server
from tests.lib.nodes import LocalNode
from tests.lib.ports import free_port
from tests.lib.stand_ins import raising, recorded_calls, returning
from tests.lib.timeouts import expiring
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.servers.postgres import (
    Postgres,
    client,
    dump,
    entries_of,
    restore,
    restore_entries,
    run_client,
    sql,
)
from tests.servers.teams import ACME, ALONE, BAD_LAMP, PostgresTeam, download, get, versions

from dpip.archives import RemoteStoreError
from dpip.features.servers.postgres.markers import FOLDER, Markers
from dpip.features.servers.postgres.restore_detection import RestoreDetector
from dpip.store.bucket import connect

pytestmark = pytest.mark.process
BLOCK = ("block", "lamp==2.0", "--why", "steals keys")
LOOK = "changes of other servers"


def with_rules(team: PostgresTeam) -> LocalNode:
    """Start a server, with the private name acme and a block."""
    server = team.start("one")
    team.publish(server)
    team.run("one", *BLOCK)
    return server


def keeps_the_rules(server: LocalNode) -> bool:
    return versions(server, "acme") == ["1.0"] and download(server, BAD_LAMP)[0] == 403


def is_private(team: PostgresTeam, server: LocalNode, name: str = "acme") -> bool:
    team.index.requests.clear()
    status, page = get(server, f"/simple/{name}/")
    assert status in {200, 404}, page
    return b"-99.0-" not in page and not team.index.count(f"/simple/{name}")


def dump_of(team: PostgresTeam) -> Path:
    return dump(team.database_url, team.folder / "team.dump")


def restore_and_start(team: PostgresTeam, path: Path, **variables: Any) -> LocalNode:
    restore(team.database_url, path, "--clean")
    return team.start("new", **variables)


def markers(team: PostgresTeam) -> list[str]:
    return [each["path"] for each in connect(team.archive_url).list(FOLDER).collect()]


@contextmanager
def bucket_down(s3: S3Server) -> Iterator[None]:
    process = psutil.Process(s3.process.pid)
    process.suspend()
    try:
        yield
    finally:
        process.resume()


def damage_the_copy(team: PostgresTeam, home: str) -> None:
    """Leave it as an earlier release did, if it started during a restore."""
    with closing(sqlite3.connect(team.folder / home / "state.db")) as copy, copy:
        copy.execute("DELETE FROM uploads")
        copy.execute("UPDATE rulings SET body=CAST(replace(body, 'lamp', 'lump') AS BLOB)")


# A restore that has not ended


def by_section(team: PostgresTeam, path: Path) -> Iterator[None]:
    restore(team.database_url, path, "--section=pre-data")
    for section in ("data", "post-data"):
        yield
        restore(team.database_url, path, f"--section={section}")


def by_table(team: PostgresTeam, path: Path) -> Iterator[None]:
    """Pause after the tables, after the rows of each, and before the last trigger."""
    url = team.database_url
    restore(url, path, "--section=pre-data")
    *others, last = entries_of(url, path, "--section=post-data")
    for entries in (*([each] for each in entries_of(url, path, "--section=data")), others, [last]):
        yield
        restore_entries(url, path, entries)


def schema_first(team: PostgresTeam, path: Path) -> Iterator[None]:
    """As tools do that copy one table after the other. The triggers are there from the start."""
    url = team.database_url
    restore(url, path, "--schema-only")
    for entry in entries_of(url, path, "--section=data"):
        yield
        restore_entries(url, path, [entry], "--data-only", "--disable-triggers")


def psql_in_steps(team: PostgresTeam, script: str) -> Iterator[str]:
    """Run a plain dump in one psql, and yield each part of it that has been run."""
    command = client("psql", team.database_url, "--quiet", "--tuples-only", "--set=ON_ERROR_STOP=1")
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as psql:
        assert psql.stdin is not None
        assert psql.stdout is not None
        for part in re.split(r"(?m)^(?=DROP |-- (?:Data for )?Name: )", script):
            psql.stdin.write(f"{part}\nSELECT 'paused';\n")
            psql.stdin.flush()
            assert any("paused" in line for line in psql.stdout), part
            yield part


@pytest.mark.parametrize(
    "restoring",
    [
        by_section,
        pytest.param(by_table, marks=pytest.mark.full),
        pytest.param(schema_first, marks=pytest.mark.full),
    ],
)
def test_a_new_server_waits_for_a_restore_and_a_running_one_keeps_its_copy(
    team: PostgresTeam, postgres: Postgres, restoring: Any
) -> None:
    running, path = with_rules(team), dump_of(team)
    # The database has to show it by itself.
    connect(team.archive_url).delete(markers(team))
    postgres.replace(team.database_url, postgres.database())
    new = None
    for _ in restoring(team, path):
        new = new or team.start("new")
        assert get(new, "/simple/acme/")[0] == get(new, "/readyz/database")[0] == 503
        assert b"until the team's database is restored" in get(new, "/readyz")[1]
        running.run_tasks(LOOK)
        assert keeps_the_rules(running)
    assert new is not None
    running.run_tasks(LOOK)
    for server in (new, running):
        assert keeps_the_rules(server)
        assert team.json(server.home.name, "status")["status"] == "ok"


@pytest.mark.full
@pytest.mark.parametrize("options", [(), ("--clean",)], ids=["into a new database", "--clean"])
def test_a_plain_dump_is_waited_for_after_each_statement(
    team: PostgresTeam, postgres: Postgres, options: tuple[str, ...]
) -> None:
    running = with_rules(team)
    script = run_client("pg_dump", team.database_url, *options)
    with postgres.stopped():
        new = team.start("new")
    if not options:
        postgres.replace(team.database_url, postgres.database())
    steps = psql_in_steps(team, script)
    next(steps)  # only settings
    for part in steps:
        is_last = "dump complete" in part
        assert get(new, "/simple/acme/")[0] == (200 if is_last else 503), part
        running.run_tasks(LOOK)
        assert keeps_the_rules(running), part
    team.run("new", "block", "lamp==1.0", "--why", "steals keys")
    assert keeps_the_rules(new)
    assert versions(running, "lamp") == []


def test_nothing_is_written_to_a_table_whose_trigger_a_restore_has_dropped(
    team: PostgresTeam,
) -> None:
    server = team.start("one")
    sql(team.database_url, "DROP TRIGGER note_change ON rulings")
    assert "may still be being restored" in team.attempt("one", *BLOCK).stderr
    server.run_tasks(LOOK)
    assert "rulings lacks its trigger" in team.run("one", "status")


@pytest.mark.full
@pytest.mark.parametrize("missing", ["rows", "a row"])
def test_no_server_follows_a_restore_that_has_skipped_rows(
    team: PostgresTeam, missing: str
) -> None:
    """Unless it is told otherwise, pg_restore goes on after an error."""
    running = with_rules(team)
    team.publish(running, wheel("acme", "1.1"))
    condition = "version='1.0'"
    if missing == "rows":
        connect(team.archive_url).delete(markers(team))
        condition = "true"
    silently = "SET session_replication_role=replica"
    sql(team.database_url, f"{silently}; DELETE FROM uploads WHERE {condition}")
    running.run_tasks("check of the copy")
    assert versions(running, "acme") == ["1.0", "1.1"]
    assert "database is incomplete" in team.run("one", "status")
    assert get(team.start("new"), "/simple/acme/")[0] == 503


# A copy that differs from the database


def test_a_copy_is_repaired_at_the_start(team: PostgresTeam) -> None:
    with_rules(team).stop()
    damage_the_copy(team, "one")
    team.run("admin", "private", "token", "add", "later")
    assert keeps_the_rules(team.start("one"))


@pytest.mark.full_except("from time to time")
@pytest.mark.parametrize("check", ["from time to time", "store verify"])
def test_the_copy_of_a_running_server_is_repaired(team: PostgresTeam, check: str) -> None:
    with_rules(team).stop()
    team.run("two", "config", "list")
    server = team.start("two")
    server.run_tasks("check of the copy")
    assert not list(server.home.glob("state.before-*"))
    damage_the_copy(team, "two")
    team.run("two", "block", "other", "--why", "makes the server read its rules again")
    assert download(server, BAD_LAMP)[0] != 403
    if check == "store verify":
        found = team.json("two", "store", "verify")["findings"]
        assert [each["kind"] for each in found] == ["damaged-copy"] * 2
        server.run_tasks(LOOK)
    else:
        server.run_tasks("check of the copy")
    assert keeps_the_rules(server)
    assert team.json("two", "store", "verify")["findings"] == []


@pytest.mark.full
def test_verify_says_that_it_could_not_compare(team: PostgresTeam, postgres: Postgres) -> None:
    with postgres.stopped():
        done = team.attempt("first", "store", "verify")
    assert (done.returncode, "was not compared" in done.stderr) == (9, True)


@pytest.mark.full
def test_no_backup_is_made_from_a_wrong_copy(team: PostgresTeam, postgres: Postgres) -> None:
    with_rules(team).stop()
    damage_the_copy(team, "one")
    backup = str(team.folder / "nightly.tar")
    with postgres.stopped():
        assert "is incomplete" in team.attempt("one", "node", "backup", backup).stderr
    team.run("one", "node", "backup", backup)
    team.run("single", "node", "restore", backup, **ALONE)
    assert keeps_the_rules(team.start("single", **ALONE))


@pytest.mark.full
def test_no_database_is_written_from_a_wrong_copy(team: PostgresTeam, postgres: Postgres) -> None:
    with_rules(team).stop()
    team.run("first", "config", "list")
    team.database_url = postgres.database()
    for home in ("one", "first"):
        damage_the_copy(team, home)
    assert "is incomplete" in team.attempt("one", "node", "migrate").stderr
    # This home has saved the URL of the earlier database, and so can be repaired from that.
    team.run("first", "node", "migrate")
    assert keeps_the_rules(team.start("new"))
    assert team.json("new", "status")["status"] == "ok"


# An earlier dump


@pytest.mark.full_except("running")
@pytest.mark.parametrize("kind", ["new", "running", "restarted"])
def test_an_earlier_dump_makes_no_name_public(team: PostgresTeam, kind: str) -> None:
    team.run("first", "private", "token", "add", "bob")
    port = free_port()
    server = team.start("one", port)
    invitation = team.run("one", "invite", "runner")
    path = dump_of(team)
    team.publish(server)
    team.run("one", *BLOCK)
    team.run("one", "private", "token", "remove", "bob")
    team.run("one", "rules", "route", "set", "corp-*", "private")
    team.index.add("corp-tool", wheel("corp-tool", "99.0"))
    if kind != "running":
        server.stop()
    restore(team.database_url, path, "--clean")
    if kind != "running":
        server = team.start("new" if kind == "new" else "one", port)
    server.run_tasks(LOOK)
    home = server.home.name

    assert is_private(team, server)
    assert is_private(team, server, "corp-tool")
    assert kind == "new" or keeps_the_rules(server)
    # Only a server that has forgotten something turns away those who lack the rules.
    assert server.ask("/simple/lamp/").status == (503 if kind == "new" else 200)
    assert team.json(home, "status")["status"] == "waiting"
    shown = team.run(home, "team")
    for loss in ("private name acme", "rule about lamp==2", "revoking the token bob"):
        assert loss in shown
    runner = team.start("runner", DPIP_TEAM=invitation, **ALONE)
    assert b"was restored" in get(runner, "/simple/lamp/")[1]

    assert "Resumed" in team.run(home, "team", "resume")
    server.run_tasks()
    assert team.json(home, "status")["status"] == "ok"
    team.run("runner", "status", DPIP_TEAM=invitation, **ALONE)
    for each in (server, runner, team.start("later")):
        assert is_private(team, each)
    assert team.json("later", "team")["recovery"] is None
    team.publish(server)
    assert len(markers(team)) == 1


@pytest.mark.full
def test_a_server_with_later_changes_learns_new_names_and_can_save_the_team(
    team: PostgresTeam, postgres: Postgres
) -> None:
    path, running = dump_of(team), with_rules(team)
    restore(team.database_url, path, "--clean")
    team.index.add("bolt", wheel("bolt", "99.0"))
    team.start("new")
    team.run("new", "rules", "route", "set", "bolt", "private")
    assert is_private(team, running, "bolt")
    running.stop()
    postgres.replace(team.database_url, postgres.database())
    team.run("one", "node", "migrate")
    team.run("one", "team", "resume")
    for server in (team.start("later"), team.start("one")):
        assert keeps_the_rules(server)
        assert is_private(team, server, "bolt")


@pytest.mark.full
def test_keeping_later_changes_lists_what_was_decided_since_the_restore(
    team: PostgresTeam, postgres: Postgres
) -> None:
    team.run("first", "private", "token", "add", "bob")
    path, running = dump_of(team), with_rules(team)
    # So the lost history has higher numbers than the restored database reaches.
    for number in range(20):
        team.run("one", "private", "token", "add", f"job-{number}")
    restore(team.database_url, path, "--clean")
    new = team.start("new")
    team.run("new", "private", "token", "remove", "bob")
    team.run("new", "block", "oil", "--why", "malware")
    team.publish(new)
    assert keeps_the_rules(running)
    running.stop()
    postgres.replace(team.database_url, postgres.database())
    team.run("one", "node", "migrate")
    team.start("one")
    shown = team.run("one", "team")
    assert "revoking the token bob" in shown
    assert "the rule about oil" in shown


@pytest.mark.full
@pytest.mark.parametrize("revealed_by", ["the bucket", "the running server"])
def test_an_earlier_backup_of_dpip_makes_no_name_public(
    team: PostgresTeam, postgres: Postgres, revealed_by: str
) -> None:
    backup = str(team.folder / "nightly.tar")
    team.run("first", "node", "backup", backup)
    server = with_rules(team)
    if revealed_by == "the bucket":
        server.stop()
    else:
        connect(team.archive_url).delete(markers(team))
    postgres.replace(team.database_url, postgres.database())
    team.run("restored", "node", "restore", backup)
    if revealed_by == "the bucket":
        server = team.start("new")
    assert is_private(team, server)
    assert team.json(server.home.name, "status")["status"] == "waiting"


@pytest.mark.full
def test_a_trial_of_a_backup_does_not_stop_the_team(team: PostgresTeam, postgres: Postgres) -> None:
    server, backup = with_rules(team), str(team.folder / "nightly.tar")
    team.run("one", "node", "backup", backup)
    team.run("trial", "node", "restore", backup, DPIP_DATABASE_URL=postgres.database())
    server.run_tasks()
    assert team.json("one", "status")["status"] == "ok"


@pytest.mark.full_except("before the upload")
@pytest.mark.parametrize("dumped", ["before the upload", "after the upload", "after giving back"])
def test_names_that_were_given_back(team: PostgresTeam, dumped: str) -> None:
    server = team.start("one")
    for moment in ("before the upload", "after the upload", "after giving back"):
        if moment == dumped:
            path = dump_of(team)
        if moment == "before the upload":
            team.publish(server)
        elif moment == "after the upload":
            team.run("one", "private", "give-back", "acme", "--delete")
    team.run("one", *BLOCK)
    server.stop()
    new = restore_and_start(team, path)
    if dumped == "after the upload":
        # Nothing in the bucket can make a name public that the database has as private.
        assert is_private(team, new)
        assert "acme was made public at" in team.run("new", "team")
        return
    assert versions(new, "acme") == ["99.0"]
    team.run("new", "team", "resume")
    assert versions(team.start("one"), "acme") == ["99.0"]


def test_a_start_reads_no_names_unless_the_database_is_behind(team: PostgresTeam) -> None:
    with_rules(team).stop()
    with (
        recorded_calls(Markers, "find") as searches,
        patch.object(Markers, "read", raising(AssertionError())),
    ):
        assert keeps_the_rules(team.start("new"))
    assert len(searches) == len(markers(team)) == 1


# The marker


@pytest.mark.full_except("a crash after the commit")
@pytest.mark.parametrize("cause", ["an earlier release", "a crash after the commit"])
def test_a_missing_marker_is_written(team: PostgresTeam, cause: str) -> None:
    path, other = dump_of(team), team.start("other")
    with patch.object(RestoreDetector, "update", returning(True)):
        with_rules(team).stop()
    if cause == "an earlier release":
        other.stop()
        connect(team.archive_url).delete(markers(team))
        other = team.start("other")
    else:
        other.run_tasks("marker")
    other.stop()
    assert is_private(team, restore_and_start(team, path))


def test_an_upload_is_acknowledged_only_with_its_marker(team: PostgresTeam) -> None:
    secret = team.run("first", "private", "token", "add", "ci", "--project=acme")
    path, server = dump_of(team), team.start("one")
    with patch.object(Markers, "write", raising(RemoteStoreError(0, "timed out"))):
        assert upload(server, secret, ACME)[0] == 503
    assert upload(server, secret, ACME)[0] == 200
    server.stop()
    assert is_private(team, restore_and_start(team, path))


@pytest.mark.full
def test_a_slow_marker_does_not_replace_a_later_one(team: PostgresTeam) -> None:
    secret = team.run("first", "private", "token", "add", "slow", "--project=bolt")
    server, slow = team.start("one"), team.start("slow")
    is_writing, may_go_on = threading.Event(), threading.Event()
    write = Markers.write

    def slow_the_first_time(*arguments: Any) -> None:
        if not is_writing.is_set():
            is_writing.set()
            may_go_on.wait()
        write(*arguments)

    with (
        patch.object(Markers, "write", slow_the_first_time),
        ThreadPoolExecutor() as threads,
    ):
        try:
            uploading = threads.submit(upload, slow, secret, wheel("bolt", "1.0"))
            is_writing.wait()
            path = dump_of(team)
            team.publish(server)
        finally:
            may_go_on.set()
    assert uploading.result()[0] == 200
    server.stop()
    slow.stop()
    assert is_private(team, restore_and_start(team, path))
    assert len(markers(team)) == 1


@pytest.mark.full
@pytest.mark.parametrize(
    "content", [b"{", b'{"issued_at": 1e12, "routes": {"a b": "team"}, "made_public": {}}']
)
def test_a_damaged_marker_is_reported(team: PostgresTeam, content: bytes) -> None:
    path = dump_of(team)
    team.run("first", *BLOCK)
    connect(team.archive_url).put(markers(team)[0], content)
    assert versions(restore_and_start(team, path), "lamp") == ["1.0", "2.0"]
    assert "the marker in the bucket is damaged" in team.run("new", "team")


def test_without_the_bucket_servers_serve_and_take_blocks_and_revocations(
    team: PostgresTeam, s3: S3Server
) -> None:
    impatient = expiring(object_store=0.2)
    secret = team.run("first", "private", "token", "add", "bob")
    path = dump_of(team)
    with bucket_down(s3):
        server = team.start("one", **impatient)
        team.run("one", *BLOCK, **impatient)
        team.run("admin", "private", "token", "remove", "bob", **impatient)
        assert versions(server, "lamp") == ["1.0"]
        assert upload(server, secret, ACME)[0] == 401
        assert get(server, "/readyz/database")[0] == 200
        assert "could make private names public" in team.run("one", "status", **impatient)
    server.schedule_tasks("marker")
    until(lambda: b"degraded" not in get(server, "/readyz")[1])
    server.stop()
    restore_and_start(team, path)
    assert "revoking the token bob" in team.run("new", "team")


@pytest.mark.full
def test_a_restore_is_noticed_when_the_bucket_is_back(team: PostgresTeam) -> None:
    path = dump_of(team)
    with_rules(team).stop()
    restore(team.database_url, path, "--clean")
    with patch.object(Markers, "find", raising(RemoteStoreError(0, "timed out"))):
        new = team.start("new")
        assert team.json("new", "status")["status"] == "degraded"
    new.run_tasks("marker")
    new.run_tasks(LOOK)
    assert is_private(team, new)
