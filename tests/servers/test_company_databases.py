"""PostgreSQL as companies have it: a recent version, no superuser, a pool, a firewall, no MD5."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import psycopg
import pytest
from tests.ipfs.s3 import S3Server
from tests.lib import programs
from tests.lib.nodes import node_process
from tests.lib.ports import free_port
from tests.lib.stand_ins import recorded_calls
from tests.lib.timeouts import expiring
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.servers.postgres import PASSWORD, Postgres, postgres_server, sql
from tests.servers.teams import ACME, PostgresTeam, download, versions

from dpip.features.servers.postgres.connections import Connections
from dpip.features.servers.postgres.database import TeamDatabase
from dpip.features.servers.postgres.markers import Markers

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(600)]
OLD_DEFAULT = "ALTER TABLE dpip_changes ALTER change_id SET DEFAULT md5(random()::text)"


@pytest.fixture(scope="module", params=["Debian's", "18"])
def postgres(request: pytest.FixtureRequest) -> Iterator[Postgres]:
    program = None
    if request.param == "18":
        program = (programs.directory() / "postgresql-18" / "bin" / "postgres").resolve()
        if not program.exists():
            programs.absent("postgresql-18", "run .ci/peers/postgres-18")
    with postgres_server(program=program, superuser="provider", auth="scram-sha-256") as server:
        yield server


def url_of(postgres: Postgres, user: str, database: str) -> str:
    return f"postgresql://{user}:{PASSWORD}@127.0.0.1:{postgres.port}/{database}"


def run_printed(postgres: Postgres, page: str, heading: str, cwd: Path, **variables: str) -> None:
    """Run the first block of commands below a heading of the docs."""
    text = (programs.ROOT / "docs" / page).read_text("utf-8").partition(f"# {heading}\n")[2]
    block = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)[0]
    path = f"{postgres.program.parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-e", "-c", block],
        # Without a terminal, `createuser` reads the new password from here, twice.
        input=f"{PASSWORD}\n" * 2,
        start_new_session=True,
        env={"PATH": path, **variables},
        cwd=cwd,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def require_marker_of_last_change(team: PostgresTeam) -> None:
    """The ID of a change becomes part of a name in the bucket, by which a restore is detected."""
    with psycopg.connect(team.database_url) as database:
        query = "SELECT change_id FROM dpip_changes ORDER BY change_number DESC LIMIT 1"
        [(last,)] = database.execute(query).fetchall()
    assert last in [marker.change_id for marker in Markers(team.archive_url, 60).find()]


def test_the_commands_of_the_manual_need_no_superuser(
    blank: PostgresTeam, postgres: Postgres, tmp_path: Path
) -> None:
    sql(postgres.url("postgres"), f"CREATE USER admin CREATEROLE CREATEDB PASSWORD '{PASSWORD}'")
    login = {"PGHOST": "127.0.0.1", "PGPORT": str(postgres.port), "PGPASSWORD": PASSWORD}
    page = "manual/several-servers.md"
    run_printed(postgres, page, "Create the database", tmp_path, PGUSER="admin", **login)
    url = blank.database_url = url_of(postgres, "dpip", "dpip")
    blank.run("one", "node", "migrate")
    secret = blank.publish(blank.start("one"))
    for heading in ("Use PostgreSQL's own tools", "What dpip needs of PostgreSQL"):
        run_printed(postgres, "reference/shared-state.md", heading, tmp_path, DPIP_DATABASE_URL=url)
    server = blank.start("two")
    assert upload(server, secret, wheel("acme", "1.1"))[0] == 200
    assert versions(server, "acme") == ["1.0", "1.1"]
    require_marker_of_last_change(blank)


@pytest.mark.parametrize(
    "statement",
    [
        "GRANT ALL ON DATABASE {name} TO {name}",
        "REVOKE ALL ON SCHEMA public FROM PUBLIC",
        "REVOKE CONNECT ON DATABASE {name} FROM PUBLIC",
    ],
)
def test_a_missing_privilege_is_named(
    blank: PostgresTeam, postgres: Postgres, statement: str
) -> None:
    name = blank.database_url.rpartition("/")[2]
    sql(blank.database_url, f"CREATE USER {name} PASSWORD '{PASSWORD}'")
    sql(blank.database_url, statement.format(name=name))
    url = url_of(postgres, name, name)
    said = blank.attempt("one", "node", "migrate", DPIP_DATABASE_URL=url).stderr
    assert "lacks a privilege" in said
    assert "network" not in said
    sql(blank.database_url, f"ALTER DATABASE {name} OWNER TO {name}")
    blank.run("one", "node", "migrate", DPIP_DATABASE_URL=url)


def test_a_new_database_needs_no_md5(blank: PostgresTeam) -> None:
    sql(blank.database_url, "ALTER FUNCTION pg_catalog.md5(text) RENAME TO gone")
    sql(blank.database_url, "ALTER FUNCTION pg_catalog.md5(bytea) RENAME TO gone")
    blank.run("one", "node", "migrate")
    blank.publish(blank.start("one"))
    assert download(blank.start("two"), ACME) == (200, ACME.content)
    require_marker_of_last_change(blank)


def test_a_database_with_md5_stays_as_it_is(team: PostgresTeam) -> None:
    sql(team.database_url, OLD_DEFAULT)
    team.publish(team.start("one"))
    assert download(team.start("two"), ACME) == (200, ACME.content)
    require_marker_of_last_change(team)
    with psycopg.connect(team.database_url) as database:
        with_md5 = "SELECT table_name FROM information_schema.columns WHERE column_default ~ 'md5'"
        assert database.execute(with_md5).fetchall() == [("dpip_changes",)]


@pytest.mark.parametrize(("query", "seconds"), [("", 30), ("?keepalives_idle=7", 7)])
def test_an_idle_connection_is_not_quiet_for_minutes(
    postgres: Postgres, query: str, seconds: int
) -> None:
    with (
        contextlib.closing(Connections(postgres.url("postgres") + query, 60)) as connections,
        connections.transaction("BEGIN") as transaction,
        socket.socket(fileno=socket.dup(transaction.connection.fileno())) as channel,
    ):
        assert channel.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert channel.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == seconds


@contextlib.contextmanager
def pgbouncer(postgres: Postgres, url: str, pool_size: int) -> Iterator[str]:
    """Run PgBouncer in transaction mode, and yield the URL of a database through it."""
    program, port = programs.require("pgbouncer", "/usr/sbin/pgbouncer"), free_port()
    pooled = url.replace(f":{postgres.port}/", f":{port}/")
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Path(folder).chmod(0o755)
        Path(folder, "users").write_text(f'"provider" "{PASSWORD}"\n')
        Path(folder, "pool.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={postgres.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            "auth_type = scram-sha-256\nauth_file = users\n"
            f"pool_mode = transaction\ndefault_pool_size = {pool_size}\n"
        )
        user = "nobody" if os.geteuid() == 0 else None  # It refuses to run as root.
        with subprocess.Popen([program, "--quiet", "pool.ini"], cwd=folder, user=user) as process:

            def answers() -> bool:
                assert process.poll() is None, "PgBouncer has not started"
                with contextlib.suppress(psycopg.OperationalError):
                    sql(pooled, "SELECT 1")
                    return True
                return False

            try:
                until(answers)
                yield pooled
            finally:
                process.kill()


def test_a_pool_of_five_takes_forty_uploads_at_once(
    postgres: Postgres, s3: S3Server, tmp_path: Path
) -> None:
    archives = [wheel("acme", f"1.{number}") for number in range(40)]
    with PostgresTeam(tmp_path, postgres, s3) as team:
        team.database_url = team.enter_context(pgbouncer(postgres, team.database_url, 5))
        team.run("one", "node", "migrate")
        secret = team.run("one", "private", "token", "add", "ci", "--project=acme")
        # Writers that starve each other must get their 503, as they do with the usual limits.
        limits = expiring(database=20, database_check=20, silent_server=3)
        servers = [
            team.enter_context(node_process(tmp_path / home, **team.variables(home), **limits))
            for home in ("one", "two")
        ]
        together = threading.Barrier(len(archives))

        def send(number: int) -> tuple[int, str]:
            together.wait()
            return upload(servers[number % 2], secret, archives[number], timeout=300)

        with ThreadPoolExecutor(len(archives)) as threads:
            answers = list(threads.map(send, range(len(archives))))
        assert [text for status, text in answers if status != 200] == []
        for server in servers:
            assert len(versions(server, "acme", secret)) == len(archives)
            for archive in archives:
                assert download(server, archive, secret) == (200, archive.content)


def test_waiting_writers_give_up_together_and_the_next_one_succeeds(team: PostgresTeam) -> None:
    server = team.start("one", **expiring(database=5))
    secret = team.publish(server)
    archives = [wheel("acme", f"2.{number}") for number in range(4)]
    with (
        psycopg.connect(team.database_url) as administrator,
        recorded_calls(TeamDatabase, "_locked") as attempts,
        ThreadPoolExecutor(len(archives)) as threads,
    ):
        administrator.execute("SELECT 1 FROM dpip_team FOR UPDATE")
        answers = threads.map(partial(upload, server, secret), archives)
        assert {status for status, _ in answers} == {503}
    assert len(attempts) < len(archives)
    assert upload(server, secret, archives[0])[0] == 200
