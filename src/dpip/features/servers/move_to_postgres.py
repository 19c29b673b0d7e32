"""Move the state of a home to an empty PostgreSQL database, and its uploads to the bucket.

The uploads are copied first, and then one transaction fills the database. If anything fails before
its commit, the home is as it was. Just before the commit, `state.db` is marked as a cache, so that
no crash leaves two places in which the state can be changed. A cache is complete, and can be moved
to an empty database again: after such a crash, and after the loss of the database. It may be old,
though, so a server that has later changes keeps them, and the bucket gives back later names.
"""

from __future__ import annotations

import secrets
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

from dpip.archives import LocalArchives
from dpip.base.errors import UsageError
from dpip.base.files import output, toml
from dpip.base.system.databases import columns
from dpip.features.servers.postgres import schema, servers, watermarks
from dpip.features.servers.postgres.checks import BATCH
from dpip.features.servers.postgres.connections import Connections
from dpip.features.servers.postgres.database import (
    WRITE,
    TeamDatabase,
    read_cached_position,
    read_position,
    write_cached_position,
)
from dpip.features.servers.postgres.model import bucket_location
from dpip.features.servers.team_bucket import open_team_bucket
from dpip.home import Home, disk_errors
from dpip.settings import OF_THE_TEAM, Settings, default_index, saved
from dpip.store import team_config
from dpip.store.archives.content_store import ipfs_errors, open_uploads_at
from dpip.store.archives.uploads import ObjectStoreUnavailable
from dpip.store.checks.home_check import check_home
from dpip.store.state import restores
from dpip.store.state.schema import FORMAT
from dpip.store.state.shared_database import DatabaseUnavailable, WrongDatabase
from dpip.store.state.sql import insert_into
from dpip.store.state.state import LostUpload, State, StateLost
from dpip.store.state.tables import OnServers, on_servers
from dpip.store.team_config import team_id_of
from koinode.errors import UnreadableKey
from koinode.signing import PrivateKey

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.servers.team_bucket import TeamBucket
    from dpip.store.state.sql import SqlConnection

    ShowProgress = Callable[[int, int, str], object]


@dataclass(frozen=True, slots=True)
class Migrated:
    """What is in the database now. `lost_uploads` are listed, but their files could not be had."""

    is_new_team: bool
    uploads: int
    tokens: int
    lost_uploads: list[LostUpload] = field(default_factory=list)


def _is_empty(settings: Settings) -> bool:
    """Return whether the database has no tables. Raises DatabaseUnavailable."""
    query = "SELECT 1 FROM pg_tables WHERE schemaname=current_schema() LIMIT 1"
    with (
        closing(Connections(settings.database_url, settings.timeouts.database)) as connections,
        connections.transaction("BEGIN") as database,
    ):
        return database.execute(query).fetchone() is None


def _require_empty(settings: Settings) -> None:
    """Raise WrongDatabase if the database has tables, and DatabaseUnavailable."""
    if not _is_empty(settings):
        raise WrongDatabase(
            "the database is not empty, and nothing in it is overwritten",
            hint="create a new one with `createdb`. To add a server to a team that is there"
            " already, start it with an empty data directory",
        )


def migrate(settings: Settings, progress: ShowProgress) -> Migrated:
    """Move a home, whose node must not run, to the database and the bucket of `settings`.

    Raises WrongDatabase, DatabaseUnavailable, ObjectStoreUnavailable and the errors of `State`.
    """
    home = Home(settings.home)
    _require_empty(settings)
    database_id = secrets.token_hex(16)
    bucket = open_team_bucket(settings)
    with closing(State(home.root, without_database=True)) as state, ipfs_errors():
        if state.is_in_postgres and not state.database_id():
            raise StateLost(
                "this server has lost its copy of the team's state",
                hint="run this on another server, or run `dpip node restore FILE`",
            )
        if state.is_in_postgres:
            _check_copy(state, settings)
        is_new_team = not (state.is_in_postgres or state.has_decisions())
        key = team_config.read_file(state, Home.node_key) or _key_of(home)
        team_id = team_id_of(key)
        bucket.check()
        if bucket.team_id() not in {None, team_id}:
            # A job that runs this at each deployment must not hide the loss of the database.
            raise WrongDatabase(
                f"{bucket_location(settings.archive_url)} belongs to a team already",
                hint="if its database is lost, run this on one of its servers, or restore a backup"
                " with `dpip node restore FILE`. A new team needs another prefix in archive_url",
            )
        lost = _copy_uploads(state, settings, bucket, database_id, progress)
        replaced_id = state.database_id()
        _fill(state, settings, database_id, key)
        _finish(settings, bucket, team_id)
        # The bucket may know of later names. If this fails, the first server does the same.
        with closing(_open(state, settings)) as database, suppress(DatabaseUnavailable):
            database.check_copy()
        # The bucket has these now, and a damaged copy here would hide the intact one.
        on_disk = LocalArchives(home.uploads)
        for sha256 in state.listed_upload_hashes() - {loss.sha256 for loss in lost}:
            on_disk.delete(sha256)
            if replaced_id:
                # With that claim, a deleted upload would stay in the bucket for ever.
                bucket.drop_claim(sha256, replaced_id)
        return Migrated(is_new_team, len(state.listed_uploads()), len(state.valid_tokens()), lost)


def _open(state: State, settings: Settings) -> TeamDatabase:
    return TeamDatabase(settings, Home(settings.home), state.connection, for_node=False)


def _check_copy(state: State, settings: Settings) -> None:
    """Compare a cache with its database if that is still there, and with the bucket's marker."""
    # A variable may name the new database, while `config.toml` has the one that was used so far.
    earlier_url = saved(settings.home).database_url or settings.database_url
    with closing(_open(state, settings._replace(database_url=earlier_url))) as earlier:
        with suppress(DatabaseUnavailable):
            earlier.check_copy()
        earlier.require_whole_copy()


def finish_if_migrated(settings: Settings) -> Literal["unchanged", "finished"] | None:
    """Take the last steps of `migrate` again, if it was interrupted or the bucket was replaced.

    Returns None if the database has no team yet, or this home has a state that it would replace.
    Raises DatabaseUnavailable, ObjectStoreUnavailable and the errors of `State`.
    """
    if _is_empty(settings):
        return None
    try:
        with closing(State(settings.home, for_node=True)) as state:
            state.require_database()
            with state.connection() as cache:
                position, _ = read_cached_position(cache)
    except WrongDatabase:
        return None
    bucket = open_team_bucket(settings)
    with ipfs_errors():
        if bucket.team_id() is None:
            _finish(settings, bucket, position.team_id)
            return "finished"
    return "unchanged"


def _finish(settings: Settings, bucket: TeamBucket, team_id: str) -> None:
    """Take the steps after the commit. The mark in the bucket shows that all are done."""
    with disk_errors(settings.home):
        Home(settings.home).cache_mark.touch()
    _save_settings(settings)
    bucket.set_team_id(team_id)


def _save_settings(settings: Settings) -> None:
    """Update `config.toml`: it names the database, which has the team's settings."""
    path = Home(settings.home).config
    document = toml.read_document(path)
    moved = set(OF_THE_TEAM) - {"name"}
    with closing(State(settings.home, without_database=True)) as state:
        if "followed_indexes" not in team_config.saved_settings(state):
            # A server keeps its own list until the team has one: see `store/team_config.py`.
            moved.remove("followed_indexes")
    for name in moved:
        document.pop(name, None)
    # So that a service starts as before, without the variables that this command has had.
    document["database_url"] = settings.database_url
    document["archive_url"] = settings.archive_url
    with disk_errors(path):
        output.write(path, toml.encode(document), private=True)


def _key_of(home: Home) -> bytes:
    """Return the key by which members know a home; a new one if its node has never run."""
    with disk_errors(home.node_key):
        if not home.node_key.exists():
            home.koi.mkdir(mode=0o700, exist_ok=True)
            PrivateKey.generate().save(home.node_key)
        pem = home.node_key.read_bytes()
    try:
        PrivateKey.load(home.node_key)
    except UnreadableKey as error:
        hint = "take it from a backup; or delete it, and invite all members again"
        raise StateLost(str(error), hint=hint) from None
    return pem


def _copy_uploads(
    state: State,
    settings: Settings,
    bucket: TeamBucket,
    database_id: str,
    progress: ShowProgress,
) -> list[LostUpload]:
    """Put the uploads into the team's bucket, and return those that are lost."""
    # A variable may name a new bucket, while `config.toml` has the one that was used so far.
    earlier_bucket = saved(settings.home).archive_url or settings.archive_url
    source = open_uploads_at(
        settings._replace(
            archive_url=earlier_bucket,
            database_url=settings.database_url if state.is_in_postgres else "",
        )
    )
    checked = check_home(
        state, source, progress=lambda total, done, _: progress(total, done, "verifying")
    )
    if checked.unchecked:
        raise ObjectStoreUnavailable(checked.unchecked[0].problem)
    for loss in checked.lost:
        if source.find(loss.sha256) is None and bucket.is_listed_for_any_url(loss.sha256):
            raise UsageError(
                f"{loss.filename} is not in {bucket_location(earlier_bucket)}, but in a bucket that"
                " this data directory has used before",
                hint="name that one with `dpip config set archive_url URL`, and the new one in"
                " DPIP_ARCHIVE_URL. If it is gone, delete uploads/buckets in the data directory",
            )
    lost_hashes = {loss.sha256 for loss in checked.lost}
    uploads = [each for each in state.listed_uploads() if each.sha256 not in lost_hashes]
    is_same_bucket = bucket_location(earlier_bucket) == bucket_location(settings.archive_url)
    total = sum(upload.size for upload in uploads)
    done = 0
    for upload in uploads:
        progress(total, done, upload.filename)
        done += upload.size
        stored = source.with_cache().find(upload.sha256)
        assert stored is not None, "it has just been checked"
        if stored.path is None and stored.is_permanent and is_same_bucket:
            bucket.claim(upload.sha256, database_id)
        else:
            with stored.as_file() as path:
                bucket.store(path, upload.sha256, upload.filename, database_id)
    return checked.lost


def _fill(state: State, settings: Settings, database_id: str, key: bytes) -> None:
    """Create the tables with the rows of a home, and make its `state.db` their cache."""
    home = Home(settings.home)
    bucket = bucket_location(settings.archive_url)
    # Nobody else uses the database yet, so slow steps delay no one.
    timeout = max(settings.timeouts.database, 60.0)
    with (
        closing(Connections(settings.database_url, timeout)) as connections,
        connections.transaction(WRITE.format(milliseconds=timeout * 1000)) as database,
        state.local_transaction() as local,
    ):
        schema.create(database)
        database.execute(
            insert_into("dpip_team", ["database_id", "team_id", "created", "format", "bucket"]),
            (database_id, team_id_of(key), time.time(), FORMAT.version, bucket),
        )
        if state.is_in_postgres:
            cached, _ = read_cached_position(local)
            # A restored database uses its numbers again. So if this copy is from before a restore,
            # no number says that it has the changes of another server.
            is_from_lost_history = local.execute(restores.IS_WAITING).fetchone() is not None
            origin = (cached.database_id, 0 if is_from_lost_history else cached.change_number)
            database.execute("INSERT INTO dpip_copied_from VALUES (?,?)", origin)
        else:
            _store_config(local, settings, home, key)
        tables = on_servers(OnServers.CACHED, OnServers.UNCACHED)
        if state.is_in_postgres:
            # A server has no copy of the others, at most their rows from before it became one.
            tables = on_servers(OnServers.CACHED)
        for table in tables:
            database.execute(f"DELETE FROM {table}")  # Migrations insert some rows.
            statement = insert_into(table, columns(local, table))
            rows = local.execute(f"SELECT * FROM {table}")
            while batch := rows.fetchmany(BATCH):
                database.executemany(statement, batch)
        watermarks.remove_all(database)
        servers.remove_all(database)
        position = read_position(database)
        write_cached_position(local, position, position.change_number)


def _store_config(database: SqlConnection, settings: Settings, home: Home, key: bytes) -> None:
    for name in OF_THE_TEAM:
        # An empty list keeps away the default index of a distribution.
        default = default_index() if name == "followed_indexes" else Settings._field_defaults[name]
        if getattr(settings, name) != default:
            team_config.write_setting(database, name, getattr(settings, name))
    team_config.write_file(database, Home.node_key, key)
    for path in home.guard.glob(home.advisories("*").name):
        with disk_errors(path):
            team_config.write_file(database, path.relative_to(home.root), path.read_bytes())
