from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from tests.features.peers.own_index import PrivateNames
from tests.lib.stand_ins import recorded_calls
from tests.lib.timeouts import patient
from tests.node.built import built_node

from dpip.compose import build
from dpip.features.peers.blocked_nodes import BlockedNodes
from dpip.features.peers.events import records
from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.handlers import EventHandlers
from dpip.features.peers.events.importer import EventImporter
from dpip.features.peers.events.index_heads import IndexHeads
from dpip.features.peers.events.records import ProjectClaim, is_newer
from dpip.features.peers.events.rids import IpnsName, PypiFile, PypiProject, PypiSignedRule
from dpip.features.peers.events.trust import Trust, TrustDecision, TrustPolicy, key_hashes
from dpip.ipfs import ipns
from dpip.settings import Settings
from dpip.simple.model import Project
from dpip.store.catalog.records import PageRecord
from dpip.store.state.state import State
from koinode import RID, Bundle, Cache, EventType, KnowledgeObject, KnowledgeSource, KoiNetNode
from koinode.cache import Record
from koinode.processor.policy import Facts
from koinode.testing import Ring

FRIEND, STRANGER = KoiNetNode("friend", "a" * 64), KoiNetNode("stranger", "b" * 64)
UUID = KoiNetNode("friend", "a0b1")
NOW = datetime(2026, 1, 1, tzinfo=UTC)
TRUST = Trust(key_hashes([str(FRIEND), UUID.id]), PrivateNames("secret"))
DEMO, SECRET = PypiProject("demo"), PypiProject("secret")


@pytest.mark.parametrize(
    ("rid", "sender", "decision"),
    [
        (DEMO, FRIEND, TrustDecision.CLAIM),
        (PypiFile("demo", "demo-1.tar.gz"), FRIEND, TrustDecision.CLAIM),
        (DEMO, STRANGER, TrustDecision.HINT),
        (DEMO, None, TrustDecision.HINT),
        (DEMO, UUID, TrustDecision.HINT),
        (SECRET, FRIEND, TrustDecision.IGNORE),
        (SECRET, STRANGER, TrustDecision.IGNORE),
        (RID.from_string("orn:other.kind:x"), FRIEND, TrustDecision.IGNORE),
    ],
    ids=str,
)
def test_which_nodes_are_trusted(
    rid: RID, sender: KoiNetNode | None, decision: TrustDecision
) -> None:
    assert TRUST.judge(rid, sender) is decision


def test_trust_depends_on_the_key_only() -> None:
    assert TRUST.trusts(KoiNetNode("renamed", "a" * 64))


def test_private_names_are_hidden_from_trusted_nodes_too() -> None:
    hidden = TRUST.hidden_from(FRIEND)
    assert hidden(str(SECRET))
    assert hidden(str(PypiFile("secret", "secret-1.tar.gz")))
    assert not hidden(str(DEMO))


def facts(source: KoiNetNode | None, forgotten: datetime | None = None) -> Facts:
    record = None
    if source is not None:
        record = Record(
            Bundle.generate(DEMO, {"name": "demo"}, now=NOW).manifest, str(source), True
        )
    return Facts(NOW, KoiNetNode("me", "c" * 64), record, forgotten, None, ())


def told(sender: KoiNetNode, event: EventType = EventType.UPDATE) -> KnowledgeObject:
    bundle = Bundle.generate(DEMO, {"name": "demo", "serial": 2}, now=NOW)
    kobj = KnowledgeObject.from_bundle(bundle, event, KnowledgeSource.External)
    kobj.sender = sender
    return kobj


@pytest.mark.parametrize("event", list(EventType))
@pytest.mark.parametrize("source", [None, FRIEND, STRANGER])
def test_only_trusted_nodes_change_records(source: KoiNetNode | None, event: EventType) -> None:
    policy = TrustPolicy(TRUST)
    assert policy.admits(told(FRIEND, event), facts(source))
    assert not policy.admits(told(STRANGER, event), facts(source))


def test_a_deleted_page_stays_deleted_until_an_event_is_newer() -> None:
    policy = TrustPolicy(TRUST)
    assert not policy.admits(told(FRIEND, EventType.NEW), facts(None, NOW + timedelta(seconds=1)))
    assert policy.admits(told(FRIEND, EventType.NEW), facts(None, NOW - timedelta(seconds=1)))


@pytest.mark.parametrize(
    ("claimed", "held", "later", "newer"),
    [
        (2, 1, -1, True),
        (1, 2, 1, False),
        (2, 2, 1, True),
        (2, 2, -1, False),
        (None, 2, 1, True),
        (2, None, -1, False),
    ],
)
def test_serials_take_precedence_over_times(
    claimed: int | None, held: int | None, later: int, newer: bool
) -> None:
    claim = ProjectClaim(name="demo", serial=claimed)
    record = PageRecord("demo", NOW.timestamp(), serial=held)
    assert is_newer(claim, NOW + timedelta(seconds=later), record) is newer
    assert is_newer(claim, NOW, None)


@pytest.mark.promise(name="confidential-indexes")
def test_no_events_of_what_needed_credentials(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with contextlib.aclosing(
            build(Settings(home=tmp_path, offline=True, timeouts=patient()))
        ) as node:
            trust = node.features.peers.koi_node.trust
            hidden = trust.hidden_from(STRANGER)
            assert not hidden(str(DEMO))
            node.index.upstream.sharing.note_credentials()
            assert hidden(str(DEMO))

    asyncio.run(scenario())


def test_a_blocked_node_is_not_heard_through_others(tmp_path: Path) -> None:
    with contextlib.closing(State(tmp_path)) as state:
        blocked = BlockedNodes(state)
        blocked.add(FRIEND)
        blocked.add(STRANGER)
        blocked.remove(STRANGER)
        for nodes in (blocked, BlockedNodes(state)):
            assert (FRIEND in nodes, STRANGER in nodes) == (True, False)
    trust = dataclasses.replace(TRUST, blocked=blocked)
    rule = PypiSignedRule(FRIEND.id, "demo")
    for rid in (rule, FRIEND):
        bundle = Bundle.generate(rid, {}, now=NOW)
        message = KnowledgeObject.from_bundle(bundle, EventType.NEW, KnowledgeSource.External)
        message.sender = STRANGER
        assert TrustPolicy(TRUST).admits(message, facts(None))
        assert not TrustPolicy(trust).admits(message, facts(None))


@pytest.mark.parametrize(
    ("rid", "is_verified"),
    [
        (PypiSignedRule(FRIEND.id, "demo"), False),
        (DEMO, True),
        (PypiFile("demo", "demo-1.tar.gz"), True),
        (IpnsName(ipns.PrivateKey.generate().name.encode("k")), True),
    ],
    ids=["rule", "project", "file", "index"],
)
def test_a_message_with_a_wrong_hash_or_shape_goes_no_further(
    tmp_path: Path, rid: RID, is_verified: bool
) -> None:
    heads = IndexHeads(ipns.DiskRecords(tmp_path / "records"), list, int)
    handlers = EventHandlers(TRUST, heads, on_event=print, on_hint=print)
    message = KnowledgeObject(rid, contents={}, verified=is_verified)
    with Ring(1, tmp_path) as ring:
        assert handlers.validate(ring[0].processor, message) is not None


def test_the_rules_of_the_network_hold_for_trusted_nodes_too() -> None:
    for stamp in (NOW, NOW + timedelta(days=1)):
        profile = Bundle.generate(STRANGER, {}, now=stamp)
        message = KnowledgeObject.from_bundle(profile, EventType.NEW, KnowledgeSource.External)
        message.sender = FRIEND
        assert TrustPolicy(TRUST).admits(message, facts(None)) == (stamp == NOW)


@pytest.mark.parametrize(
    ("name", "source", "is_read"),
    [
        ("demo", "upstream", True),
        ("secret", "upstream", False),
        ("demo", "https://routed.example/", False),
    ],
)
def test_stored_events_change_no_page_that_has_got_another_source(
    tmp_path: Path, name: str, source: str, is_read: bool
) -> None:
    async def import_events() -> None:
        await EventImporter(
            catalog=node.stored.catalog,
            database=database,
            cache=Cache(tmp_path, store=ring[0].store),
            pages=node.pages.upstream,
            trust=TRUST,
        )._import(name)

    with (
        built_node(tmp_path / "home") as node,
        contextlib.closing(PeerDatabase(tmp_path / "peers.db")) as database,
        Ring(1, tmp_path) as ring,
        recorded_calls(records, "project") as reads,
    ):
        node.stored.catalog.put_page(PageRecord(name, 1.0, source=source), Project(name)).result()
        asyncio.run(import_events())
    assert bool(reads) == is_read


@pytest.mark.promise(name="signed-rules")
@pytest.mark.parametrize(
    ("event_type", "is_known", "has_true_hash", "is_admitted"),
    [
        (EventType.NEW, False, True, True),
        (EventType.NEW, False, False, False),
        (EventType.UPDATE, True, True, False),
        (EventType.FORGET, True, True, False),
    ],
)
def test_a_stranger_may_only_introduce_a_trusted_node(
    event_type: EventType, is_known: bool, has_true_hash: bool, is_admitted: bool
) -> None:
    node = FRIEND
    profile = Bundle.generate(node, {"base_url": "http://friend.example"}, now=NOW)
    contents = profile.contents if has_true_hash else {"base_url": "http://stranger.example"}
    kobj = KnowledgeObject(
        node, profile.manifest, contents, event_type, KnowledgeSource.External, sender=STRANGER
    )
    known = facts(STRANGER if is_known else None)
    assert TrustPolicy(TRUST).admits(kobj, known) == is_admitted
    assert TrustPolicy(TRUST).admits(dataclasses.replace(kobj, sender=node), known)


@pytest.mark.promise(name="signed-rules")
@pytest.mark.parametrize(("padding", "is_admitted"), [(0, True), (2**20, False)])
def test_a_stranger_cannot_pad_a_signed_rule(padding: int, is_admitted: bool) -> None:
    bundle = Bundle.generate(PypiSignedRule(FRIEND.id, "lamp"), {"padding": "x" * padding})
    kobj = KnowledgeObject.from_bundle(bundle, EventType.NEW, KnowledgeSource.External)
    kobj.sender = STRANGER
    assert TrustPolicy(TRUST).admits(kobj, facts(None)) == is_admitted


@pytest.mark.parametrize("is_trusted", [True, False])
def test_no_subscriber_depends_on_a_stranger_for_a_block(tmp_path: Path, is_trusted: bool) -> None:
    with Ring(3, tmp_path, rid_types=[PypiSignedRule]) as ring:
        me, sender, subscriber = ring[0], ring[1].identity.rid, ring[2].identity.rid
        trust = Trust(key_hashes([sender.id] if is_trusted else []), PrivateNames())
        heads = IndexHeads(ipns.DiskRecords(tmp_path / "records"), list, int)
        handlers = EventHandlers(trust, heads, on_event=print, on_hint=print)
        block = KnowledgeObject(PypiSignedRule(FRIEND.id, "lamp"), sender=sender)
        handlers.limit_recipients(me.processor, block)
        assert block.network_targets == (set() if is_trusted else {subscriber})


def test_a_strangers_event_does_not_end_a_known_absence(tmp_path: Path) -> None:
    """That of a private name does not end either, so the difference would reveal those names."""

    async def scenario() -> None:
        async with contextlib.aclosing(
            build(Settings(home=tmp_path, offline=True, timeouts=patient()))
        ) as node:
            catalog = node.stored.catalog
            catalog.put_absence(PageRecord("demo", 1.0, absent=True)).result()
            with contextlib.closing(PeerDatabase(tmp_path / "peers.db")) as database:
                importer = EventImporter(
                    catalog=catalog,
                    database=database,
                    cache=(cache := Cache(tmp_path / "events")),
                    pages=node.core.pages.upstream,
                    trust=TRUST,
                    loop=asyncio.get_running_loop(),
                )
                assert not importer._differs("demo", "bafkqaaa")
                cache.store.close()

    asyncio.run(scenario())
