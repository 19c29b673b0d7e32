"""What a restored server takes back from a member's receipt, and what a member keeps meanwhile."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.features.guard.guarded_home import EXTRA, OLD, YOUNG, GuardedHome, entry
from tests.node.built import built_node

from dpip.base.http.invitation import Invitation
from dpip.features.guard.policy.store import team_rules, team_serial
from dpip.features.guard.rules import Action
from dpip.features.guard.team_rules import TeamRules, encode_rules
from dpip.features.identity.server.trust import add_trust_rule
from dpip.features.private.packages import PrivatePackages
from dpip.features.team import receipts, recovery
from dpip.features.team.client import TeamError
from dpip.features.team.issuer import RulesIssuer
from dpip.features.team.membership import keep_rules
from dpip.features.team.protocol import RulesAnswer
from dpip.features.team.receipts import Receipt
from dpip.features.team.stored_rules import Teams, leave_team
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM
from dpip.store.quarantine import Quarantine
from dpip.store.state import lost_changes, restores
from dpip.store.state.owner_log import Step
from dpip.store.state.quarantine_table import Quarantines
from koinode.signing import PrivateKey

KEY, OTHER_KEY = PrivateKey.generate(), PrivateKey.generate()


@pytest.fixture
def server(tmp_path: Path) -> Iterator[GuardedHome]:
    with GuardedHome(tmp_path) as home:
        yield home


def take_back(server: GuardedHome, own: Receipt | None = None, **returned: Any) -> None:
    recovery.take_back(
        server.state, server.policy, Receipt(serial=7000, issued_at=7, **returned), own or Receipt()
    )
    server.policy.reload()


def test_a_receipt_needs_the_servers_signature() -> None:
    assert receipts.verify(receipts.sign(Receipt(1), KEY), KEY.public_text) == Receipt(1)
    assert receipts.verify(receipts.sign(Receipt(1), OTHER_KEY), KEY.public_text) is None


def test_lost_names_are_reserved_and_a_lost_release_of_a_name_is_only_reported(
    server: GuardedHome,
) -> None:
    server.state.set_route("wick", DEFAULT_SOURCE)
    own = Receipt(routes={"acme": TEAM, "wick": DEFAULT_SOURCE})
    take_back(server, own, routes={"wick": TEAM, "lamp+": TEAM}, made_public={"acme": 6, "oil": 6})
    assert server.state.routes() == dict.fromkeys(["acme", "wick", "lamp+"], PRIVATE)
    pending = recovery.pending(server.state)
    assert pending is not None
    assert pending.taken_back == ["the extended project lamp", "the private name wick"]
    assert [text.split()[0] for text in pending.to_repeat] == ["acme", "the", "the"]
    assert Teams(server.state).knows_serial(7000)


@pytest.mark.parametrize(
    ("at", "issuer", "stays_blocked"),
    [(6, "", False), (5, "", True), (2**40, "", True), (6, "orn:koi-net.node:former+0", True)],
)
def test_lost_blocks_come_back_but_doubtful_unblocks_do_not(
    server: GuardedHome, at: float, issuer: str, stays_blocked: bool
) -> None:
    server.policy.add(entry("lamp==1.0", at=5))
    server.policy.add(entry("lamp==2.0", Action.ALLOW, at=9))
    take_back(
        server,
        rule_entries=[
            entry("lamp==1.0", Action.UNBLOCK, at=at, issuer=issuer),
            entry("lamp==2.0", at=at, issuer=issuer),
        ],
    )
    assert (server.refuses(OLD), server.refuses(YOUNG)) == (stays_blocked, True)


def test_lost_revocations_and_quarantines_come_back(server: GuardedHome) -> None:
    packages = PrivatePackages(server.state)
    kept, revoked = (packages.add_token(name, [], "")[0] for name in ("kept", "revoked"))
    rule = add_trust_rule(
        server,
        {
            "name": "ci",
            "issuer": "https://ci.example",
            "client_id": "",
            "claims": {"sub": "1"},
            "projects": [],
        },
        "me",
    )
    ids = {revoked.id, rule["id"], "person-1-2"}
    take_back(
        server,
        revoked=dict.fromkeys(ids, 6.0),
        quarantines=[Quarantine(DEFAULT_SOURCE, "lamp", "", 6)],
    )
    assert (packages.tokens(), server.state.trust_rule_names()) == ([kept], [])
    assert {each.subject for each in server.state.logged(Step.REVOKE)} == ids
    assert server.refuses(OLD)


@pytest.mark.parametrize(("since", "is_active"), [(1, False), (3, True)])
def test_a_restored_database_takes_back_only_a_later_quarantine(
    server: GuardedHome, since: float, is_active: bool
) -> None:
    server.quarantine(OLD, ended_at=2)
    with server.state.transaction() as database:
        lost_changes.take_back_quarantines(
            database, [Quarantine(DEFAULT_SOURCE, name, "", since) for name in ("lamp", "wick")]
        )
    lamp, wick = Quarantines(server.state).in_force
    assert (lamp.is_active, len(lamp.files), wick.is_active) == (is_active, 1, True)


def test_resuming_clears_only_what_the_owner_has_seen(server: GuardedHome) -> None:
    take_back(server, routes={"wick": TEAM}, cooldown=1)
    assert restores.is_waiting(server.state)
    seen = msgspec.to_builtins(recovery.pending(server.state))
    take_back(server, feed_count=1, cooldown=2)
    recovery.resume_team(server, seen, "me")
    take_back(server, cooldown=1)
    assert recovery.pending(server.state) == recovery.Recovery(
        False, None, [], ["the setting osv_feeds had more feeds"], 2
    )


@pytest.mark.parametrize("sign", ["", "members", "invitation", "rules"])
def test_a_restored_home_waits_if_it_may_have_members(server: GuardedHome, sign: str) -> None:
    PrivatePackages(server.state).add_token("ci", [] if sign == "invitation" else None, "")
    if sign == "rules":
        Teams(server.state).own_serial("digest", 1.0)
    restores.note_restore(server.state, None, had_members=sign == "members")
    assert restores.is_waiting(server.state) == bool(sign)


@pytest.mark.parametrize(
    ("later", "count"),
    [
        (Receipt(), 2),
        (Receipt(routes={"acme": TEAM}), 1),
        (Receipt(made_public={"acme": 8}, rule_entries=[entry("lamp", Action.UNBLOCK, at=8)]), 0),
    ],
)
def test_a_member_notices_rules_that_vanish_without_a_decision(later: Receipt, count: int) -> None:
    stored = TeamRules(
        routes={"acme": TEAM, "oil": DEFAULT_SOURCE},
        rule_entries=[entry("lamp"), entry("wick"), entry("oil", Action.ALLOW)],
    )
    new = TeamRules(
        rule_entries=[entry("wick"), entry("lamp", Action.ALLOW)], receipt=receipts.sign(later, KEY)
    )
    assert len(receipts.dropped(stored, 7000, new)) == count


def test_a_member_keeps_the_newest_rules_of_its_present_team_until_it_leaves(
    server: GuardedHome,
) -> None:
    teams, state = Teams(server.state), server.state
    former = TeamRules(public_hosts=("former.example",), snapshots=("root",))
    assert teams.keep("former", 9, {"old": TEAM}, encode_rules(former), 1)
    assert teams.keep("present", 5, {"new": TEAM}, b"{}", 1)
    assert not teams.keep("present", 4, {}, b"{}", 2)
    teams.choose("")
    assert (state.team_routes(), team_serial(state), team_rules(state), teams.kept()) == (
        {"new": TEAM},
        5,
        TeamRules(),
        (5, 1),
    )
    assert (state.team_hosts(), state.team_snapshots(), teams.of("other")) == (
        [],
        ([], False),
        None,
    )
    teams.choose("former")
    assert state.team_routes() == {"old": TEAM}
    leave_team(server, "me")
    assert teams.has_left()
    assert not state.has_team()


def test_serials_grow_also_if_the_clock_does_not(server: GuardedHome) -> None:
    teams = Teams(server.state)
    first, same, second, third = (
        teams.own_serial(digest, now) for digest, now in (("a", 9), ("a", 10), ("b", 9), ("c", 1))
    )
    assert first == same < second < third
    assert [teams.knows_serial(each) for each in (first - 1, first, third, third + 1, 2**63)] == [
        False,
        True,
        True,
        False,
        False,
    ]


@pytest.mark.parametrize(
    ("serial", "fields", "reason"),
    [
        (4, {"routes": {"acme": TEAM}}, "older rules"),
        (6, {"receipt": receipts.sign(Receipt(), KEY)}, "lacks the private name"),
        (6, {"routes": {"acme": "https://evil.example/"}}, "unknown source"),
        (6, {"public_hosts": ("not a host",)}, "cannot read"),
    ],
)
def test_rules_that_a_member_refuses(
    server: GuardedHome, serial: int, fields: dict[str, Any], reason: str
) -> None:
    teams, invitation = Teams(server.state), Invitation("https://team.example", "key", "token")
    keep_rules(
        teams, invitation, RulesAnswer(5, encode_rules(TeamRules(routes={"acme": TEAM})), ""), 1
    )
    with pytest.raises(TeamError, match=reason):
        keep_rules(teams, invitation, RulesAnswer(serial, encode_rules(TeamRules(**fields)), ""), 2)
    assert server.state.team_routes() == {"acme": TEAM}


def test_what_a_server_passes_on_to_its_members(tmp_path: Path) -> None:
    friend = f"orn:koi-net.node:friend+{'a' * 64}"
    with GuardedHome(tmp_path, trusted_nodes=(friend,)) as home:
        home.state.set_route("wick", EXTRA)
        for each in (
            entry("lamp", issuer=friend),
            entry("acme", issuer=friend),
            entry("wick"),
            entry("oil", Action.UNBLOCK),
        ):
            home.policy.log.add(each)
    with built_node(tmp_path, trusted_nodes=(friend,)) as node:
        issue = RulesIssuer(node.core, node.features.guard, frozenset)._build((), None)
    assert issue is not None
    assert issue.rules.routes == {"acme": TEAM, "wick": TEAM}
    assert {(str(each.subject), each.why, each.by) for each in issue.rules.rule_entries} == {
        ("lamp", "it steals", ""),
        ("wick", "it steals", ""),
    }
