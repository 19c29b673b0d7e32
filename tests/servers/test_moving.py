"""`dpip node migrate`, and backups from one engine to the other."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.ipfs.s3 import S3Server
from tests.lib.nodes import dpip_process
from tests.lib.ports import free_port
from tests.lib.stand_ins import raising
from tests.lib.uploading import upload
from tests.servers.postgres import PASSWORD, Postgres, sql
from tests.servers.teams import ACME, ALONE, BAD_LAMP, LAMP, PostgresTeam, download, get, versions

from dpip.base.errors import DiskFull
from dpip.store.archives.content_store import Limit, opened
from dpip.store.bucket import connect
from dpip.store.databases import Databases

pytestmark = pytest.mark.process


@pytest.mark.full_except("on the disk")
@pytest.mark.parametrize("uploads_were", ["on the disk", "in the bucket", "in another bucket"])
def test_a_team_moves_and_its_members_go_on(
    blank: PostgresTeam, s3: S3Server, uploads_were: str
) -> None:
    team, port = blank, free_port()
    if "bucket" in uploads_were:
        url = s3.bucket("earlier") if "another" in uploads_were else team.archive_url
        team.run("old", "config", "set", "archive_url", url, **ALONE)
    team.run("old", "config", "set", "cooldown", "1h", **ALONE)
    old = team.start("old", port, **ALONE)
    secret = team.publish(old, **ALONE)
    as_member = ALONE | {"DPIP_TEAM": team.run("old", "invite", "alice", **ALONE)}
    alice = team.start("alice", **as_member)
    assert versions(alice, "acme") == ["1.0"]
    assert "dpip node stop" in team.attempt("old", "node", "migrate").stderr
    old.stop()

    assert "Moved 1 upload, 2 tokens" in team.run("old", "node", "migrate")
    assert "Nothing has changed" in team.run("old", "node", "migrate")
    assert download(team.start("new", port), ACME, secret) == (200, ACME.content)
    assert team.run("new", "config", "get", "cooldown") == "1h"
    team.run("new", "block", "lamp==2.0", "--why", "steals keys")
    assert team.json("alice", "status", **as_member)["team"]["problem"] is None
    assert download(alice, BAD_LAMP)[0] == 403
    assert team.json("new", "team")["recovery"] is None
    # The old home has saved both settings.
    assert download(team.start("old", **ALONE), BAD_LAMP)[0] == 403


@pytest.mark.full_except("PostgreSQL")
@pytest.mark.parametrize("engine", ["SQLite", "PostgreSQL"])
def test_a_backup_outlasts_the_database_and_the_bucket(
    team: PostgresTeam, postgres: Postgres, s3: S3Server, engine: str
) -> None:
    port, backup = free_port(), team.folder / "nightly.tar"
    server = team.start("first", port)
    secret = team.publish(server)
    invitation = team.run("first", "invite", "alice")
    team.run("first", "config", "set", "cooldown", "1h")
    for home in ("first", "empty-home-of-a-job"):
        team.run(home, "node", "backup", str(backup))
        assert PASSWORD.encode() not in backup.read_bytes()
    assert "not empty" in team.attempt("restored", "node", "restore", str(backup)).stderr
    server.stop()

    team.database_url = team.archive_url = ""
    if engine == "PostgreSQL":
        team.database_url, team.archive_url = postgres.database(), s3.bucket("replacement")
    team.run("restored", "node", "restore", str(backup))
    home = "restored" if engine == "SQLite" else "another"
    assert download(team.start(home, port), ACME, secret) == (200, ACME.content)
    assert team.run(home, "config", "get", "cooldown") == "1h"
    assert "Resumed" in team.run(home, "team", "resume")
    assert versions(team.start("alice", DPIP_TEAM=invitation, **ALONE), "acme") == ["1.0"]


def test_any_server_can_replace_a_lost_database(team: PostgresTeam, postgres: Postgres) -> None:
    one, two = team.start("one"), team.start("two")
    team.publish(one)
    assert versions(two, "acme") == ["1.0"]
    postgres.replace(team.database_url, postgres.database())
    assert "belongs to a team already" in team.attempt("empty", "node", "migrate").stderr
    two.stop()
    team.run("two", "node", "migrate")
    team.run("two", "block", "lamp==2.0", "--why", "steals keys")
    assert download(one, BAD_LAMP)[0] == 403
    assert download(team.start("three"), ACME) == (200, ACME.content)
    team.run("two", "private", "delete", ACME.filename)
    assert not connect(team.archive_url).list(f"uploads/{ACME.sha256}").collect()


def test_verify_finds_damage_in_the_bucket_from_any_home(team: PostgresTeam) -> None:
    server = team.start("one")
    secret = team.publish(server)
    team.run("laptop", "store", "verify")
    connect(team.archive_url).put(f"uploads/{ACME.sha256}/archive", ACME.content[::-1])
    for home in ("laptop", "empty"):
        done = team.attempt(home, "store", "verify")
        assert done.returncode
        assert ACME.filename in done.stdout + done.stderr
    assert upload(server, secret, ACME)[0] == 200
    team.run("laptop", "store", "verify")


@pytest.mark.promise(name="restores")
def test_no_server_starts_on_a_wrong_database(
    team: PostgresTeam, postgres: Postgres, s3: S3Server
) -> None:
    def refusal(home: str, **variables: str) -> str:
        done = team.attempt(home, "node", "run", "--port", "0", **variables)
        assert done.returncode
        return done.stderr

    other = {"DPIP_DATABASE_URL": postgres.database()}
    assert "has no team" in refusal("new", **other)
    assert "needs a bucket" in refusal("new", DPIP_ARCHIVE_URL="")
    team.run("other", "node", "migrate", DPIP_ARCHIVE_URL=s3.bucket("other"), **other)
    assert "another team" in refusal("first", **other)
    assert "has its uploads in s3://other/" in refusal("new", **other)
    team.run("used", "block", "lamp", "--why", "steals keys", **ALONE)
    assert "rules of its own" in refusal("used")
    assert "not empty" in team.attempt("used", "node", "migrate").stderr
    (team.folder / "first" / "config.toml").unlink()
    assert "database_url is not set" in refusal("first", **ALONE)


@pytest.mark.parametrize(
    "row", ["blocked_nodes VALUES ('peer')", "quarantines VALUES ('upstream', 'lamp', '{}')"]
)
def test_a_home_with_a_removed_peer_or_a_quarantine_becomes_no_server(
    team: PostgresTeam, row: str
) -> None:
    with Databases(team.folder / "used") as databases:
        databases.state.write(f"INSERT INTO {row}")
    assert "rules of its own" in team.attempt("used", "private", "token", "list").stderr


def test_the_database_of_another_application_is_left_alone(blank: PostgresTeam) -> None:
    sql(blank.database_url, "CREATE TABLE invoices (number BIGINT)")
    assert "not empty" in blank.attempt("first", "node", "migrate").stderr


@pytest.mark.promise(name="secrets-in-urls")
def test_no_error_shows_the_password(blank: PostgresTeam) -> None:
    word = secrets.token_hex(8)
    with_word = blank.database_url.replace(PASSWORD, word)
    urls = [with_word, f"{with_word}?no=1", with_word.replace("@", ""), f"password={word}"]
    urls += [with_word.replace(word, f"{word}{odd}{word}") for odd in ("@", "/", "%z", "?", "#")]
    for url in urls:
        done = blank.attempt("first", "node", "migrate", DPIP_DATABASE_URL=url)
        assert done.returncode
        assert word not in done.stdout + done.stderr


def test_a_laptop_imports_no_driver(tmp_path: Path) -> None:
    code = (
        "import sys, pathlib, dpip.compose, dpip.store.state.state as state;"
        "state.State(pathlib.Path(sys.argv[1])).set_route('acme', 'private');"
        "assert not {'psycopg', 'obstore'} & sys.modules.keys()"
    )
    subprocess.run([sys.executable, "-c", code, tmp_path], check=True)


@pytest.mark.promise(name="restores")
def test_no_server_follows_a_database_made_from_an_old_copy(
    team: PostgresTeam, postgres: Postgres
) -> None:
    server = team.start("one")
    team.publish(server)
    postgres.replace(team.database_url, postgres.database())
    migrated = team.attempt("first", "node", "migrate")
    team.run("first", "private", "token", "add", "later")
    assert versions(server, "acme") == ["1.0"]
    assert "gone back in time" in team.run("one", "status")
    assert "a copy of the team's earlier database" in migrated.stderr


def test_a_migration_that_failed_after_its_commit_is_finished(
    blank: PostgresTeam, postgres: Postgres
) -> None:
    with patch("dpip.features.servers.move_to_postgres._save_settings", raising(DiskFull("full"))):
        assert blank.attempt("first", "node", "migrate").returncode
    blank.run("first", "node", "migrate")
    assert blank.run("first", "config", "get", "archive_url", **ALONE) == blank.archive_url
    refused = blank.attempt("job", "node", "migrate", DPIP_DATABASE_URL=postgres.database())
    assert "belongs to a team already" in refused.stderr


def test_no_team_moves_without_the_uploads_in_its_earlier_bucket(blank: PostgresTeam) -> None:
    earlier = blank.archive_url.replace("?", "-earlier?")
    before = ALONE | {"DPIP_ARCHIVE_URL": earlier}
    old = blank.start("old", **before)
    blank.publish(old, **before)
    old.stop()
    assert "has used before" in blank.attempt("old", "node", "migrate").stderr
    blank.run("old", "config", "set", "archive_url", earlier)
    assert blank.json("old", "node", "migrate")["migrated"]["lost_uploads"] == []


def test_a_node_without_the_settings_changes_no_cache(team: PostgresTeam) -> None:
    team.start("one", **ALONE)
    # The owner's shell has both variables, so this fills the home from the database.
    team.run("one", "config", "list")
    refused = team.attempt("one", "block", "lamp", "--why", "steals keys")
    assert "database_url is not set" in refused.stderr


def test_a_cache_is_neither_backed_up_nor_salvaged_without_its_database(team: PostgresTeam) -> None:
    team.run("one", "config", "list")
    backup = team.attempt("one", "node", "backup", str(team.folder / "old.tar"), **ALONE)
    (team.folder / "one" / "state.db").write_bytes(b"damaged" * 1000)
    for done in (team.attempt("one", "node", "recover", **ALONE), backup):
        assert "database_url is not set" in done.stderr


@pytest.mark.promise(name="restores")
@pytest.mark.full
def test_a_server_with_only_the_bucket_serves_no_strangers_package(blank: PostgresTeam) -> None:
    running = blank.start("running", DPIP_DATABASE_URL="")
    blank.run("first", "node", "migrate")
    running.run_tasks("check of the bucket")
    assert get(running, "/simple/acme/")[0] == get(running, "/readyz/database")[0] == 503
    refused = dpip_process(
        "node", "run", "--port=0", **blank.variables("new") | {"DPIP_DATABASE_URL": ""}
    )
    assert "database_url is not set" in refused.stderr

    backup = str(blank.folder / "backup.tar")
    blank.run("first", "node", "backup", backup)
    blank.run("single", "node", "restore", backup, DPIP_DATABASE_URL="")
    assert versions(blank.start("single", DPIP_DATABASE_URL=""), "lamp") == ["1.0", "2.0"]


def test_no_upload_goes_to_a_bucket_that_only_has_the_same_name(team: PostgresTeam) -> None:
    server = team.start("one")
    secret = team.run("one", "private", "token", "add", "ci", "--project=acme")
    connect(team.archive_url).delete("uploads/team")
    assert upload(server, secret, ACME)[0] == 503
    team.run("one", "node", "migrate")
    assert upload(server, secret, ACME)[0] == 200


def test_common_mistakes_with_the_bucket_are_named(blank: PostgresTeam) -> None:
    def error(**variables: str) -> str:
        return blank.attempt("new", "node", "migrate", **variables).stderr

    misspelt = blank.archive_url.replace("team-", "taem-")
    assert "the bucket does not exist" in error(DPIP_ARCHIVE_URL=misspelt)
    assert "the credentials are wrong" in error(AWS_SECRET_ACCESS_KEY="wrong")


def test_migrate_says_that_it_has_marked_a_replaced_bucket(team: PostgresTeam) -> None:
    bucket = connect(team.archive_url)
    bucket.delete([each["path"] for each in bucket.list().collect()])
    config = team.folder / "first" / "config.toml"
    config.write_text(f'followed_indexes = ["only:bafkqaaa"]\n{config.read_text()}')
    assert "Marked the bucket" in team.run("first", "node", "migrate")
    assert "only:bafkqaaa" in config.read_text(), "the team has no list to take its place"
    assert "Nothing has changed" in team.run("first", "node", "migrate")


def test_a_block_on_a_stopped_server_does_not_ask_to_start_it(team: PostgresTeam) -> None:
    assert "applies on all servers" in team.run("first", "block", "lamp", "--why", "steals keys")


@pytest.mark.full
def test_a_cached_file_that_is_gone_is_forgotten_completely(blank: PostgresTeam) -> None:
    """As after a restore, because a backup lacks the cached files of the bucket."""
    server = blank.start("one", **ALONE)
    assert versions(server, "lamp")
    assert download(server, LAMP)[0] == 200
    server.stop()
    with Databases(server.home) as databases, opened(server.home) as archives:
        archives.add(LAMP.sha256, split=False)
        archives.files.delete(LAMP.sha256)
        assert "lost-archive" in blank.attempt("one", "store", "verify", **ALONE).stdout
        Limit(databases, 0).forget_lost(archives)
    blank.run("one", "store", "verify", **ALONE)


@pytest.mark.full
@pytest.mark.parametrize("engine", ["SQLite", "PostgreSQL"])
def test_a_restored_home_misses_no_cached_file(
    team: PostgresTeam, postgres: Postgres, engine: str
) -> None:
    server, backup = team.start("one"), str(team.folder / "nightly.tar")
    team.publish(server)
    assert versions(server, "lamp")
    assert download(server, LAMP)[0] == 200
    server.stop()
    team.run("one", "store", "gc")
    team.run("one", "node", "backup", backup)
    variables = ALONE if engine == "SQLite" else {"DPIP_DATABASE_URL": postgres.database()}
    team.run("restored", "node", "restore", backup, **variables)
    team.run("restored", "store", "verify", **variables)


@pytest.mark.full
@pytest.mark.parametrize("catalog", ["has it", "has forgotten it"])
def test_a_repair_forgets_an_upload_that_a_restore_has_dropped(
    team: PostgresTeam, postgres: Postgres, catalog: str
) -> None:
    server, backup = team.start("one"), str(team.folder / "nightly.tar")
    team.run("one", "node", "backup", backup)
    team.publish(server)
    server.stop()
    with patch.dict(os.environ, team.variables("one")), opened(server.home) as archives:
        archives.add(ACME.sha256, split=False)  # as the node's maintenance does
    postgres.replace(team.database_url, postgres.database())
    connect(team.archive_url).delete(f"uploads/{ACME.sha256}/archive")
    team.run("restored", "node", "restore", backup)
    if catalog == "has forgotten it":
        with Databases(server.home) as databases:
            databases.catalog.drop_archive(ACME.sha256).result()
    found = team.attempt("one", "store", "verify")
    assert "lost-archive" in found.stdout, found.stderr
    team.run("one", "store", "verify", "--repair")
    team.run("one", "store", "verify")
