"""The admin API: who may use it, and that a change is in force when its command returns."""

from __future__ import annotations

import inspect
import json
import os
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from tests.contract.make_home import upload
from tests.features.peers.processes import filenames, page
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, node
from tests.lib.ports import free_port
from tests.lib.stand_ins import recorded_calls
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.base.errors import DpipError, NotRunning
from dpip.client.node import changes, queries
from dpip.features.private.changes import add_token
from dpip.home import Home
from dpip.ipc import admin as client
from dpip.ipc.admin import AdminCommand
from dpip.ipc.owner import Owner
from dpip.ipc.process import home_lock
from dpip.node import application
from dpip.store.databases import Databases
from dpip.store.route_changes import set_route
from dpip.store.state.routing_table import routes_at

pytestmark = pytest.mark.process

DEMO = wheel("demo", "1.0")


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as opened:
        opened.add("demo", DEMO)
        yield opened


@pytest.fixture
def running(tmp_path: Path, index: FixtureIndex) -> Iterator[AnyNode]:
    with node(tmp_path / "home", "--index-url", index.url) as started:
        yield started


def command(running: AnyNode, *argv: str) -> int:
    return main([*argv, "--home", str(running.home)])


def status(running: AnyNode, method: str, path: str, headers: dict[str, str]) -> int:
    body = json.dumps({"pattern": "demo", "source": "private"}) if method == "POST" else None
    with closing(HTTPConnection(urlsplit(running.url).netloc, timeout=20)) as connection:
        connection.request(method, path, body, headers)
        return connection.getresponse().status


@pytest.mark.promise(name="other-users")
def test_only_the_admin_token_of_this_process_is_accepted(running: AnyNode) -> None:
    owner, process = Owner(running.home), queries.running(running.home)
    session = owner.redeem(owner.ticket())
    upload_token = changes.change(
        running.home, add_token, name="ci", projects=None, now="", expires=None
    )
    for headers, refusal in (
        ({}, 404),
        ({"Cookie": f"dpip-{urlsplit(running.url).port}={session}"}, 404),
        ({"Authorization": f"Bearer {owner.token()}"}, 404),
        ({"Authorization": f"Bearer {upload_token['secret']}"}, 404),
        ({"Authorization": f"Bearer {owner.admin_token(process.pid, 'earlier')}"}, 401),
    ):
        assert status(running, "POST", "/admin/set_route", headers) == refusal
        assert status(running, "GET", "/admin/guard_status", headers) == refusal
    admin = {"Authorization": f"Bearer {owner.admin_token(process.pid, process.started)}"}
    assert status(running, "GET", "/admin/set_route?pattern=demo&source=private", admin) == 405
    assert filenames(running.url, "demo")
    assert status(running, "POST", "/admin/set_route", admin) == 200
    assert page(running.url, "demo") is None


def test_changes_are_in_force_when_the_command_returns(
    running: AnyNode, capsys: pytest.CaptureFixture[str]
) -> None:
    for change, undo in (
        (("rules", "route", "set", "demo", "private"), ("rules", "route", "remove", "demo")),
        (("block", "demo", "--why", "bad"), ("block", "--undo", "demo")),
    ):
        assert command(running, *change) == 0
        assert not filenames(running.url, "demo")
        assert command(running, *undo) == 0
        assert filenames(running.url, "demo") == [DEMO.filename]
    capsys.readouterr()
    assert command(running, "private", "token", "add", "ci") == 0
    ours = wheel("ours", "1.0")
    upload(running.url, capsys.readouterr().out.strip(), ours)
    assert filenames(running.url, "ours") == [ours.filename]
    assert command(running, "private", "delete", ours.filename) == 0
    assert not filenames(running.url, "ours")


def test_a_change_without_a_node_is_applied_at_its_start(running: AnyNode) -> None:
    token = changes.change(running.home, add_token, name="ci", projects=None, now="", expires=None)
    ours = wheel("ours", "1.0")
    upload(running.url, token["secret"], ours)
    running.stop()
    assert command(running, "private", "yank", ours.filename, "--reason", "mistake") == 0
    with node(running.home, "--offline"), Databases(running.home) as databases:
        # Peers are told what the catalog has, even if nobody requests the page.
        until(lambda: (stored := databases.catalog.page("ours")) and b"mistake" in stored.json)


def test_errors_are_the_same_with_and_without_a_node(running: AnyNode, tmp_path: Path) -> None:
    def failure(home: Path) -> tuple[object, ...]:
        with pytest.raises(DpipError) as raised:
            changes.change(home, set_route, pattern="demo", source="nowhere")
        return raised.value.as_dict(), raised.value.exit_code

    assert failure(running.home) == failure(tmp_path / "other")
    with pytest.raises(DpipError, match="invalid arguments"):
        queries.admin(running.home).post(AdminCommand[object]("set_route"), name="demo")
    with pytest.raises(NotRunning, match="nothing at"):
        queries.admin(running.home).post(AdminCommand[object]("nothing"))


@patch.dict(os.environ, expiring(node_start=0.1))
def test_nothing_is_changed_behind_a_node_that_cannot_be_reached(tmp_path: Path) -> None:
    with home_lock(tmp_path), pytest.raises(client.NodeUnreachable, match="maintenance"):
        changes.change(tmp_path, set_route, pattern="demo", source="private")
    assert routes_at(tmp_path).source_of("demo") == "upstream"


@patch.dict(os.environ, expiring(node_settling=0.1))
def test_nothing_is_changed_behind_a_node_that_does_not_listen(tmp_path: Path) -> None:
    record = {"pid": os.getpid(), "url": f"http://127.0.0.1:{free_port()}"}
    with home_lock(tmp_path):
        Home(tmp_path).node_record.write_text(json.dumps(record))
        with pytest.raises(client.NodeUnreachable, match="cannot be reached"):
            changes.change(tmp_path, set_route, pattern="demo", source="private")
    assert routes_at(tmp_path).source_of("demo") == "upstream"


def test_no_handler_answers_with_any(tmp_path: Path, index: FixtureIndex) -> None:
    """mypy would accept such a handler for every operation, and pass a change's `Any` on."""
    with (
        recorded_calls(application, "answer_admin") as calls,
        node(tmp_path, "--index-url", index.url),
    ):
        queries.admin(tmp_path).get(client.NODE_SETTINGS)
    for name, handler in calls[-1][0].items():
        assert "Any" not in str(inspect.signature(handler.function).return_annotation), name
