"""The key `deny` of a mirror on the server binds members; its other keys do not."""

from __future__ import annotations

import pytest
from tests.features.private.in_office import upload
from tests.features.team.office import GOOD, Office, in_office
from tests.lib.team import Team
from tests.lib.wheels import wheel

from dpip.features.guard.rules import Action


@in_office()
async def test_a_denied_project_is_blocked_for_as_long_as_it_is_denied(office: Office) -> None:
    alice, rules = await office.member(), office.server.stored.home.mirror_config
    await upload(office, wheel("acme", "1.0"))
    assert (await alice.download(GOOD))[0] == 200

    rules.write_text('[mirror]\ndeny = ["Demo", "acme"]\n')
    assert await alice.problem() is None
    status, body = await alice.download(GOOD)
    assert (status, b"its mirror denies it" in body) == (403, True)
    assert await alice.versions("demo") == []
    assert await alice.versions("acme") == ["1.0"]

    rules.write_text("[mirror")
    await office.rule(Action.BLOCK, "acme")
    assert await alice.problem() is None
    assert await alice.versions("demo") == await alice.versions("acme") == []

    rules.write_text('[mirror]\nallow = ["other"]\n')
    assert await alice.problem() is None
    assert await alice.versions("demo") == ["1.0", "1.1"]


SLIPS = (
    '[mirror]\ndenny = ["demo"]',
    'deny = ["demo"]',
    '[mirror]\ndeny = ["demo, saw"]',
    '[mirror]\ndeny = ["demo==1.0"]',
)


@in_office()
async def test_a_slip_lifts_nothing_and_holds_no_other_rule_back(office: Office) -> None:
    alice, rules = await office.member(), office.server.stored.home.mirror_config
    rules.write_text('[mirror]\ndeny = ["demo"]\n')
    assert await alice.problem() is None
    for number, slip in enumerate(SLIPS):
        rules.write_text(slip)
        await office.rule(Action.BLOCK, f"other{number}")
        assert await alice.problem() is None
        assert {"demo", f"other{number}"} <= alice.node.features.guard.policy.by_name.keys()

    restarted = await office.node_with_key("server")
    office.front = restarted.application
    await office.rule(Action.BLOCK, "later", restarted)
    assert await alice.problem() is None
    assert {"demo", "later"} <= alice.node.features.guard.policy.by_name.keys()


@pytest.mark.process
def test_the_status_shows_a_slip(team: Team) -> None:
    team.run("alice", "status")
    team.nodes["server"].node.stored.home.mirror_config.write_text(SLIPS[0])
    assert "members keep its last valid `deny`" in team.attempt("server", "status").stdout


@in_office()
async def test_a_pattern_blocks_the_public_projects_that_it_matches(office: Office) -> None:
    alice = await office.member()
    await upload(office, wheel("demo-tool", "1.0"))
    assert (await alice.download(GOOD))[0] == 200
    office.server.stored.home.mirror_config.write_text('[mirror]\ndeny = ["dem*"]\n')
    assert await alice.problem() is None
    assert (await alice.download(GOOD))[0] == 403
    assert await alice.versions("demo") == []
    assert await alice.versions("demo-tool") == ["1.0"]
