"""Shared storage quota for nodes that are not listed."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from tests.features.peers.own_index import PrivateNames

from dpip.features.peers.events import quota
from dpip.features.peers.events.quota import MAX_OBJECT, RID_COPIES, ROW_OVERHEAD, UnlistedNodeQuota
from dpip.features.peers.events.trust import Trust, TrustPolicy, key_hashes
from koinode import RID, Bundle, Cache, EventType, KnowledgeObject, KnowledgeSource, KoiNetNode
from koinode.cache import Tombstones
from koinode.processor.policy import Facts
from koinode.rid import KoiNetEdge
from koinode.store import Store

NOW = datetime(2026, 1, 1, tzinfo=UTC)
ME, FRIEND, STRANGER = (KoiNetNode(name, name[0] * 64) for name in ("a-me", "b-friend", "c-other"))
COLLEAGUE = KoiNetNode("colleague", "d" * 64)
NOTE = RID.from_string("orn:test.note:1")


class Home:
    """A KOI database with a quota of `room` objects of 2,000 bytes, and a clock."""

    def __init__(self, room: int, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(quota, "MAX_TOTAL", room * 2000)
        self.cache = Cache(store=Store(":memory:"))
        self.now = 0.0
        trust = Trust(key_hashes([str(FRIEND), str(COLLEAGUE)]), PrivateNames())
        self.policy = TrustPolicy(trust, UnlistedNodeQuota(self.cache.store, lambda: self.now))

    def hears(
        self, rid: RID, contents: dict[str, Any], sender: KoiNetNode, event: str = "NEW"
    ) -> bool:
        """Store an object if the policy admits it."""
        bundle = Bundle.generate(rid, contents, now=NOW)
        kobj = KnowledgeObject.from_bundle(bundle, EventType(event), KnowledgeSource.External)
        kobj.sender = sender
        facts = Facts(NOW, ME, self.cache.record(rid), None, None, ())
        admitted = self.policy.admits(kobj, facts)
        if admitted and event == "FORGET":
            self.cache.delete(rid)
        elif admitted:
            self.cache.put(bundle, source=str(sender), verified=True)
        return admitted

    def meets(self, number: int, size: int = 2000, event: str = "NEW") -> bool:
        node = KoiNetNode("peer", f"{number:064d}")
        empty = Bundle.generate(node, {"x": ""}, now=NOW)
        padding = size - ROW_OVERHEAD - (RID_COPIES + 1) * len(str(node))
        padding -= len(empty.manifest.to_json()) + len('{"x":""}')
        return self.hears(node, {"x": "x" * padding}, node, event)


def test_package_events_are_only_stored_for_listed_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home(10, monkeypatch)
    assert not home.hears(NOTE, {}, STRANGER)
    assert home.hears(NOTE, {}, FRIEND)


def test_full_quota_only_affects_new_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home(10, monkeypatch)
    assert [home.meets(number) for number in range(12)].count(True) in {10, 11}
    assert not home.meets(100)
    assert home.meets(1, event="UPDATE"), "it is known"
    profile = {"x": "x" * 1000}
    assert home.hears(FRIEND, profile, FRIEND)
    assert home.hears(COLLEAGUE, profile, FRIEND), "a listed node may introduce another one"
    assert not home.hears(KoiNetNode("alias", COLLEAGUE.id), profile, FRIEND), "under one name"
    assert not home.hears(KoiNetNode("new", "f" * 64), profile, FRIEND), "but not a stranger"
    for number in range(5):
        assert home.meets(number, event="FORGET")
    home.now += quota.RECOUNT_INTERVAL
    assert home.meets(100), "the quota has space again"


def test_large_profile_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home(1000, monkeypatch)
    assert home.meets(1, MAX_OBJECT)
    assert not home.meets(2, MAX_OBJECT + 1000)


def test_forgetting_unknown_edges_takes_from_the_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home(10, monkeypatch)
    assert not home.hears(KoiNetEdge("x" * 100_000), {}, STRANGER, "FORGET")
    for edge in (KoiNetEdge(f"{number:064d}") for number in range(60)):
        home.now += quota.RECOUNT_INTERVAL
        if home.hears(edge, {}, STRANGER, "FORGET"):
            Tombstones(home.cache.store).add(edge, NOW, sender=str(STRANGER))
    size = ROW_OVERHEAD + RID_COPIES * len(str(edge)) + len(str(STRANGER))
    assert home.cache.store.row("SELECT count(*) FROM tombstone") == (quota.MAX_TOTAL // size,)


def test_subscriptions_between_other_nodes_leave_a_reserve(monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home(10, monkeypatch)

    def edge(number: int, source: KoiNetNode) -> bool:
        contents = {"source": str(source), "target": str(STRANGER), "x": "x" * 1100}
        return home.hears(KoiNetEdge(f"{source.name}-{number}"), contents, STRANGER)

    assert [edge(number, FRIEND) for number in range(10)].count(True) in {5, 6}
    assert edge(1, ME)


def test_a_rid_is_limited_in_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    node = KoiNetNode("😀" * 170, "a" * 64)
    assert not Home(10, monkeypatch).hears(node, {}, node)


@pytest.mark.parametrize(
    "name", ["x" * 170, "😀" * 42, "\x01" * 170], ids=["ascii", "emoji", "escaped"]
)
def test_long_names_take_no_more_disk_than_the_quota(
    monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    home = Home(100, monkeypatch)
    before = home.cache.store.size
    for number in range(300):
        home.now += quota.RECOUNT_INTERVAL
        node = KoiNetNode(name, f"{number:064d}")
        home.hears(node, {}, node)
    # The margin is for pages that are partly empty.
    assert 0.5 * quota.MAX_TOTAL < home.cache.store.size - before < 1.25 * quota.MAX_TOTAL
