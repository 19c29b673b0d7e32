"""The settings and files that a single server has in its home, and several in their database.

They are what the team's rules are made from besides the tables: some settings, the copies of OSV
feeds, and the key that signs the rules. `dpip node migrate` puts them into the database, and a
backup has them as the files that they were. Functions raise the errors of `State`.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.home import Home
from dpip.settings import OF_THE_TEAM, Settings, coerce, has_database
from dpip.store.state.shared_database import WrongDatabase
from dpip.store.state.sql import upsert_into
from dpip.store.state.state import State

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.store.databases import Databases
    from dpip.store.state.sql import SqlConnection


def saved_settings(state: State) -> dict[str, Any]:
    """Return the settings that the database has, as `config.toml` would have them."""
    rows = state.read("SELECT name, value FROM team_settings ORDER BY name")
    # A server of a newer release may have saved others.
    return {name: json.loads(value) for name, value in rows if name in OF_THE_TEAM}


def with_team_settings(settings: Settings, state: State) -> Settings:
    """Return the settings in force. On one of several servers, its own make no rules."""
    if not state.is_in_postgres:
        return settings
    defaults = {name: Settings._field_defaults[name] for name in OF_THE_TEAM}
    # A server that went without a closed index would ask upstream for its names. So it keeps its
    # own list, which a variable or its distribution may have set, until the team has one.
    del defaults["followed_indexes"]
    saved = {name: coerce(name, value) for name, value in saved_settings(state).items()}
    return settings._replace(**defaults | saved)


def settings_in_force(loaded: Settings) -> Settings:
    """Like `with_team_settings`, for a command that has not opened the state."""
    if not is_server_of_team(loaded.home):
        return loaded
    with contextlib.closing(State(loaded.home)) as state:
        return with_team_settings(loaded, state)


def is_server_of_team(home: Path) -> bool:
    """Return whether a home's state is in PostgreSQL. Before `dpip node migrate`, it is not."""
    if has_database(home) and not Home(home).cache_mark.exists():
        # A new home gets the mark if the database has a team.
        with contextlib.suppress(WrongDatabase, UsageError):
            State(home).close()
    return Home(home).cache_mark.exists()


def write_setting(database: SqlConnection, name: str, value: Any) -> None:
    """Store a valid value of a setting; None stands for its default."""
    if value is None:
        database.execute("DELETE FROM team_settings WHERE name=?", (name,))
    else:
        database.execute(upsert_into("team_settings", "name", "value"), (name, json.dumps(value)))


def set_team_setting(databases: Databases, name: str, value: Any) -> None:
    """Change a setting on all servers. See `client/node/changes.py`."""
    with databases.state.transaction() as database:
        write_setting(database, name, value)


def change_followed_indexes(databases: Databases, before: list[str], after: list[str]) -> list[str]:
    """Repeat a command's change of the list on the team's list. See `client/node/changes.py`.

    An import takes minutes, in which a command on another server may have changed the list too.
    """
    with databases.state.transaction() as database:
        present = saved_settings(databases.state).get("followed_indexes", before)
        kept = [each for each in after if each in present or each not in before]
        changed = kept + [each for each in present if each not in {*before, *after}]
        write_setting(database, "followed_indexes", changed)
    return changed


def read_file(state: State, path: Path) -> bytes | None:
    """Return a file by its path in a home, such as `Home.node_key`; None if there is none."""
    rows = state.read("SELECT content FROM team_files WHERE path=?", path.as_posix())
    return bytes(rows[0][0]) if rows else None


def file_digest(state: State, path: Path) -> str:
    """Return the SHA-256 of a file without reading it; "" if there is none."""
    rows = state.read("SELECT sha256 FROM team_files WHERE path=?", path.as_posix())
    return str(rows[0][0]) if rows else ""


def write_file(database: SqlConnection, path: Path, content: bytes) -> None:
    """Store a file under its path in a home."""
    row = (path.as_posix(), hashlib.sha256(content).hexdigest(), content)
    database.execute(upsert_into("team_files", "path", "sha256", "content"), row)


def team_id_of(key: bytes) -> str:
    """Return the ID of the team whose private key is in a PEM file with this content."""
    return hashlib.sha256(key).hexdigest()
