"""The settings and files that a single server has in its home, and several in their database.

They are what the team's rules are made from besides the tables: some settings, the copies of OSV
feeds, and the key that signs the rules. `dpip node migrate` puts them into the database, and a
backup has them as the files that they were. Functions raise the errors of `State`.
"""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING, Any

from dpip.settings import OF_THE_TEAM, Settings, coerce
from dpip.store.state.sql import upsert_into

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.store.databases import Databases
    from dpip.store.state.sql import SqlConnection
    from dpip.store.state.state import State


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
    saved = {name: coerce(name, value) for name, value in saved_settings(state).items()}
    return settings._replace(**defaults | saved)


def write_setting(database: SqlConnection, name: str, value: Any) -> None:
    """Store a valid value of a setting; None stands for its default."""
    if value is None:
        database.execute("DELETE FROM team_settings WHERE name=?", (name,))
    else:
        database.execute(upsert_into("team_settings", "name", "value"), (name, json.dumps(value)))


def set_team_setting(databases: Databases, name: str, value: Any) -> None:
    """Change a setting on all servers. See `client/changes.py`."""
    with databases.state.transaction() as database:
        write_setting(database, name, value)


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
