"""Signed blocks between nodes: which are believed, and which are told."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from tests.features.guard.guarded_home import GuardedHome, entry
from tests.lib.stand_ins import recorded_calls

from dpip.features.guard.policy.events import SignedRuleEvents, rid_of, sign, verify
from dpip.features.guard.rules import Action, RuleEntry, Subject
from dpip.features.peers.events.rids import PypiSignedRule
from koinode import Bundle, KnowledgeObject, NodeInterface
from koinode.signing import PrivateKey, key_id
from koinode.testing import Ring

KEY, OTHER_KEY = PrivateKey.generate(), PrivateKey.generate()
KEY_ID = key_id(KEY.public_text)
BLOCK = entry("lamp", issuer=f"orn:koi-net.node:friend+{KEY_ID}", at=5)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeInterface]:
    with Ring(1, tmp_path / "ring", rid_types=[PypiSignedRule]) as ring:
        yield ring[0]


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
def test_a_replayed_message_lifts_no_block(
    guarded: GuardedHome, node: NodeInterface, at: float, is_own: bool, is_taken: bool
) -> None:
    key = node.identity.key if is_own else KEY
    block = replace(BLOCK, issuer=str(key.node_rid("friend")))
    node.cache.write(Bundle.generate(rid_of(block), sign(block, key)))
    lifted = replace(block, action=Action.UNBLOCK, at=at)
    message = KnowledgeObject(rid_of(block), contents=sign(lifted, key))
    with recorded_calls(guarded.policy, "add") as added:
        stop = SignedRuleEvents(guarded.policy, lambda _: False).receive(node.processor, message)
    assert (bool(added), stop is None) == (is_taken, is_taken)


def test_peers_hear_only_of_the_owners_blocks_of_public_names(
    guarded: GuardedHome, node: NodeInterface, monkeypatch: pytest.MonkeyPatch
) -> None:
    def told(entries: list[RuleEntry], private: set[str]) -> list[RuleEntry | None]:
        monkeypatch.setattr(guarded.policy, "rule_entries", entries)
        SignedRuleEvents(guarded.policy, lambda subject: subject.name in private).publish(node)
        node.processor.flush_kobj_queue()
        rids = [rid for rid in node.cache.list_rids() if isinstance(rid, PypiSignedRule)]
        bundles = filter(None, (node.cache.read(rid) for rid in rids if not rid.is_private))
        return [verify(bundle.rid, bundle.contents) for bundle in bundles]

    entries = [
        entry("lamp", at=5),
        entry("acme"),
        entry("wick", Action.ALLOW),
        entry("oil", issuer="team"),
    ]
    public = replace(BLOCK, by="", issuer=str(node.identity.rid))
    assert told(entries, {"acme"}) == [public]
    assert told(entries, set()) == [public], "the reason for a private name stays private"
    assert told([entry("lamp", at=6)], {"lamp"}) == [public]
    lifted = [entry(name, Action.UNBLOCK, at=7) for name in ("lamp", "acme")]
    assert told(lifted, {"lamp", "acme"}) == [replace(public, action=Action.UNBLOCK, why="", at=7)]
