"""`dpip node recover`, for an owner who has lost `state.db` and has no backup."""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from tests.contract.make_home import fetch
from tests.features.peers.processes import page
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel
from tests.store.homes import ACME, LAMP, add_uploads, erase_page_with

from dpip.features.private.packages import PrivatePackages
from dpip.features.private.recovery import recover
from dpip.features.team.members import Members
from dpip.store.databases import Databases
from dpip.store.state.routing_table import routes_at
from dpip.store.state.state import StateLost


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    return add_uploads(tmp_path / "home", ACME)


def test_readable_rows_and_the_damaged_file_are_kept(home: Path) -> None:
    add_uploads(home, *(wheel("acme", f"2.{number}") for number in range(10, 60)))
    last = wheel("acme", "2.59").filename
    dpip("private", "yank", last, "--reason", "broken")
    dpip("rules", "route", "set", "corp-*", "private")
    dpip("private", "token", "add", "ci")
    dpip("block", "lamp", "--why", "steals keys")
    erase_page_with(home / "state.db", b"Version: 2.10")
    done = dpip("node", "recover")
    assert done.stdout == "Recovered 51 uploads, 1 token, 1 route and 1 rule\n"
    assert "dpip rules route list" in done.stderr
    assert (home / "state.damaged-1.db").exists()
    with Databases(home) as databases:
        assert PrivatePackages(databases.state).is_yanked_for(last, "broken")
    assert dpip("store", "verify").returncode == 0
    assert dpip("node", "recover").stdout == "Nothing to recover\n"


def test_without_any_database_the_uploads_are_listed_again(home: Path) -> None:
    deleted = wheel("acme", "0.1")
    add_uploads(home, deleted)
    dpip("private", "delete", deleted.filename)
    for path in home.glob("*.db"):
        path.unlink()
    assert dpip("node", "recover").returncode == 0
    with Databases(home) as databases:
        project = PrivatePackages(databases.state).project("acme")
    assert project is not None
    assert [(file.sha256, bool(file.core_metadata)) for file in project.files] == [
        (ACME.sha256, True)
    ]


@pytest.mark.process
def test_stored_pages_say_where_names_come_from(home: Path) -> None:
    with FixtureIndex() as index, FixtureIndex() as company:
        index.add("lamp", LAMP)
        index.add("acme", wheel("acme", "99.0"))
        company.add("tool", wheel("tool", "1.0"))
        dpip("rules", "route", "set", "tool", company.url)
        with node(home, "--index-url", index.url) as running:
            assert dpip("private", "extend", "lamp").returncode == 0
            assert upload(running, token(running), wheel("lamp", "1.0+patch"))[0] == 200
            assert page(running.url, "tool")
        (home / "state.db").unlink()
        assert dpip("node", "recover").returncode == 0
        assert routes_at(home).extends("lamp")
        assert routes_at(home).source_of("tool") == company.url
        with node(home, "--index-url", index.url) as running:
            assert fetch(running.url, "acme") == ACME.content
        assert not index.count("/simple/acme")


def test_uploads_that_are_left_say_that_their_project_was_extended(home: Path) -> None:
    with Databases(home) as databases:
        PrivatePackages(databases.state).extend("acme", "me", is_public=True)
    with closing(sqlite3.connect(home / "state.db")) as database:
        query = (
            "SELECT rootpage, page_size FROM sqlite_master, pragma_page_size WHERE name='routes'"
        )
        page, size = database.execute(query).fetchone()
    with (home / "state.db").open("rb+") as file:
        file.seek((page - 1) * size)
        file.write(bytes(size))
    assert recover(home, "me")
    assert routes_at(home).extends("acme")


def test_an_interrupted_recovery_leaves_the_home_refused(home: Path) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    (home / "state.db").unlink()
    with pytest.raises(KeyboardInterrupt):
        recover(home, "alice", interrupt)
    with pytest.raises(StateLost):
        routes_at(home)
    assert recover(home, "alice") is not None
    assert routes_at(home).source_of("acme") == "private"


@pytest.mark.parametrize("has_members", [True, False])
def test_a_server_waits_even_if_no_invitation_is_left(home: Path, has_members: bool) -> None:
    with Databases(home) as databases:
        members = Members(databases.catalog, asyncio.Event())
        if has_members:
            members.wanted_from("alice, laptop")
        asyncio.run(members.save())
    (home / "state.db").unlink()
    assert ("dpip team resume" in dpip("node", "recover").stderr) == has_members


@pytest.mark.promise(name="restores")
@pytest.mark.process
def test_an_older_state_does_not_make_the_name_of_a_newer_upload_public(home: Path) -> None:
    older = (home / "state.db").read_bytes()
    tool = wheel("tool", "1.0")
    add_uploads(home, tool)
    (home / "state.db").write_bytes(older)
    with FixtureIndex() as index:
        index.add("tool", wheel("tool", "99.0"))
        with node(home, "--index-url", index.url) as running:
            with pytest.raises(HTTPError, match="404") as refusal:
                urlopen(f"{running.url}/simple/tool/")
            refusal.value.close()
            assert upload(running, token(running), tool)[0] == 200
            assert fetch(running.url, "tool") == tool.content
        assert not index.count("/simple/tool")
