"""The state behaves the same on PostgreSQL as on SQLite."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from unittest.mock import patch

import pytest
from tests.features.private.test_packages import *  # noqa: F403 - they run here with this `private`
from tests.features.private.test_packages import NOW, upload
from tests.servers.teams import Team

from dpip.base.system.databases import Migration
from dpip.features.peers.events.trust import BlockedNodes
from dpip.features.private.packages import ImportedFile, PrivatePackages
from dpip.store.quarantine import Quarantine
from dpip.store.state import schema as state_schema
from dpip.store.state.notes import Note, Notes
from dpip.store.state.quarantine_table import Quarantines
from dpip.store.state.state import State
from koinode.signing import PrivateKey

pytestmark = pytest.mark.process


@pytest.fixture  # type: ignore[no-redef]
def private(blank: Team) -> Iterator[PrivatePackages]:
    blank.run(".", "node", "migrate")
    with closing(State(blank.folder)) as state:
        assert state.database is not None
        yield PrivatePackages(state)


@pytest.fixture(params=["SQLite", "PostgreSQL"])
def state(request: pytest.FixtureRequest, team: Team) -> Iterator[State]:
    with closing(State(team.folder / ("alone" if request.param == "SQLite" else "first"))) as state:
        yield state


def test_a_name_is_imported_extended_and_given_back(state: State) -> None:
    packages, new = PrivatePackages(state), upload()
    file = ImportedFile("", new.distribution.filename, new.sha256, None, None, None)
    state.set_route("tool", "https://old.example/simple/")
    packages.add_project([(file, new)], "https://old.example/simple/", NOW)
    assert (state.routes(), state.uploaded_names()) == ({}, ["tool"])
    packages.extend("tool", "me", is_public=False)
    assert state.uploaded_names() == []
    state.set_route("tool", "private")
    assert state.uploaded_names() == ["tool"]
    packages.give_back("tool", "me", delete=True)
    state.remove_route("tool")
    assert (state.routing_table(), state.listed_uploads()) == ({}, [])


def test_a_failed_transaction_leaves_nothing(state: State) -> None:
    with pytest.raises(KeyError), state.transaction() as database:  # noqa: PT012
        database.execute("INSERT INTO routes (pattern, source) VALUES ('acme', 'private')")
        raise KeyError
    state.catch_up()
    assert state.routes() == {}


def test_quarantines_and_removed_peers_are_stored(state: State) -> None:
    quarantine = Quarantine(source="upstream", project="lamp", reason="", since=1.0)
    Quarantines(state).update({("upstream", "lamp"): lambda _: quarantine})
    assert Quarantines(state).get("upstream", "lamp") == quarantine
    peer = PrivateKey.generate().node_rid("peer")
    for _ in range(2):
        BlockedNodes(state).add(peer)
    assert peer in BlockedNodes(state)
    BlockedNodes(state).remove(peer)
    assert peer not in BlockedNodes(state)


def test_of_two_notes_the_later_one_stays(state: State) -> None:
    notes = Notes(state, "weather")
    notes.write([Note("north", 2.0, "rain"), Note("south", 5.0, "sun")])
    notes.write([Note("north", 1.0, "snow")])
    assert not notes.add_if_new(Note("north", 3.0))
    assert notes.read(containing="ort") == [Note("north", 2.0, "rain")]
    notes.forget(before=4.0)
    assert [note.subject for note in notes.read()] == ["south"]


def test_the_migration_of_a_later_release_runs_on_both(team: Team) -> None:
    team.run("first", "rules", "route", "set", "acme", "private")
    old, sql = state_schema.FORMAT, "ALTER TABLE routes ADD COLUMN rank INTEGER DEFAULT 7;"
    version = old.version + 1
    new = replace(old, version=version, migrations={**old.migrations, version: Migration(sql)})
    team.enter_context(patch.dict(state_schema.SQL_BY_FORMAT, {version: sql}))
    for module in ("state", "postgres.schema", "postgres.database"):
        team.enter_context(patch(f"dpip.store.state.{module}.FORMAT", new))
    with closing(State(team.folder / "first")) as state:
        state.write("UPDATE routes SET rank=rank+1")
        assert state.read("SELECT pattern, rank FROM routes") == [("acme", 8)]
