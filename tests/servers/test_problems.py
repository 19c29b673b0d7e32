"""A server that says "ok" can make changes, and a change that has missed a server says so."""

from __future__ import annotations

import psycopg
import pytest
from tests.lib.nodes import LocalNode
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.servers.postgres import Postgres, dump, restore, sql
from tests.servers.teams import PostgresTeam, get, versions

pytestmark = pytest.mark.process
WAITS = expiring(silent_server=60)


def parts(team: PostgresTeam, server: LocalNode) -> list[str]:
    status = team.json(server.home.name, "status")
    found = [problem["part"] for problem in status.get("problems", ())]
    assert (status["status"] == "ok") == (not found)
    return found


def for_new_connections(team: PostgresTeam, setting: str) -> None:
    name = team.database_url.rpartition("/")[2]
    other = team.database_url.replace(name, "postgres")
    sql(other, f"ALTER DATABASE {name} {setting}")
    sql(other, f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname='{name}'")


def test_a_database_that_refuses_writes_is_a_problem(team: PostgresTeam) -> None:
    server = team.start_running("one")
    for_new_connections(team, "SET default_transaction_read_only=on")
    until(lambda: "cannot write to the database" in team.run("one", "status"))
    assert "cannot write to the database" in team.attempt("one", "doctor").stdout
    assert b"cannot write to the database" in get(server, "/")[1]
    assert b'dpip_problem{part="database"} 1' in get(server, "/metrics")[1]
    assert get(server, "/readyz/database")[0] == 200, "it still serves packages"
    assert (get(server, "/readyz/database/")[0], get(server, "/readyz/db")[0]) == (200, 404)
    for_new_connections(team, "RESET default_transaction_read_only")
    until(lambda: not parts(team, server))


def test_a_missing_privilege_is_a_problem(team: PostgresTeam) -> None:
    role = f"user_{team.database_url.rpartition('_')[2]}"
    sql(team.database_url, f"CREATE USER {role} PASSWORD 'p'")
    for kind in ("TABLES", "SEQUENCES"):
        sql(team.database_url, f"GRANT ALL ON ALL {kind} IN SCHEMA public TO {role}")
    sql(team.database_url, f"REVOKE INSERT ON rulings FROM {role}")
    url = f"postgresql://{role}:p@{team.database_url.partition('@')[2]}"
    server = team.start("one", DPIP_DATABASE_URL=url)
    server.run_tasks("watermark")
    assert "may not change the tables rulings" in team.run("one", "status")


def test_rules_that_cannot_be_issued_are_a_problem(team: PostgresTeam) -> None:
    server = team.start("one")
    team.run("one", "invite", "alice", "--url", server.url)
    sql(team.database_url, "ALTER TABLE own_rules ADD CONSTRAINT never CHECK (false) NOT VALID")
    team.run("one", "block", "lamp==2.0", "--why", "steals keys")
    server.run_tasks("servers of the team")
    assert parts(team, server) == ["rules"]
    sql(team.database_url, "ALTER TABLE own_rules DROP CONSTRAINT never")
    server.run_tasks("servers of the team")
    assert parts(team, server) == []


def test_a_damaged_key_is_a_problem(team: PostgresTeam) -> None:
    server = team.start("one")
    sql(team.database_url, "UPDATE team_files SET content=content || 'x'")
    server.run_tasks("changes of other servers")
    assert parts(team, server) == ["key"]


def test_a_publication_of_all_tables_breaks_nothing(team: PostgresTeam) -> None:
    without_key = """
        SELECT tablename FROM pg_tables WHERE schemaname='public' AND NOT EXISTS (
          SELECT FROM pg_index WHERE indrelid=to_regclass(tablename) AND indisprimary)
    """
    with psycopg.connect(team.database_url) as database:
        assert database.execute(without_key).fetchall() == []
    server = team.start("one")
    team.run("one", "invite", "alice", "--url", server.url)
    server.run_tasks("servers of the team")
    sql(team.database_url, "CREATE PUBLICATION everything FOR ALL TABLES")
    team.publish(server)
    team.run("one", "block", "lamp==2.0", "--why", "steals keys")
    server.run_tasks("servers of the team")
    assert parts(team, server) == []
    assert team.json("one", "team")["rules"]["blocks"]


def test_each_change_names_the_server_that_it_has_missed(
    team: PostgresTeam, caplog: pytest.LogCaptureFixture
) -> None:
    team.start_running("one", **expiring(silent_server=0.5))
    cut_off = team.start("two")
    cut_off.run_tasks("watermark")
    name = next(s["name"] for s in team.json("one", "team")["servers"] if s["home"].endswith("two"))
    assert name.endswith(cut_off.url.rpartition(":")[2])
    changes = (
        ("one", "private", "token", "add", "bob"),
        ("one", "private", "token", "remove", "bob"),
        ("one", "block", "lamp==2.0", "--why", "steals keys"),
    )
    for argv in changes:
        done = team.attempt(*argv)
        assert done.returncode == 0
        assert f"warning: the server {name} has missed this change" in done.stderr
    assert f"the server {name} has not fetched this change" in caplog.text
    (line,) = (line for line in team.run("one", "team").splitlines() if line.startswith(name))
    assert line.endswith("outdated")
    assert f"servers: 2; not answering: {name}" in team.run("one", "status")

    cut_off.schedule_tasks("watermark")
    until(lambda: "outdated" not in team.run("one", "team"))
    assert "is running" in team.attempt("one", "team", "forget", name).stderr
    done = team.attempt("admin", "block", "--undo", "lamp==2.0", **WAITS)
    assert (done.returncode, "missed" in done.stderr) == (0, False)
    cut_off.stop()
    assert len(team.json("one", "team")["servers"]) == 1


@pytest.mark.full
def test_a_server_that_is_gone_can_be_forgotten(team: PostgresTeam, postgres: Postgres) -> None:
    server = team.start("one")
    server.run_tasks("watermark")
    with postgres.stopped():
        server.stop()
    done = team.attempt("admin", "block", "lamp==2.0", "--why", "steals keys")
    hint = done.stderr.rpartition("`dpip ")[2].partition("`")[0]
    assert team.attempt("admin", *hint.split()).stderr == ""
    assert "missed" not in team.attempt("admin", "block", "--undo", "lamp==2.0").stderr
    assert versions(team.start("one"), "lamp") == ["1.0", "2.0"]


def test_servers_are_listed_after_an_earlier_dump(team: PostgresTeam) -> None:
    earlier = dump(team.database_url, team.folder / "team.dump")
    team.run("one", "block", "lamp==2.0", "--why", "steals keys")
    one, two = team.start("one"), team.start("two")
    assert versions(one, "lamp") == versions(two, "lamp")
    restore(team.database_url, earlier, "--clean")
    for server in (one, two):
        server.run_tasks("watermark")
    assert team.run("one", "team").count("ahead of the database") == 2
    assert "not answering" not in team.run("one", "status")
    two.stop()
    said = team.attempt("new", "block", "lamp==1.0", "--why", "steals keys").stderr
    assert (said.count("has missed this change; it keeps"), "team forget" in said) == (1, False)
    one.run_tasks("watermark")
    done = team.attempt("new", "team", "resume")
    assert (done.returncode, "missed" in done.stderr) == (0, False)
    one.run_tasks("watermark")
    assert [each["is_ahead"] for each in team.json("one", "team")["servers"]] == [False]


@pytest.mark.full
def test_no_server_is_blamed_for_a_read_only_database(team: PostgresTeam) -> None:
    team.start("one").run_tasks("watermark")
    sql(team.database_url, "UPDATE notes SET at=at-60")
    assert "not answering" in team.run("one", "team")
    for_new_connections(team, "SET default_transaction_read_only=on")
    assert "unknown: the database is read-only" in team.run("one", "team")
    assert "not answering" not in team.run("one", "status")
