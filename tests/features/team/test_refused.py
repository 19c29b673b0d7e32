"""A member stops when its server refuses it, and only then."""

from __future__ import annotations

import json

import pytest
from tests.features.team.office import GOOD, Office, in_office
from tests.lib.team import Team
from tests.lib.wheels import wheel

from dpip.features.private.packages import PrivatePackages
from dpip.features.team.client import InvitationRefused


@in_office()
async def test_a_refusal_holds_until_the_server_takes_the_token_again(office: Office) -> None:
    alice = await office.member()
    assert (await alice.download(GOOD))[0] == 200
    state, uploads = office.server.stored.state, office.server.core.changes
    state.write("UPDATE tokens SET expires='2020-01-01T00:00:00Z'")
    await uploads.reload_rules()

    assert await alice.problem() == "invitation-refused"
    for status, body in (await alice.get("/simple/demo/"), await alice.download(GOOD)):
        assert (status, b"dpip join" in body) == (424, True)

    with pytest.raises(InvitationRefused):
        await alice.node.core.rule_checks.require_without_asking()  # as for each peer

    office.go_away()
    restarted = await office.member(team=alice.node.settings.team)
    for member in (alice, restarted):
        assert await member.problem() == "invitation-refused"
        assert (await member.download(GOOD))[0] == 424

    office.front = office.server.application
    state.write("UPDATE tokens SET expires=NULL")
    await uploads.reload_rules()
    assert await restarted.problem() is None
    office.go_away()
    again = await office.member(team=alice.node.settings.team)
    assert await again.problem() == "team-unreachable"
    assert (await again.download(GOOD))[0] == 200


@in_office()
async def test_the_refusal_of_a_proxy_is_an_outage(office: Office) -> None:
    alice = await office.member()
    assert await alice.problem() is None
    office.go_away(status=403)
    assert await alice.problem() == "team-unreachable"
    assert await alice.versions("demo") == ["1.0", "1.1"]


@pytest.mark.process
def test_commands_of_a_refused_member_stop_until_it_joins_again(team: Team) -> None:
    team.index.add("demo", wheel("demo", "1.0"))
    download = ("download", "demo", "--dest", str(team.folder / "wheels"))
    team.run("alice", "resolve", "demo")
    root = json.loads(team.run("alice", "index", "publish", "--json"))["root"]
    [token] = PrivatePackages(team.nodes["server"].node.stored.state).tokens()
    team.run("server", "private", "token", "remove", token.id)
    export = ("ipfs", "car", "export", root, "-o", str(team.folder / "wheels"))
    for command in (download, ("resolve", "demo"), ("run", "true"), ("index", "publish"), export):
        done = team.attempt("alice", *command)
        assert (done.returncode, "`dpip join`" in done.stderr) == (6, True), done.stderr
    assert not (team.folder / "wheels").exists()
    team.nodes["alice"].stop()
    team.add_member("alice")
    team.run("alice", *download)
