"""The pure part of the guard: rules, version ranges, and signed rules."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace
from tests.features.guard.records import record
from tests.features.peers.own_index import PrivateNames

from dpip.base.errors import UsageError
from dpip.base.units import parse_duration
from dpip.features.guard.feeds.osv import decode_advisory
from dpip.features.guard.policy import events as rule_events
from dpip.features.guard.rules import (
    DAY,
    Action,
    Cooldown,
    ListedFile,
    ProjectRules,
    RuleEntry,
    Subject,
)
from dpip.features.peers.events.trust import Trust, TrustDecision
from koinode import RID
from koinode.signing import PrivateKey

NOW = datetime(2026, 12, 1, tzinfo=UTC).timestamp()


def file(filename: str, days: float = 100) -> ListedFile:
    at = datetime.fromtimestamp(NOW - days * DAY, UTC).isoformat()
    return ListedFile(filename, f"../../files/{'a' * 64}/{filename}", at)


def rule_entry(action: Action, subject: str, until: float | None = None) -> RuleEntry:
    return RuleEntry(action, Subject.parse(subject), "because", "ann", NOW, until)


@pytest.mark.parametrize("text", ["7 days", "7d", "P7D", "1 week", "6d 24h", "PT168H"])
def test_durations(text: str) -> None:
    assert parse_duration(text) == 7 * DAY


@pytest.mark.parametrize("text", ["7", "P1M", "1 month", "-1d", "soon"])
def test_ambiguous_durations_are_refused(text: str) -> None:
    with pytest.raises(UsageError):
        parse_duration(text)


@pytest.mark.parametrize(
    ("subject", "filename", "is_blocked"),
    [
        ("My_App==1.0", "my_app-1.0.0-py3-none-any.whl", True),
        ("my-app==1.0", "my_app-1.0+cpu-1-py3-none-any.whl", True),
        ("my-app==1.0.post1", "My.App-1.0-1.tar.gz", True),
        ("my-app==1.0", "my-app-1.0.tbz", True),
        ("my-app==1.0", "my_app-1.0.1.tar.gz", False),
        ("my-app==1.0+cpu", "my_app-1.0.tar.gz", False),
        ("my-app", "anything.exe", True),
    ],
)
def test_a_block_finds_all_spellings(subject: str, filename: str, is_blocked: bool) -> None:
    rules = ProjectRules("my-app", [rule_entry(Action.BLOCK, subject)])
    assert bool(rules.decide([file(filename)], NOW)) == is_blocked


def test_an_exception_ends_and_never_lifts_a_block() -> None:
    def kinds(days: float, *rule_entries: RuleEntry) -> list[str]:
        rules = ProjectRules("a", rule_entries, cooldown=7 * DAY)
        return [each.kind for each in rules.decide([file("a-1.tar.gz", 1)], NOW + days * DAY)]

    allow = rule_entry(Action.ALLOW, "a==1", NOW + 3 * DAY)
    assert kinds(2.9, allow) == ["allowed"]
    assert kinds(3, allow) == kinds(5.9) == ["cooldown"]
    assert kinds(6) == []
    assert kinds(0, allow, rule_entry(Action.BLOCK, "a")) == ["blocked"]


def test_exceptions_by_name_and_index() -> None:
    cooldown = Cooldown(9, ["Acme_*", "certifi", "https://index.example/simple"])
    assert cooldown.of("acme-tools", "") == cooldown.of("certifi", "") == 0
    assert cooldown.of("other", "https://me:secret@index.example/simple/") == 0
    assert cooldown.of("certifi2", "https://index.example/other/") == 9


@pytest.mark.parametrize(
    ("events", "affected"),
    [
        ({"introduced": "0"}, "0a1 1 2rc1 2.0 10 odd"),
        ({"fixed": "2", "introduced": "1"}, "1 2rc1"),
        ({"introduced": "2", "last_affected": "2"}, "2.0"),
        ({"introduced": "0", "limit": "1"}, "0a1"),
    ],
)
def test_ranges(events: dict[str, str], affected: str) -> None:
    advisory = decode_advisory(json.dumps(record("PYSEC-1", "A_b", **events)))
    versions = ["0a1", "1", "2rc1", "2.0", "10", "odd"]
    assert [each for each in versions if advisory.affects("a-b", each)] == affected.split()


@pytest.mark.promise(name="signed-rules")
def test_signed_rules_cannot_be_forged() -> None:
    key, other = PrivateKey.generate(), PrivateKey.generate()
    trusted, stranger = key.node_rid("security"), other.node_rid("security")
    block = replace(rule_entry(Action.BLOCK, "a==1"), issuer=str(trusted))
    rid, contents = rule_events.rid_of(block), rule_events.sign(block, key)
    assert rule_events.verify(rid, contents) == block
    changed = contents | {"ruling": contents["ruling"].replace("block", "unblock")}
    moved = rule_events.sign(replace(block, subject=Subject("b")), key)
    for forged in (rule_events.sign(block, other), changed, moved, {}, {"ruling": 1}):
        assert rule_events.verify(rid, forged) is None
    trust = Trust(frozenset({trusted.id}), PrivateNames())
    assert trust.judge(rid, stranger) is TrustDecision.CLAIM
    assert (
        trust.judge(rule_events.rid_of(replace(block, issuer=str(stranger))), trusted)
        is TrustDecision.IGNORE
    )
    assert not trust.hidden_from(stranger)(str(rid))


def test_a_private_signed_rule_is_neither_applied_nor_passed_on() -> None:
    key = PrivateKey.generate()
    issuer = key.node_rid("security")
    trust = Trust(frozenset({issuer.id}), PrivateNames())
    private = RID.from_string(f"orn:pypi.verdict:{issuer.id}/private/{Subject('a').key}")
    assert trust.judge(private, issuer) is TrustDecision.IGNORE
    assert trust.is_hidden(str(private))
    block = replace(rule_entry(Action.BLOCK, "a"), issuer=str(issuer))
    assert rule_events.verify(private, rule_events.sign(block, key)) is None
