"""Two servers that run the code of format 7 are upgraded as the guide says, and lose nothing."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import NodeProcess, dpip_process, node, node_process
from tests.lib.ports import free_port
from tests.lib.timeouts import expiring
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.servers.postgres import sql
from tests.servers.teams import ACME, BAD_LAMP, LAMP, PostgresTeam, download, get, versions

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(900)]
EARLIER_COMMIT = "f013f475"
DESK, CHAIR = wheel("desk", "1.0"), wheel("chair", "1.0")


@pytest.fixture
def earlier_code(tmp_path: Path) -> dict[str, Any]:
    """The variables with which a process runs the earlier dpip."""
    export = ["git", "archive", EARLIER_COMMIT, "src", "koinode/src"]
    done = subprocess.run(export, cwd=programs.ROOT, capture_output=True, check=False)
    if done.returncode:
        programs.absent("the history of the repository", "run `git fetch --unshallow`")
    subprocess.run(["tar", "-x", "-C", tmp_path], input=done.stdout, check=True)
    return {
        "PYTHONPATH": os.pathsep.join(str(tmp_path / each) for each in export[3:]),
        # It refuses the names of time-outs that were added later.
        "DPIP_TIMEOUTS": "all=3600,index_retry=0.01,transport_retry=0.01,silent_server=3",
    }


def test_a_rolling_upgrade(
    blank: PostgresTeam, earlier_code: dict[str, Any], tmp_path: Path
) -> None:
    team, ports = blank, {"one": free_port(), "two": free_port()}
    usual = {**expiring(silent_server=3), "DPIP_PAGE_MAX_AGE": "0"}

    def run(home: str, *argv: str, **code: str) -> str:
        done = dpip_process(*argv, **team.variables(home) | usual | code)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def start(home: str, **code: str) -> NodeProcess:
        variables = team.variables(home) | usual | code
        port = ports.get(home, 0)
        return team.enter_context(node_process(tmp_path / home, port=port, **variables))

    def is_ok(home: str) -> bool:
        return bool(json.loads(run(home, "status", "--json"))["status"] == "ok")

    (tmp_path / "requirements.txt").write_text("desk")
    car = str(tmp_path / "desk.car")
    with (
        FixtureIndex() as index,
        node_process(tmp_path / "maker", "--index-url", index.url, **earlier_code),
    ):
        index.add("desk", DESK)
        maker = {"DPIP_HOME": str(tmp_path / "maker"), "DPIP_INDEX_URL": index.url, **earlier_code}
        done = dpip_process(
            "snapshot", "create", str(tmp_path / "requirements.txt"), "-o", car, **maker
        )
        assert done.returncode == 0, done.stderr

    team.index.add("chair", CHAIR)
    run("one", "node", "migrate", **earlier_code)
    one, two = start("one", **earlier_code), start("two", **earlier_code)
    secret = run("one", "private", "token", "add", "ci", "--project=acme", **earlier_code)
    assert upload(one, secret, ACME)[0] == 200
    run("one", "private", "yank", ACME.filename, "--reason", "broken", **earlier_code)
    run("one", "block", "lamp==2.0", "--why", "steals keys", **earlier_code)
    assert download(one, LAMP)[0] == download(two, CHAIR)[0] == 200
    run("one", "store", "pin", "lamp==1.0", **earlier_code)
    run("two", "snapshot", "use", car, **earlier_code)
    invitation = run("one", "invite", "alice", "--url", one.url, **earlier_code)
    alice = team.enter_context(
        node(tmp_path / "alice", "--index-url", team.index.url, DPIP_TEAM=invitation)
    )
    assert versions(alice, "acme") == ["1.0"]
    log = run("one", "private", "log", **earlier_code)
    run("one", "node", "backup", str(tmp_path / "before.tar"), **earlier_code)
    sql(team.database_url, "CREATE PUBLICATION everything FOR ALL TABLES")

    one.stop()
    one = start("one")
    until(lambda: is_ok("one"))
    assert download(two, ACME) == (200, ACME.content), "the earlier dpip still serves"
    assert download(two, BAD_LAMP)[0] == 403
    two.stop()
    two = start("two")
    until(lambda: is_ok("two"))
    until(lambda: "imported" in run("one", "store", "pins"))
    for server in (one, two):
        server.stop()

    # Now both disks are lost, and upstream deletes the pinned release, and then goes down.
    team.index.projects["lamp"].remove(LAMP)
    ports["new"] = ports["one"]
    new = start("new")
    until(lambda: get(new, "/readyz/database")[0] == 200)
    assert download(new, ACME) == (200, ACME.content)
    assert run("new", "private", "log") == log
    assert upload(new, secret, wheel("acme", "1.1"))[0] == 200
    assert download(new, BAD_LAMP)[0] == 403
    assert LAMP.filename.encode() in get(new, "/simple/lamp/")[1]
    until(lambda: "1.1" in versions(alice, "acme"))
    run("new", "store", "verify")
    team.index.switches.status = 503
    for archive in (LAMP, DESK, CHAIR):
        assert download(new, archive) == (200, archive.content)
