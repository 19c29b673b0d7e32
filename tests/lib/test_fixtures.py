"""What tests rely on in the fixtures of the kit."""

from __future__ import annotations

import sys

import pytest
from tests.lib.machine import Machine
from tests.lib.team import Team
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


def test_an_unexpected_exit_code_fails_the_test(machine: Machine) -> None:
    with pytest.raises(AssertionError, match="no-such-command"):
        machine.dpip("no-such-command")
    with pytest.raises(AssertionError):
        machine.call(sys.executable, "-c", "", code=1)


def test_a_member_has_the_rules_of_its_server(team: Team) -> None:
    team.index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    team.run("server", "block", "lamp==2.0", "--why", "steals")
    files = team.add_member("bob").ask("/simple/lamp/").json()["files"]
    assert [file["filename"] for file in files] == ["lamp-1.0-py3-none-any.whl"]
