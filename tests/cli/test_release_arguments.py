"""Commands that take a release accept NAME==VERSION, however its two parts are spelled."""

from __future__ import annotations

from urllib.parse import urljoin

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel

PUBLIC, PRIVATE = "Desk_Lamp==1.0.0", "Acme_Tool==1.0.0"


@pytest.mark.process
def test_commands_about_a_release(running_node: LocalNode, index: FixtureIndex) -> None:
    def output(*argv: str) -> str:
        done = dpip(*argv)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    secret = token(running_node)
    for version in ("1.0", "2.0"):
        index.add("desk-lamp", wheel("desk-lamp", version))
        assert upload(running_node, secret, wheel("acme-tool", version))[0] == 200
    page = "/simple/desk-lamp/"
    for file in running_node.ask(page).json()["files"]:
        assert running_node.ask(urljoin(page, file["url"])).status == 200

    assert "Pinned 1 file" in output("store", "pin", PUBLIC)
    assert "Unpinned 1 file" in output("store", "unpin", PUBLIC)
    output("rules", "allow", PUBLIC, "--for", "1d", "--why", "needed")
    output("block", PUBLIC, "--why", "steals")
    assert running_node.ask(page).json()["versions"] == ["2.0"]
    assert "steals" in output("rules", "explain", PUBLIC)
    found = output("rules", "who-has", PUBLIC)
    assert "1.0" in found
    assert "desk-lamp==2.0" not in found
    output("block", "--undo", PUBLIC)

    output("private", "yank", PRIVATE)
    files = running_node.ask("/simple/acme-tool/").json()["files"]
    assert [bool(file.get("yanked")) for file in files] == [True, False]
    output("private", "delete", PRIVATE)
    assert running_node.ask("/simple/acme-tool/").json()["versions"] == ["2.0"]


@pytest.mark.parametrize("command", ["store verify", "private log", "snapshot create --exclude"])
def test_a_command_about_whole_projects_refuses_a_release(command: str) -> None:
    done = dpip(*command.split(), "lamp==1.0")
    assert done.returncode == 2
    assert "hint: write only lamp" in done.stderr
