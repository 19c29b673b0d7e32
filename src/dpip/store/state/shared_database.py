"""What the store needs from the feature for several servers, which it does not import.

With the setting `database_url`, the state is in a database that several servers share, and the
uploads are in their bucket. The store reaches both through a *driver*. Commands and nodes open the
store in many places, so each process names its driver once, with `settings.register_driver`.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Protocol

from dpip import settings
from dpip.base.errors import DpipError

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Iterable, Sequence
    from contextlib import AbstractContextManager
    from pathlib import Path
    from types import ModuleType

    from dpip.archives import StoredArchive
    from dpip.home import Home
    from dpip.store.state.listed_server import ListedServer
    from dpip.store.state.sql import SqlConnection

    LocalCopy = Callable[[], AbstractContextManager[sqlite3.Connection]]
    Transaction = AbstractContextManager[SqlConnection]

LEASE = 0.2
"""Seconds for which a server relies on its last look at the database. All releases must agree."""


class DatabaseUnavailable(DpipError):
    """The team's PostgreSQL database cannot be used now, so nothing can be changed."""

    slug = "database-unavailable"
    default_hint = "check PostgreSQL, the network and the setting database_url; then try again"
    http_status = 503


class WrongDatabase(DatabaseUnavailable):
    """The database is empty or another team's, or does not fit this node or this release."""

    slug = "wrong-database"
    exit_code = 3
    default_hint = "check the settings database_url and archive_url"


class SharedDatabase(Protocol):
    """The database of which `state.db` is a copy. Methods block, and raise DatabaseUnavailable.

    `TeamDatabase` in `features/servers/postgres/database.py` documents them.
    """

    failure: DatabaseUnavailable | None
    """Why the last `update_cache` has failed."""

    @property
    def position(self) -> object:
        """A value that differs after each change that `update_cache` has fetched."""

    @property
    def is_behind(self) -> bool:
        """Whether the database has lost changes that the copy still has."""

    def transaction(self, *, even_if_behind: bool = False) -> Transaction: ...
    def for_notes(self) -> Transaction: ...
    def update_cache(self) -> None: ...
    def require_response(self) -> None: ...
    def check_copy(self) -> list[str]: ...
    def require_whole_copy(self) -> None: ...
    def update_marker(self) -> str | None: ...
    def listed_servers(self) -> list[ListedServer]: ...
    def remove_servers(self, server_ids: Iterable[str]) -> None: ...
    def close(self) -> None: ...


class Driver(Protocol):
    """The module `features/servers/driver.py`, which documents these functions."""

    def open_database(self, home: Home, copy: LocalCopy, *, for_node: bool) -> SharedDatabase: ...
    def may_have_project(self, home: Path, name: str) -> bool: ...
    def fetch_pins(self, home: Path) -> tuple[list[StoredArchive], Sequence[object]]: ...
    def as_single_server(self, home: Home, copy: Path) -> dict[Path, bytes]: ...
    def migrate(self, home: Home, progress: Callable[[int, int, str], object]) -> None: ...


def driver() -> Driver:
    """Return the driver. Raises WrongDatabase if none is registered."""
    return import_driver()


def import_driver() -> ModuleType:
    """Like `driver`, for a caller with a protocol of its own, such as `UploadsDriver`."""
    if (name := settings.registered_driver()) is None:
        raise WrongDatabase(
            "this data directory belongs to a team with several servers, but this program was"
            " built without that feature",
            hint="use the command `dpip`",
        )
    return import_module(name)
