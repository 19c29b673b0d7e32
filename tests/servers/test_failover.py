"""A real standby is promoted, and the servers find it by a URL that names both hosts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest
from tests.ipfs.s3 import S3Server
from tests.lib.waiting import until
from tests.servers.postgres import Postgres, postgres_server, sql
from tests.servers.teams import ACME, BAD_LAMP, PostgresTeam, download, get, versions

from dpip.features.private import service

pytestmark = pytest.mark.process
BLOCK = ("block", "lamp==2.0", "--why", "steals keys")


class Replicated(PostgresTeam):
    def __init__(self, folder: Path, primary: Postgres, standby: Postgres, s3: S3Server) -> None:
        super().__init__(folder, primary, s3)
        self.primary, self.standby = primary, standby
        first, second = (urlsplit(each.url("")).port for each in (primary, standby))
        self.database_url = self.database_url.replace(f":{first}", f":{first},127.0.0.1:{second}")
        self.database_url += "?target_session_attrs=read-write"

    def wait_for_standby(self) -> None:
        written = value(self.primary, "SELECT pg_current_wal_lsn()")
        until(lambda: value(self.standby, f"SELECT pg_last_wal_replay_lsn() >= '{written}'"))

    def fail_over(self) -> None:
        self.primary.stop()
        assert value(self.standby, "SELECT pg_promote()")


def value(server: Postgres, query: str) -> object:
    with psycopg.connect(server.url("postgres")) as database:
        return database.execute(query).fetchall()[0][0]


@pytest.fixture
def replicated(s3: S3Server, tmp_path: Path) -> Iterator[Replicated]:
    with (
        postgres_server() as primary,
        postgres_server(standby_of=primary) as standby,
        Replicated(tmp_path, primary, standby, s3) as team,
    ):
        team.run("first", "node", "migrate")
        yield team


@pytest.mark.full
def test_a_current_standby_takes_over_without_any_loss(replicated: Replicated) -> None:
    team, server = replicated, replicated.start("one")
    team.publish(server)
    team.wait_for_standby()
    team.fail_over()
    team.run("one", *BLOCK)
    for each in (server, team.start("new")):
        assert download(each, ACME) == (200, ACME.content)
        assert download(each, BAD_LAMP)[0] == 403
        assert team.json(each.home.name, "status")["status"] == "ok"


def test_a_standby_that_lags_makes_no_private_name_public(
    replicated: Replicated, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The lost upload must leave its page at once, and not only when that expires.
    monkeypatch.setattr(service, "POLICY", replace(service.POLICY, max_age=3600))
    team, server = replicated, replicated.start("one")
    team.run("one", "invite", "alice", "--url", server.url)
    team.wait_for_standby()
    for statement in ("ALTER SYSTEM SET primary_conninfo=''", "SELECT pg_reload_conf()"):
        sql(team.standby.url("postgres"), statement)
    until(lambda: not value(team.standby, "SELECT count(*) FROM pg_stat_wal_receiver"))
    team.publish(server)
    team.run("one", *BLOCK)
    team.fail_over()

    new = team.start("new")
    assert get(new, "/simple/acme/")[0] == 404
    assert team.json("new", "status")["status"] == "waiting"
    assert b'dpip_problem{part="restored"} 1' in get(new, "/metrics")[1]
    assert "the rule about lamp==2" in team.run("new", "team")
    assert versions(server, "acme") == ["1.0"]
    assert download(server, BAD_LAMP)[0] == 403

    team.run("new", "team", "resume")
    team.run("new", *BLOCK)
    for each in (server, new):
        assert get(each, "/simple/acme/")[0] == 404
        assert download(each, BAD_LAMP)[0] == 403
        assert team.json(each.home.name, "status")["status"] == "ok"
