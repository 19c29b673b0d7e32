"""Rules and databases between the primary of a shared home and its secondaries."""

from __future__ import annotations

import asyncio
import errno
import json
import shutil
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from contextlib import aclosing, closing
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.contract.old_homes import old_home
from tests.lib.stand_ins import raising, recorded_calls
from tests.store.state.secondaries import routes, secondary_of

from dpip.base.errors import HomeNotWritable, OnAnotherMachine
from dpip.base.files import output
from dpip.base.system.databases import copied
from dpip.cache.files.traffic import Traffic
from dpip.client.command import uv_caches
from dpip.client.node import changes
from dpip.compose import build
from dpip.features.team.overview import TeamOverview
from dpip.features.team.stored_rules import Teams, leave_team
from dpip.home import Home
from dpip.node.foundation import TRAFFIC_MARK
from dpip.settings import Settings
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.archives.shared_packages import copy_pages
from dpip.store.databases import Databases
from dpip.store.feed_times import note_fetch
from dpip.store.quarantine import Quarantine
from dpip.store.route_changes import remove_route, set_route
from dpip.store.state import prefetched, shared_state
from dpip.store.state.prefetched import keep_prefetched, prefetched_names
from dpip.store.state.state import StateLost

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has secondaries")


@pytest.fixture
def primary(tmp_path: Path) -> Path:
    Databases(tmp_path / "home").close()
    return tmp_path / "home"


def test_a_change_holds_on_other_secondaries_before_the_primary_has_seen_it(primary: Path) -> None:
    one, two = secondary_of(primary, "one"), secondary_of(primary, "two")
    changes.change(primary, set_route, pattern="old", source="private")
    before = Home(primary).state.read_bytes()
    changes.change(one, set_route, pattern="acme-*", source="private")
    changes.change(two, remove_route, pattern="old")
    assert routes(one) == routes(two) == {"acme-*": "private"}
    assert Home(primary).state.read_bytes() == before

    assert routes(primary) == {"acme-*": "private"}
    assert not list(Home(primary).changes.iterdir())
    changes.change(primary, remove_route, pattern="acme-*")
    assert routes(one) == routes(two) == {}


def test_a_quarantine_that_a_secondary_learns_of_holds_on_all_machines(primary: Path) -> None:
    quarantine = Quarantine("upstream", "demo", "steals keys", since=1.0)
    with Databases(secondary_of(primary, "one")) as databases:
        databases.quarantines.update({("upstream", "demo"): lambda _: quarantine})
    for home in (secondary_of(primary, "two"), primary):
        with Databases(home) as databases:
            assert databases.quarantines.in_force == [quarantine]


def test_a_secondary_keeps_its_prefetched_files_beside_those_of_the_primary(primary: Path) -> None:
    secondary = secondary_of(primary, "secondary")
    for home in (secondary, primary):
        with Databases(home) as databases:
            keep_prefetched(databases.state, "same path", home, [f"{home.name}.whl"], replace=True)
    with Databases(secondary) as databases:
        assert prefetched_names(databases.state) == {"secondary.whl", "home.whl"}


def test_a_secondary_has_the_recordings_of_the_primary_unless_it_has_its_own(primary: Path) -> None:
    def recordings() -> list[str]:
        with Databases(secondary) as databases:
            return [recording for _, _, recording in prefetched.read_additions(databases.state)]

    secondary = secondary_of(primary, "secondary")
    one, two = (prefetched.ADDITION + name for name in ("one", "two"))
    for home, key in ((secondary, one), (primary, one), (primary, two)):
        with Databases(home) as databases:
            prefetched.keep_addition(databases.state, key, primary, [], home.name)
    assert recordings() == ["secondary", "home"]
    with Databases(primary) as databases:
        prefetched.drop_additions(databases.state, [one, two])
    assert recordings() == ["secondary"]


def test_a_secondary_opens_no_database_of_a_primary_with_an_older_format(tmp_path: Path) -> None:
    primary = old_home(7, tmp_path / "primary")
    with recorded_calls(sqlite3, "connect") as connections:
        assert routes(secondary_of(primary, "secondary"))["acme-tool"] == "private"
    opened = [str(call[0]) for call in connections]
    # With `immutable`, SQLite takes no lock and writes nothing.
    assert not [name for name in opened if str(primary) in name and "immutable" not in name]


def test_a_change_that_needs_the_primary_is_refused_and_undone(primary: Path) -> None:
    def remove_peer(databases: Databases) -> None:
        databases.state.write("INSERT INTO blocked_nodes VALUES ('one')")

    secondary = secondary_of(primary, "secondary")
    with Databases(secondary) as of_running_node:
        with pytest.raises(OnAnotherMachine):
            changes.change(secondary, remove_peer)
        assert not of_running_node.state.read("SELECT * FROM blocked_nodes")


def add_ruling(databases: Databases) -> None:
    databases.state.write("INSERT INTO rulings VALUES ('topic', 1, x'00')")


def has_rule_entries(home: Path) -> bool:
    with Databases(home) as databases:
        return databases.state.has_rule_entries()


def test_a_rule_entry_that_cannot_be_passed_on_holds_nowhere(primary: Path) -> None:
    secondary = secondary_of(primary, "secondary")
    with (
        patch("dpip.base.files.output.write", raising(HomeNotWritable("read-only"))),
        pytest.raises(HomeNotWritable),
    ):
        changes.change(secondary, add_ruling)
    assert not has_rule_entries(secondary)


def test_an_interrupted_rule_entry_holds_nowhere(primary: Path) -> None:
    def interrupted(databases: Databases) -> None:
        add_ruling(databases)
        raise KeyboardInterrupt

    secondary = secondary_of(primary, "secondary")
    with pytest.raises(KeyboardInterrupt):
        changes.change(secondary, interrupted)
    assert not has_rule_entries(secondary)


def test_a_secondary_can_block_although_the_home_is_full(primary: Path) -> None:
    reserve = Home(primary).reserve

    def needing_room(write: Callable[..., None]) -> Callable[..., None]:
        def limited(*arguments: object, **options: object) -> None:
            if reserve.exists():
                raise OSError(errno.EDQUOT, "quota")
            write(*arguments, **options)

        return limited

    reserve.touch()
    with patch.object(output, "write", needing_room(output.write)):
        changes.change(secondary_of(primary, "secondary"), add_ruling)
    with patch.object(shared_state, "take_in", needing_room(shared_state.take_in)):
        assert has_rule_entries(primary)


def test_a_secondary_copies_the_pages_and_feeds_of_the_primary(primary: Path) -> None:
    secondary, feed = Home(secondary_of(primary, "secondary")), Home(primary).advisories("key")
    with Databases(primary) as databases:
        databases.catalog.set_mark("of", "the primary").result()
    feed.parent.mkdir(exist_ok=True)
    for content in ("{}", '{"records": 1}'):
        feed.write_text(content)
        copy_pages(secondary)
        assert secondary.advisories("key").read_text() == content
    with Databases(secondary.root) as databases:
        assert databases.catalog.get_mark("of") == "the primary"
    note_fetch(secondary.advisories("key"), time.time())
    feed.write_text("{}")
    copy_pages(secondary)
    assert secondary.advisories("key").read_text() == '{"records": 1}'


def test_a_secondary_sweeps_the_caches_that_were_set_up_on_the_primary(primary: Path) -> None:
    secondary, cache = secondary_of(primary, "secondary"), primary.with_name("uv")
    uv_caches.remember_caches(primary, [cache])
    assert uv_caches.known_caches(secondary) == [cache]
    uv_caches.forget_caches(secondary)
    assert not uv_caches.known_caches(primary)


def test_a_secondary_counts_neither_the_savings_nor_the_members_of_the_primary(
    primary: Path,
) -> None:
    counted = Traffic()
    counted.add(time.time(), cache=1000)
    with Databases(primary) as databases:
        databases.catalog.set_mark(TRAFFIC_MARK, counted.encode()).result()
        databases.catalog.set_mark(
            "members", json.dumps({"alice, laptop": {"at": time.time()}})
        ).result()

    async def overview() -> TeamOverview:
        settings = Settings(home=secondary_of(primary, "secondary"), offline=True)
        async with aclosing(build(settings)) as node:
            return await node.features.team.overview()

    team = asyncio.run(overview())
    assert (team.members, team.savings.saved_bytes) == ([], 0)


def test_a_secondary_has_the_newest_rules_of_the_team(primary: Path) -> None:
    def keep(home: Path, serial: int) -> None:
        with Databases(home) as databases:
            Teams(databases.state).keep("key", serial, {f"name{serial}": "team"}, b"{}", 0.0)

    secondary = secondary_of(primary, "secondary")
    keep(primary, 1)
    assert routes(secondary) == {"name1": "team"}
    keep(primary, 2)
    assert routes(secondary) == {"name2": "team"}
    keep(secondary, 4)
    keep(primary, 3)
    assert routes(secondary) == {"name4": "team"}


def test_a_secondary_may_lose_its_copy_but_does_not_run_without_the_original(primary: Path) -> None:
    secondary = secondary_of(primary, "secondary")
    changes.change(primary, set_route, pattern="acme", source="private")
    routes(secondary)
    Home(secondary).state.unlink()
    assert routes(secondary) == {"acme": "private"}
    Home(primary).state.unlink()
    with pytest.raises(StateLost):
        routes(secondary)


def test_files_for_the_owner_alone_are_so_on_a_secondary(primary: Path) -> None:
    marks = OwnerFiles(secondary_of(primary, "secondary"))
    OwnerFiles(primary).add("a" * 64)
    assert "a" * 64 in marks


@pytest.mark.parametrize("mode", ["WAL", "DELETE"])
def test_a_commit_during_a_copy_does_not_tear_it(
    tmp_path: Path, mode: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, copy_file, is_first = tmp_path / "numbers.db", shutil.copyfile, threading.Lock()
    with closing(sqlite3.connect(path, isolation_level=None)) as writer:
        writer.execute(f"PRAGMA journal_mode={mode}")
        writer.execute("CREATE TABLE numbers (number, filling)")
        writer.executemany("INSERT INTO numbers VALUES (1,?)", [(bytes(3000),)] * 10)
        writer.execute("PRAGMA wal_checkpoint(TRUNCATE)")

        def interrupted(source: Path, target: Path) -> None:
            if not is_first.acquire(blocking=False):
                copy_file(source, target)
                return
            half = source.read_bytes()[: 6 * 4096]
            writer.execute("UPDATE numbers SET number=2")
            writer.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            target.write_bytes(half + source.read_bytes()[len(half) :])

        monkeypatch.setattr(shutil, "copyfile", interrupted)
        with copied(path, tmp_path) as copy:
            assert copy.execute("SELECT DISTINCT number FROM numbers").fetchall() == [(2,)]


@pytest.mark.parametrize("leaving", [0, 1])
def test_leaving_the_team_on_one_machine_ends_its_rules_on_the_others(
    primary: Path, leaving: int
) -> None:
    secondary = secondary_of(primary, "secondary")
    homes = [primary, secondary]
    for home in homes:
        with Databases(home) as databases:
            Teams(databases.state).keep("key", 1, {"acme": "team"}, b"{}", 0.0)
    changes.change(homes[leaving], leave_team, user="alice")
    for home in homes:
        with Databases(home) as databases:
            Teams(databases.state).choose("")
        assert routes(home) == {}


def test_a_rule_that_a_restore_has_taken_back_goes_on_secondaries_too(primary: Path) -> None:
    def rules_of_secondary() -> tuple[list[str], int]:
        with Databases(secondary) as databases:
            [(position,)] = databases.state.read("SELECT max(rowid) FROM rulings")
            return [
                topic for (topic,) in databases.state.read("SELECT topic FROM rulings")
            ], position

    secondary = secondary_of(primary, "one")
    with closing(sqlite3.connect(Home(primary).state)) as database, database:
        database.execute("INSERT INTO rulings VALUES ('unblock', 1, x''), ('block', 2, x'')")
    _, position = rules_of_secondary()
    with closing(sqlite3.connect(Home(primary).state)) as database, database:
        database.execute("DELETE FROM rulings WHERE topic = 'unblock'")
    topics, new_position = rules_of_secondary()
    assert topics == ["block"]
    assert new_position > position, "a running node would not notice it"


def test_a_secondary_keeps_its_git_records_when_it_copies_the_pages(primary: Path) -> None:
    secondary = secondary_of(primary, "one")
    with Databases(secondary) as databases:
        databases.catalog.set_mark("sources abc", "here").result()
    with Databases(primary) as databases:
        databases.catalog.set_mark("of the primary", "yes").result()
    copy_pages(Home(secondary))
    with Databases(secondary) as databases:
        assert databases.catalog.get_mark("of the primary") == "yes"
        assert databases.catalog.get_mark("sources abc") == "here"
