"""A change succeeds only when every running server has fetched it.

The idle server of these tests fetches changes only for a request, or when the test runs its task.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any
from unittest.mock import patch

import psycopg
import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip_process
from tests.lib.stand_ins import recorded_calls
from tests.lib.timeouts import expiring
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.servers.postgres import Postgres, sql
from tests.servers.teams import ACME, BAD_LAMP, PostgresTeam, download, versions

from dpip.features.servers.database_follower import QUICK_ATTEMPTS, SLOW_ATTEMPT_ROUNDS
from dpip.features.servers.postgres import servers, watermarks
from dpip.features.servers.postgres.database import POLL_INTERVAL, TeamDatabase
from dpip.store.state.state import State

pytestmark = pytest.mark.process
PATIENT = expiring(silent_server=3600)


def busy_server(team: PostgresTeam) -> LocalNode:
    server = team.start("busy", **PATIENT)
    server.schedule_tasks("watermark")
    return server


def idle_server(team: PostgresTeam, **variables: Any) -> LocalNode:
    server = team.start("idle", **variables)
    assert versions(server, "lamp") == ["1.0", "2.0"]
    return server


def whenever_a_writer_waits(action: Callable[[], object]) -> Any:
    below = watermarks.below

    def look(*arguments: Any) -> dict[str, int]:
        if behind := below(*arguments):
            action()
        return behind

    return patch.object(watermarks, "below", look)


def test_an_idle_server_obeys_the_last_block_before_the_database_hangs(
    team: PostgresTeam, postgres: Postgres
) -> None:
    idle = idle_server(team, **expiring(database_check=2))
    with whenever_a_writer_waits(lambda: idle.run_tasks("watermark")):
        team.run("admin", "block", "lamp==2.0", "--why", "steals keys", **PATIENT)
    with postgres.frozen():
        idle.run_tasks("watermark")  # From now on, no request waits for the database.
        assert download(idle, BAD_LAMP)[0] == 403


def test_an_upload_fails_if_the_database_is_lost_before_all_servers_know_of_it(
    team: PostgresTeam, postgres: Postgres
) -> None:
    secret = team.run("admin", "private", "token", "add", "ci", "--project=acme")
    busy, idle = busy_server(team), idle_server(team)
    with (
        ExitStack() as outage,
        whenever_a_writer_waits(lambda: outage.enter_context(postgres.stopped())),
    ):
        assert upload(busy, secret, ACME)[0] == 503
    with whenever_a_writer_waits(lambda: idle.run_tasks("watermark")):
        assert upload(busy, secret, ACME)[0] == 200
    with postgres.stopped():
        assert versions(idle, "acme") == ["1.0"]


def test_a_silent_server_delays_one_change_and_counts_again_when_it_is_back(
    team: PostgresTeam, postgres: Postgres
) -> None:
    idle = idle_server(team)
    argv = ("block", "first", "other", "--why", "steals keys")
    done = dpip_process(*argv, **team.variables("admin"), **expiring(silent_server=0.1))
    assert (done.returncode, done.stderr.count("this change")) == (0, 1)
    with whenever_a_writer_waits(lambda: pytest.fail("the writer waits")):
        team.run("admin", "block", "second", "--why", "steals keys", **PATIENT)
    idle.run_tasks("watermark")
    with whenever_a_writer_waits(lambda: idle.run_tasks("watermark")):
        team.run("admin", "block", "lamp==2.0", "--why", "steals keys", **PATIENT)
    with postgres.stopped():
        assert download(idle, BAD_LAMP)[0] == 403


def test_no_change_waits_for_a_server_that_was_stopped(team: PostgresTeam) -> None:
    idle_server(team).stop()
    with whenever_a_writer_waits(lambda: pytest.fail("the writer waits")):
        team.run("admin", "block", "lamp", "--why", "steals keys", **PATIENT)


def test_no_change_waits_for_the_earlier_run_of_a_server_that_was_killed(
    team: PostgresTeam,
) -> None:
    def start_and_stop() -> None:
        server = idle_server(team)
        server.run_tasks("watermark")
        server.stop()

    with (
        patch.object(watermarks, "remove", lambda *_: None),
        patch.object(servers, "remove", lambda *_: None),
    ):
        start_and_stop()
    start_and_stop()
    with whenever_a_writer_waits(lambda: pytest.fail("the writer waits")):
        team.run("admin", "block", "lamp", "--why", "steals keys", **PATIENT)


@pytest.mark.full_except("rules route set acme-* private")
@pytest.mark.parametrize(
    "command",
    ["rules route set acme-* private", f"private yank {ACME.filename}", "private extend lamp"],
)
def test_a_repeated_command_does_not_succeed_during_an_outage(
    team: PostgresTeam, postgres: Postgres, command: str
) -> None:
    """The home has the change, but cannot tell whether the other servers have it too."""
    team.publish(busy_server(team), **PATIENT)
    team.run("admin", *command.split(), **PATIENT)
    assert "Nothing has changed" in team.attempt("admin", *command.split(), **PATIENT).stderr
    with postgres.stopped():
        assert team.attempt("admin", *command.split()).returncode != 0


@pytest.mark.full_except(
    "without a node-team remove ci", "through the node-private token remove ci"
)
@pytest.mark.parametrize("command", ["private token remove ci", "team remove ci"])
@pytest.mark.parametrize("home", ["admin", "busy"], ids=["without a node", "through the node"])
def test_a_repeated_revocation_does_not_look_done_during_an_outage(
    team: PostgresTeam, postgres: Postgres, command: str, home: str
) -> None:
    team.publish(busy_server(team), **PATIENT)
    team.run(home, *command.split(), **PATIENT)
    assert "has the name" in team.attempt(home, *command.split(), **PATIENT).stderr
    with postgres.stopped():
        done = team.attempt(home, *command.split())
    assert "error: the team's database is unavailable" in done.stderr


def test_a_repeated_import_does_not_succeed_during_an_outage(
    team: PostgresTeam, postgres: Postgres
) -> None:
    busy_server(team)
    old_index = team.enter_context(FixtureIndex())
    old_index.add("acme-tool", wheel("acme-tool", "1.0"))
    argv = ("private", "import", old_index.url)
    team.run("busy", *argv, **PATIENT)
    assert "1 already here" in team.run("busy", *argv, **PATIENT)
    with postgres.stopped():
        done = team.attempt("busy", *argv)
    assert "error: the team's database is unavailable" in done.stderr


def test_a_change_fails_if_a_failover_loses_it_while_the_writer_waits(
    team: PostgresTeam, postgres: Postgres
) -> None:
    idle_server(team).run_tasks("watermark")
    replicas = [postgres.database(copy_of=team.database_url)]
    real_sleep = time.sleep

    def fail_over_meanwhile(seconds: float) -> None:
        is_writer = sys._getframe(1).f_globals["__name__"] == TeamDatabase.__module__
        if is_writer and seconds == POLL_INTERVAL and replicas:
            postgres.replace(team.database_url, replicas.pop())
        real_sleep(seconds)

    with patch("time.sleep", fail_over_meanwhile):
        argv = ("block", "lamp==2.0", "--why", "steals keys")
        done = team.attempt("admin", *argv, **expiring(silent_server=0.5))
    assert "has lost this change" in done.stderr
    assert done.returncode != 0


def test_a_server_that_is_busy_applying_rules_notices_that_the_database_is_back(
    team: PostgresTeam, postgres: Postgres
) -> None:
    idle = idle_server(team, **expiring(database_check=2))
    with whenever_a_writer_waits(lambda: idle.run_tasks("watermark")):
        team.run("admin", "block", "first", "--why", "steals keys", **PATIENT)
    is_applying, may_go_on = threading.Event(), threading.Event()
    uploaded_hashes = State.uploaded_hashes

    def slow_the_first_time(state: State) -> object:
        if not is_applying.is_set():
            is_applying.set()
            may_go_on.wait()
        return uploaded_hashes(state)

    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        stack.enter_context(patch.object(State, "uploaded_hashes", slow_the_first_time))
        stack.callback(may_go_on.set)
        threads.submit(idle.run_tasks, "changes of other servers")
        until(is_applying.is_set)
        with postgres.frozen():
            idle.run_tasks("watermark")
        with whenever_a_writer_waits(lambda: idle.run_tasks("watermark")):
            argv = ("block", "second", "--why", "steals keys")
            done = team.attempt("admin", *argv, **expiring(silent_server=0.2))
    assert (done.returncode, "has missed this change" in done.stderr) == (0, False)


def test_a_server_counts_again_after_a_failover_has_lost_its_watermark(
    team: PostgresTeam, postgres: Postgres
) -> None:
    idle = idle_server(team)
    idle.run_tasks("watermark")
    with postgres.stopped():
        idle.run_tasks("watermark")
    sql(team.database_url, "DELETE FROM notes")
    idle.run_tasks("watermark")
    with whenever_a_writer_waits(lambda: idle.run_tasks("watermark")):
        team.run("admin", "block", "lamp==2.0", "--why", "steals keys", **PATIENT)
    with postgres.stopped():
        assert download(idle, BAD_LAMP)[0] == 403


@pytest.mark.full
def test_a_server_that_cannot_write_says_so_once_and_tries_rarely(
    team: PostgresTeam, caplog: pytest.LogCaptureFixture
) -> None:
    name = team.database_url.rpartition("/")[2]
    sql(team.database_url, f"ALTER DATABASE {name} SET default_transaction_read_only = on")
    idle = idle_server(team)
    with recorded_calls(watermarks, "write") as writes:
        for _ in range(SLOW_ATTEMPT_ROUNDS + 1):
            idle.run_tasks("watermark")
    assert len(writes) == QUICK_ATTEMPTS + 1
    assert caplog.text.count("cannot write to the database") == 1


def test_no_change_waits_for_the_servers_in_a_backup(
    team: PostgresTeam, postgres: Postgres
) -> None:
    idle, backup = idle_server(team), str(team.folder / "nightly.tar")
    team.run("admin", "node", "backup", backup)
    idle.stop()
    postgres.replace(team.database_url, postgres.database())
    team.run("restored", "node", "restore", backup)
    with psycopg.connect(team.database_url) as database:
        assert not database.execute("SELECT * FROM notes WHERE kind='watermark'").fetchall()


def test_a_look_that_finds_nothing_new_is_one_round_trip(team: PostgresTeam) -> None:
    state = idle_server(team).node.stored.state
    state.catch_up()
    with recorded_calls(psycopg.Connection, "execute") as statements:
        state.catch_up()
    assert len(statements) == 1
