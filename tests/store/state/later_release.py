"""A release of the future, whose migration adds a column to every table of the state."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

from dpip.base.system.databases import Migration
from dpip.client.node import changes
from dpip.features.team.stored_rules import Teams
from dpip.store.databases import Databases
from dpip.store.quarantine import Quarantine
from dpip.store.route_changes import set_route
from dpip.store.state import schema
from dpip.store.state.notes import Note, Notes
from dpip.store.state.prefetched import keep_prefetched


@contextmanager
def later_release() -> Iterator[None]:
    """Let this process have one more format, in which each table has `rank`, by default 7."""
    old = schema.FORMAT
    sql = "".join(f"ALTER TABLE {name} ADD COLUMN rank INTEGER DEFAULT 7;" for name in old.tables)
    version = old.version + 1
    new = replace(
        old,
        version=version,
        schema=lambda: old.schema() + sql,
        migrations={**old.migrations, version: Migration(sql)},
    )
    # A module that is first imported in this context would keep the later format.
    with suppress(ImportError):  # without the extra `postgres`
        import_module("dpip.features.servers.move_to_postgres")
    with ExitStack() as stack:
        stack.enter_context(patch.dict(schema.SQL_BY_FORMAT, {version: sql}))
        for name, module in list(sys.modules.items()):
            if name.startswith("dpip.") and vars(module).get("FORMAT") is old:
                stack.enter_context(patch.object(module, "FORMAT", new))
        yield


def use_new_columns(home: Path) -> None:
    """Raise the rank of each route by one."""
    changes.change(home, lambda databases: databases.state.write("UPDATE routes SET rank=rank+1"))


def change_each_table(home: Path) -> None:
    """Write to tables of each kind as today's code does. The name tool becomes private."""
    changes.change(home, set_route, pattern="tool", source="private")
    with Databases(home) as databases:
        quarantine = Quarantine("upstream", "lamp", "steals keys", since=1.0)
        databases.quarantines.update({("upstream", "lamp"): lambda _: quarantine})
        Notes(databases.state, "weather").write([Note("north", 2.0, "rain")])
        keep_prefetched(databases.state, "project", home, ["lamp.whl"], replace=True)
        databases.state.record_loss("0" * 64, "missing")
        teams = Teams(databases.state)
        teams.keep("key", 1, {}, b"{}", 0.0)
        teams.forget()
