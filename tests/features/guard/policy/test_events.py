"""Signed blocks between nodes: which are believed, and which are told."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from tests.features.guard.guarded_home import entry

from dpip.features.guard.policy.events import SignedRuleEvents, rid_of, sign, verify
from dpip.features.guard.rules import Action, RuleEntry, Subject
from koinode.signing import PrivateKey, key_id

KEY, OTHER_KEY = PrivateKey.generate(), PrivateKey.generate()
KEY_ID = key_id(KEY.public_text)
BLOCK = entry("lamp", issuer=f"orn:koi-net.node:friend+{KEY_ID}", at=5)


@pytest.mark.parametrize(
    "change",
    [
        {"action": Action.ALLOW},
        {"subject": Subject("lamp", sha256="0" * 64)},
        {"issuer": f"\x1b{BLOCK.issuer}"},
    ],
)
def test_what_no_node_may_say(change: dict[str, Any]) -> None:
    changed = replace(BLOCK, **change)
    assert verify(rid_of(changed), sign(changed, KEY)) is None


def test_a_block_needs_the_signature_of_its_issuer_and_its_own_identifier() -> None:
    signed, forged = sign(BLOCK, KEY), sign(BLOCK, OTHER_KEY)
    assert verify(rid_of(BLOCK), signed) == BLOCK
    assert verify(rid_of(BLOCK), forged) is None
    assert verify(rid_of(BLOCK), signed | {"signature": forged["signature"]}) is None
    assert verify(rid_of(replace(BLOCK, subject=Subject("wick"))), signed) is None


@pytest.mark.parametrize(
    ("at", "is_own", "is_taken"),
    [(6, False, True), (5, False, False), (4, False, False), (6, True, False)],
)
def test_a_replayed_message_lifts_no_block(at: float, is_own: bool, is_taken: bool) -> None:
    policy, processor = Mock(), Mock()
    processor.cache.read.return_value.contents = sign(BLOCK, KEY)
    processor.identity.rid.id = KEY_ID if is_own else "other"
    message = Mock(
        rid=rid_of(BLOCK), contents=sign(replace(BLOCK, action=Action.UNBLOCK, at=at), KEY)
    )
    stop = SignedRuleEvents(policy, lambda _: False).receive(processor, message)
    assert (policy.add.called, stop is None) == (is_taken, is_taken)


def test_peers_hear_only_of_the_owners_blocks_of_public_names() -> None:
    cache: dict[Any, Any] = {}
    node = Mock(identity=Mock(rid=BLOCK.issuer, key=KEY), cache=Mock(read=cache.get))
    node.processor.accept = lambda objects: cache.update({each.rid: each for each in objects})

    def told(entries: list[RuleEntry], private: set[str]) -> list[RuleEntry | None]:
        SignedRuleEvents(
            Mock(rule_entries=entries), lambda subject: subject.name in private
        ).publish(node)
        return [verify(rid, each.contents) for rid, each in cache.items() if not rid.is_private]

    entries = [
        entry("lamp", at=5),
        entry("acme"),
        entry("wick", Action.ALLOW),
        entry("oil", issuer="team"),
    ]
    public = replace(BLOCK, by="")
    assert told(entries, {"acme"}) == [public]
    assert told(entries, set()) == [public], "the reason for a private name stays private"
    assert told([entry("lamp", at=6)], {"lamp"}) == [public]
    lifted = [entry(name, Action.UNBLOCK, at=7) for name in ("lamp", "acme")]
    assert told(lifted, {"lamp", "acme"}) == [replace(public, action=Action.UNBLOCK, why="", at=7)]
