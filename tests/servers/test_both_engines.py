"""The state behaves the same on PostgreSQL as on SQLite."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest
from tests.features.private.packages_in_any_database import *  # noqa: F403 - they run here
from tests.features.private.uploads import NOW, upload
from tests.servers.teams import PostgresTeam
from tests.store.state.later_release import change_each_table, later_release, use_new_columns

from dpip.features.peers.blocked_nodes import BlockedNodes
from dpip.features.private.packages import ImportedFile, PrivatePackages
from dpip.store.quarantine import Quarantine
from dpip.store.state.notes import Note, Notes
from dpip.store.state.quarantine_table import Quarantines
from dpip.store.state.roles import Role, role_of
from dpip.store.state.state import State
from koinode.signing import PrivateKey

pytestmark = pytest.mark.process


@pytest.fixture
def private(blank: PostgresTeam) -> Iterator[PrivatePackages]:
    blank.run(".", "node", "migrate")
    with closing(State(blank.folder)) as state:
        assert state.database is not None
        yield PrivatePackages(state)


@pytest.fixture(params=["SQLite", "PostgreSQL"])
def state(request: pytest.FixtureRequest, team: PostgresTeam) -> Iterator[State]:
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


def test_each_table_gets_a_new_column_on_servers(
    team: PostgresTeam, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_DATABASE_URL", team.database_url)
    monkeypatch.setenv("DPIP_ARCHIVE_URL", team.archive_url)
    team.run("first", "rules", "route", "set", "acme", "private")
    team.run("second", "block", "lamp==2.0", "--why=broken")
    with later_release():
        # The first one upgrades the database, and the new one has no earlier copy.
        use_new_columns(team.folder / "first")
        for home in ("first", "second", "new"):
            assert role_of(team.folder / home) is Role.SERVER
            with closing(State(team.folder / home)) as state:
                assert state.read("SELECT pattern, rank FROM routes") == [("acme", 8)]
                assert state.check_copy() == []
        change_each_table(team.folder / "second")
        team.run("new", "node", "backup", str(team.folder / "backup.tar"))
        with closing(State(team.folder / "first")) as state:
            assert state.routes() == {"acme": "private", "tool": "private"}
            assert state.check_copy() == []
