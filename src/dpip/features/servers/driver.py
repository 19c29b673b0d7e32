"""How the store reaches a team's database and bucket: the `Driver` of `shared_database.py`.

psycopg and obstore are optional, so each function imports what needs them.
"""

from __future__ import annotations

from contextlib import closing, suppress
from importlib.util import find_spec
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, UsageError, missing_extra
from dpip.features.servers.backup import as_single_server as as_single_server  # noqa: PLC0414 - part of the driver
from dpip.store.state.state import State

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from dpip.archives import StoredArchive
    from dpip.home import Home
    from dpip.settings import Settings
    from dpip.store.archives.uploads import UploadStore
    from dpip.store.bucket import BucketArchives
    from dpip.store.state.shared_database import LocalCopy, SharedDatabase


def open_database(home: Home, copy: LocalCopy, *, for_node: bool) -> SharedDatabase:
    """Return the database of a home's settings, without connecting yet. Raises UsageError."""
    home.require_primary("the setting database_url")
    loaded = settings.load({"home": home.root})
    require_postgres(loaded)
    from dpip.features.servers.postgres.database import TeamDatabase

    return TeamDatabase(loaded, home, copy, for_node=for_node)


def open_uploads(loaded: Settings, cache: BucketArchives) -> UploadStore:
    """Return the team's uploads and pinned files, together with the `cache` in its bucket."""
    from dpip.features.servers.team_bucket import open_team_uploads

    return open_team_uploads(loaded, cache)


def may_have_project(home: Path, name: str) -> bool:
    """Return False if it is certain that no server of the team has stored a project."""
    from dpip.features.servers.page_entries import PageEntries

    with suppress(DpipError, OSError), closing(State(home)) as state:
        return bool(PageEntries(settings.load(), state).names(name))
    return True


def fetch_pins(home: Path) -> tuple[list[StoredArchive], Sequence[object]]:
    """Let a home have all pins of its team. Return their files in the bucket, and the failures."""
    from dpip.features.servers.team_pins import open_team_pins
    from dpip.store.archives.uploads import ObjectStoreUnavailable

    with open_team_pins(home) as pins:
        failures = pins.fetch(is_to_check=lambda _: True)
        if any(isinstance(failure.error, ObjectStoreUnavailable) for failure in failures):
            return [], failures
        return pins.files(), failures


def migrate(home: Home, progress: Callable[[int, int, str], object]) -> None:
    """Move a home that has been restored from a backup to the database of its settings."""
    loaded = settings.load({"home": home.root})
    require_postgres(loaded)
    from dpip.features.servers import move_to_postgres

    move_to_postgres.migrate(loaded, progress)


def require_postgres(loaded: Settings) -> None:
    """Raise UsageError unless `database_url` comes with a bucket, and its extra is installed."""
    if not loaded.archive_url:
        raise UsageError(
            "the setting database_url needs a bucket, in which all servers find the uploads",
            hint="set archive_url too, for example to s3://bucket/prefix",
        )
    for module in ("psycopg", "obstore"):
        if find_spec(module) is None:
            raise missing_extra("postgres", "the setting database_url")


def check_database_url(loaded: Settings) -> None:
    """Check the database's URL, and the files that it names, for `dpip config set`."""
    if not loaded.database_url:
        return
    if find_spec("psycopg") is None:
        raise missing_extra("postgres", "the setting database_url")
    from dpip.features.servers.postgres import connections

    connections.check_url(loaded.database_url)
