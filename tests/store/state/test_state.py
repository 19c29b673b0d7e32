"""`state.db`: it is never replaced by an empty one, and its routes outlive the catalog."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from tests.features.private.uploads import NOW, upload

from dpip.features.private.packages import PrivatePackages
from dpip.store.backup import backup
from dpip.store.databases import Databases
from dpip.store.state.routing_table import routes_at
from dpip.store.state.state import State, StateLost


@pytest.fixture
def home(tmp_path: Path) -> Path:
    with Databases(tmp_path / "home") as databases:
        databases.state.set_route("acme-*", "private")
        assert databases.catalog.page("tool") is None
    return tmp_path / "home"


def test_uploads_come_before_routes(home: Path) -> None:
    with Databases(home) as databases:
        PrivatePackages(databases.state).add_file(upload(), NOW)
        for name in ("tool", "ours"):
            databases.state.set_route(name, "upstream")
        sources = map(databases.routes().source_of, ("tool", "ours", "acme-app"))
    assert list(sources) == ["private", "upstream", "private"]


def test_routes_do_not_depend_on_the_catalog(home: Path) -> None:
    (home / "cache.db").write_bytes(b"rubbish" * 1000)
    assert routes_at(home).source_of("acme-app") == "private"


def test_reading_routes_creates_no_home(tmp_path: Path) -> None:
    assert routes_at(tmp_path / "home").source_of("tool") == "upstream"
    assert not (tmp_path / "home").exists()


def replace_by_empty_database(path: Path) -> None:
    path.unlink()
    with closing(sqlite3.connect(path)) as database:
        database.execute("VACUUM")


@pytest.mark.parametrize(
    "damage",
    [
        Path.unlink,
        lambda path: os.truncate(path, 0),
        replace_by_empty_database,
        lambda path: os.truncate(path, path.stat().st_size // 2),
        lambda path: path.write_bytes(b"rubbish" * 1000),
    ],
)
def test_lost_state_is_refused_every_time(home: Path, damage: Callable[[Path], object]) -> None:
    damage(home / "state.db")
    for _ in range(2):
        with pytest.raises(StateLost, match=r"state\.db"):
            routes_at(home)
    with pytest.raises(StateLost):
        backup(home, home.parent / "backup.tar")


def test_damage_in_the_last_table_is_refused_too(home: Path) -> None:
    with (home / "state.db").open("rb+") as file:
        file.seek(-4096, os.SEEK_END)
        file.write(b"\xff" * 4096)
    with pytest.raises(StateLost):
        routes_at(home)


def test_a_commit_outlasts_a_power_cut(tmp_path: Path) -> None:
    """With a rollback journal that takes `synchronous=EXTRA`; the soak test cuts the power."""
    state = State(tmp_path)
    assert state.read("PRAGMA synchronous") == [(3,)]
    state.close()
