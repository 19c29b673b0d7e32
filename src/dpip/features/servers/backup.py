"""The backup of a team with several servers is that of a single server on SQLite.

So there is one format, it does not matter which server makes it, and it can be restored when both
the database and the bucket are gone. To restore it to PostgreSQL is to migrate that home again.
"""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from dpip.base.files import toml
from dpip.base.system.databases import columns
from dpip.home import Home
from dpip.settings import OF_THE_TEAM
from dpip.store.state.shared_database import DatabaseUnavailable
from dpip.store.state.sql import insert_into
from dpip.store.state.state import State
from dpip.store.state.tables import OnServers, on_servers


def as_single_server(home: Home, copy_of_state: Path) -> dict[Path, bytes]:
    """Make a copy of a cached state stand alone, and return the files that go with it.

    The result maps each file's path, relative to a home, to its bytes. Raises sqlite3.Error and the
    errors of `State`.
    """
    with closing(sqlite3.connect(copy_of_state)) as copy, copy:
        copy.execute("DELETE FROM cached_database")
        rows = copy.execute("SELECT path, content FROM team_files").fetchall()
        files = {Path(path): bytes(content) for path, content in rows}
        config = toml.read_document(home.config)
        # `store/team_config.py` says why a server may still have followed indexes of its own.
        for name in {"database_url", "archive_url", *OF_THE_TEAM} - {"followed_indexes"}:
            config.pop(name, None)
        for name, value in copy.execute("SELECT name, value FROM team_settings").fetchall():
            config[name] = json.loads(value)
        # These two have just become files.
        copy.execute("DELETE FROM team_files")
        copy.execute("DELETE FROM team_settings")
        # The block store has these, and a home shares its pins when it becomes a server again.
        copy.execute("DELETE FROM team_pins")
        for table in on_servers(OnServers.UNCACHED):
            names = columns(copy, table)
            copy.execute(f"DELETE FROM {table}")
            # During an outage a backup is needed most, and it can do without these rows.
            with (
                closing(State(home.root)) as state,
                suppress(DatabaseUnavailable),
                state.transaction_for_notes() as database,
            ):
                rows = database.execute(f"SELECT {', '.join(names)} FROM {table}").fetchall()
                copy.executemany(insert_into(table, names), rows)
    return files | {Home.config: toml.encode(config)}
