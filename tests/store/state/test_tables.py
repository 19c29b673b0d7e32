"""The declarations of the tables, and what a later release may do to them.

`tests/servers/test_both_engines.py` has the same for a home whose state is in PostgreSQL.
"""

from __future__ import annotations

import sys
from contextlib import closing
from pathlib import Path

import pytest
from tests.store.state.later_release import change_each_table, later_release, use_new_columns
from tests.store.state.secondaries import routes, secondary_of

from dpip.client.node import changes
from dpip.home import Home
from dpip.store.databases import Databases
from dpip.store.route_changes import set_route
from dpip.store.sqlite import DatabaseTooNew
from dpip.store.state.roles import Role, role_of
from dpip.store.state.schema import FORMAT
from dpip.store.state.state import State
from dpip.store.state.tables import TABLES, OnSecondaries, on_secondaries

needs_secondaries = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has secondaries")


@pytest.fixture
def home(tmp_path: Path) -> Path:
    changes.change(tmp_path / "home", set_route, pattern="acme", source="private")
    return tmp_path / "home"


def ranks(home: Path) -> dict[str, int]:
    with closing(State(home)) as state:
        return dict(state.read("SELECT pattern, rank FROM routes"))


def test_each_table_is_declared_with_its_key(home: Path) -> None:
    assert sorted(table.name for table in TABLES) == sorted(FORMAT.tables)
    query = "SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk"
    with closing(State(home)) as state:
        for table in TABLES:
            assert table.key == tuple(name for (name,) in state.read(query, table.name))


def test_rows_that_may_arrive_twice_have_a_key() -> None:
    assert all(each.key for each in on_secondaries(OnSecondaries.PASSED_ON, OnSecondaries.MERGED))


def test_a_server_is_known_by_its_setting_or_by_its_mark(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert role_of(home) is Role.ALONE
    monkeypatch.setenv("DPIP_DATABASE_URL", "postgresql://db.example/dpip")
    assert role_of(home) is Role.SERVER
    monkeypatch.delenv("DPIP_DATABASE_URL")
    Home(home).cache_mark.touch()
    assert role_of(home) is Role.SERVER


def test_each_table_gets_a_new_column_in_an_ordinary_home(home: Path) -> None:
    with later_release():
        use_new_columns(home)
        change_each_table(home)
        assert ranks(home) == {"acme": 8, "tool": 7}


@needs_secondaries
@pytest.mark.parametrize("first", [Role.PRIMARY, Role.SECONDARY])
def test_each_table_gets_a_new_column_in_a_shared_home(home: Path, first: Role) -> None:
    secondary = secondary_of(home, "secondary")
    homes = {role_of(each): each for each in (home, secondary)}
    # The primary is off, so this change waits in a file during the upgrade.
    changes.change(secondary, set_route, pattern="waiting", source="private")
    with later_release():
        use_new_columns(homes[first])
        for each in (secondary, home):
            change_each_table(each)
        assert ranks(secondary) == ranks(home) == {"acme": 8, "waiting": 8, "tool": 7}


@needs_secondaries
def test_a_change_of_an_earlier_release_keeps_the_columns_that_it_lacks(home: Path) -> None:
    secondary = secondary_of(home, "secondary")
    changes.change(secondary, set_route, pattern="acme", source="https://old.example/simple/")
    (waiting,) = Home(home).changes.iterdir()
    # It arrives late, as over a slow network file system.
    late = waiting.rename(home / "late")
    with later_release():
        use_new_columns(home)
        late.rename(waiting)
        assert (routes(home), ranks(home)) == ({"acme": "https://old.example/simple/"}, {"acme": 8})


@needs_secondaries
def test_a_primary_keeps_a_change_with_unknown_columns_until_it_is_updated(home: Path) -> None:
    with later_release():
        use_new_columns(secondary_of(home, "secondary"))
    with pytest.raises(DatabaseTooNew, match="from another machine"):
        routes(home)
    with later_release():
        assert ranks(home) == {"acme": 8}


@needs_secondaries
def test_a_secondary_may_be_updated_before_its_primary(home: Path) -> None:
    with later_release():
        changes.change(secondary_of(home, "secondary"), set_route, pattern="tool", source="private")
    assert routes(home) == {"acme": "private", "tool": "private"}


@needs_secondaries
def test_a_rule_entry_that_replaces_another_makes_its_table_grow(home: Path) -> None:
    """Two machines choose the same time if the clock of the last writer was ahead."""

    def add(databases: Databases, body: str) -> None:
        databases.state.write("INSERT INTO rulings VALUES ('lamp', 1, ?)", body.encode())

    with Databases(home) as of_primary:
        changes.change(secondary_of(home, "secondary"), add, body="block")
        add(of_primary, "unblock")
        of_primary.state.catch_up()
        assert of_primary.state.read("SELECT rowid, body FROM rulings") == [(2, b"block")]
