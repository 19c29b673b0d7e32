"""Events about a project that has become private reach no peer."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.features.peers.own_index import PrivateNames
from tests.ipfs.in_memory import MemoryRecords

from dpip.features.peers.events.handlers import EventHandlers
from dpip.features.peers.events.index_heads import IndexHeads
from dpip.features.peers.events.records import claim_of, file_contents, project_contents
from dpip.features.peers.events.rids import KINDS, PrivateRelease, PypiFile, PypiProject
from dpip.features.peers.events.trust import Trust, TrustPolicy, key_hashes
from dpip.simple.model import File, Project
from koinode import RID, Bundle, EventType, KnowledgeObject, KnowledgeSource, NodeInterface
from koinode.processor.default_handlers import coordinator_handlers
from koinode.protocol.api_models import FetchBundles, FetchManifests, FetchRids
from koinode.protocol.event import Event
from koinode.testing import Ring

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from koinode.journal import Page

HOST, OTHER = range(2)
SECRET = PypiProject("secret")
SECRET_FILE = PypiFile("secret", "secret-1.0.tar.gz")
PUBLIC = PypiProject("public")


class Pair(Ring):
    """The first node has a private project. The second one trusts it."""

    def __init__(self, directory: Path) -> None:
        self.host = ""
        super().__init__(2, directory, rid_types=KINDS)
        for number in range(2):
            self.kill(number)
        for number in range(2):
            self.restart(number)
        self.settle()

    def _make(self, number: int) -> NodeInterface:
        mine = number == HOST
        trust = Trust(
            key_hashes([] if mine else [self.host]),
            PrivateNames("secret") if mine else PrivateNames(),
        )
        heads = IndexHeads(MemoryRecords(), lambda: (), lambda: 0)
        listener = EventHandlers(trust, heads, on_event=lambda *_: None, on_hint=lambda *_: None)
        self._options = {
            "handlers": [*coordinator_handlers, *listener.handlers],
            "policy": TrustPolicy(trust),
        }
        node = super()._make(number)
        node.network.response_handler.audience = trust
        if number == HOST:
            self.host = str(node.identity.rid)
        return node


def events(name: str) -> list[KnowledgeObject]:
    filename = f"{name}-1.0.tar.gz"
    file = File(filename, f"http://host.invalid/{filename}", {"sha256": "0" * 64}, size=1)
    claims = (
        (PypiFile(name, filename), file_contents(file)),
        (
            PypiProject(name),
            project_contents(claim_of(Project(name, (file,)), None)),
        ),
    )
    return [KnowledgeObject.from_bundle(Bundle.generate(rid, said)) for rid, said in claims]


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[Pair]:
    with Pair(tmp_path) as ring:
        ring[HOST].processor.accept(events("secret") + events("public"))
        ring.settle()
        yield ring


def seen(ring: Pair, number: int) -> set[RID]:
    """Return the package RIDs that a node can get from the host by any request."""
    ask, host = ring[number].network.request_handler, ring[HOST].identity.rid
    wanted: list[RID] = [SECRET, SECRET_FILE, PUBLIC]
    rids = set(ask.fetch_rids(host, req=FetchRids()).rids)
    listed = ask.fetch_manifests(host, req=FetchManifests(rid_types=list(KINDS))).manifests
    picked = ask.fetch_manifests(host, req=FetchManifests(rids=wanted)).manifests
    bundles = ask.fetch_bundles(host, req=FetchBundles(wanted)).bundles
    manifests = {one.rid for one in [*listed, *picked]} | {one.rid for one in bundles}
    found: set[RID] = {rid for rid in rids | manifests if isinstance(rid, PypiProject | PypiFile)}
    assert {rid for rid in found if rid in wanted} == {rid for rid in wanted if rid in manifests}
    return found


def test_other_nodes_get_no_events_of_private_packages(ring: Pair) -> None:
    assert ring[OTHER].cache.exists(PUBLIC)
    assert not ring[OTHER].cache.exists(SECRET)
    assert not ring[OTHER].cache.exists(SECRET_FILE)
    assert {str(rid) for rid in seen(ring, OTHER)} == {
        str(PUBLIC),
        "orn:pypi.file:public/public-1.0.tar.gz",
    }


def told(page: Page) -> set[str]:
    return {str(one.rid) for one in page.changed} | {str(one.rid) for one in page.forgotten}


def test_journal_and_deletions_are_hidden(ring: Pair) -> None:
    handler = ring[HOST].network.response_handler
    journal, audience = handler.journal, handler.audience
    assert journal is not None
    assert audience is not None
    start = f"{journal.era}:0"
    for forget in (False, True):
        if forget:
            ring[HOST].cache.delete(SECRET_FILE)
        assert str(SECRET_FILE) in told(journal.page(start, None))
        for asker in (ring[OTHER].identity.rid, None):
            page = journal.page(start, audience.hidden_from(asker))
            assert not any("secret" in rid for rid in told(page))


def test_unsigned_request_gets_no_private_events(ring: Pair) -> None:
    handler = ring[HOST].network.response_handler
    assert SECRET not in handler.fetch_rids(FetchRids()).rids
    assert handler.fetch_bundles(FetchBundles([SECRET])).not_found == [SECRET]


def test_private_events_are_not_queued_for_other_nodes(ring: Pair) -> None:
    ring.kill(OTHER)
    ring[HOST].processor.accept(events("secret")[:1])
    for rid in (SECRET, PUBLIC):
        ring[HOST].processor.handle(bundle=Bundle.generate(rid, {"name": rid.name, "serial": 2}))
    ring[HOST].processor.flush_kobj_queue()
    batch = ring[HOST].network.outbox.batch(ring[OTHER].identity.rid)
    assert batch is not None
    assert b"public" in b"".join(batch.events)
    assert b"secret" not in b"".join(batch.events)


@pytest.mark.promise(name="private-files")
def test_a_queued_private_event_is_not_delivered_to_a_webhook(ring: Pair) -> None:
    """It was queued while the name was public, or while the subscriber still polled."""
    host, other = ring[HOST], ring[OTHER]
    later = PypiProject("later")
    for rid in (SECRET, later):
        bundle = Bundle.generate(rid, {"name": rid.name})
        host.network.push_event_to(Event.from_bundle(EventType.NEW, bundle), other.identity.rid)
    ring.settle()
    assert other.cache.exists(later)
    assert not other.cache.exists(SECRET)


@pytest.mark.promise(name="private-files")
def test_a_trusted_node_cannot_announce_a_private_release(ring: Pair) -> None:
    forged, foreign = PrivateRelease("secret/9.0"), RID.from_string("orn:example.note:1")
    for rid in (forged, foreign):
        event = Event.from_bundle(EventType.NEW, Bundle.generate(rid, {}))
        sender = ring[HOST].identity.rid
        ring[OTHER].processor.handle(event=event, source=KnowledgeSource.External, sender=sender)
    ring.settle()
    assert ring[OTHER].cache.exists(foreign)
    assert not ring[OTHER].cache.exists(forged)
