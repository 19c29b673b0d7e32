"""Which downloads from a team server `dpip rules who-has` counts there, and who dismisses them."""

from __future__ import annotations

import pytest
from tests.lib.nodes import LocalNode
from tests.lib.team import Team
from tests.lib.wheels import wheel

from dpip.home import Home

pytestmark = pytest.mark.process
BAD = wheel("lamp", "2.0")


def download(team: Team, node: LocalNode) -> None:
    team.index.add("lamp", BAD)
    assert node.ask("/simple/lamp/").status == 200
    assert node.ask(f"/files/{BAD.sha256}/{BAD.filename}").body == BAD.content
    node.wait_until_idle()


def states(team: Team) -> dict[str, str]:
    nodes = team.json("server", "rules", "who-has", "lamp==2.0")["nodes"]
    return {node["url"].partition(",")[0] or "server": node["state"] for node in nodes}


def test_each_download_is_dismissed_where_it_was_served(team: Team) -> None:
    download(team, team.nodes["alice"])
    assert states(team) == {"server": "stored", "member alice": "downloaded"}
    assert team.attempt("server", "rules", "dismiss", "lamp==2.0").returncode == 2
    download(team, team.nodes["server"])
    assert states(team) == {"server": "downloaded", "member alice": "downloaded"}
    assert "alice" not in team.run("server", "rules", "dismiss", "lamp==2.0")
    assert states(team) == {"server": "dismissed", "member alice": "downloaded"}
    team.run("alice", "rules", "dismiss", "lamp==2.0")
    assert states(team) == {"server": "dismissed", "member alice": "dismissed"}


def test_the_download_of_a_finished_job_counts_on_the_server(team: Team) -> None:
    invitation = team.run("server", "invite", "ci", "--url", team.nodes["server"].url)
    job = team.start("job", DPIP_TEAM=invitation, CI="true")
    download(team, job)
    job.stop()
    assert states(team) == {"server": "downloaded"}


def test_a_download_that_its_member_has_forgotten_counts_on_the_server(team: Team) -> None:
    download(team, team.nodes["alice"])
    team.nodes["alice"].stop()
    Home(team.folder / "alice").download_history.unlink()
    team.run("alice", "store", "gc", "--cache", "--grace", "0")
    team.start("alice")
    assert states(team) == {"server": "downloaded"}
    team.run("server", "rules", "dismiss", "lamp==2.0")
    assert states(team) == {"server": "dismissed"}
