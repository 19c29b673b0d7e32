from __future__ import annotations

import contextlib
import json
import urllib.error
from typing import TYPE_CHECKING

import pytest
from tests.features.peers.own_index import PrivateNames
from tests.features.peers.processes import fetch, filenames, page
from tests.ipfs.in_memory import MemoryRecords
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node_process
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.peers.events.handlers import EventHandlers
from dpip.features.peers.events.index_heads import IndexHeads, head_contents, read_head
from dpip.features.peers.events.records import BadClaim
from dpip.features.peers.events.rids import IpnsName
from dpip.features.peers.events.trust import Trust, TrustPolicy, key_hashes
from dpip.ipfs import ipns
from dpip.ipfs.errors import IpfsError, NotFound
from dpip.ipfs.ipns.keys import PrivateKey, parse_name
from koinode import Bundle, Event, EventType, KoiNetNode, NodeInterface
from koinode.processor.default_handlers import coordinator_handlers
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.ipfs.ipns.records import Record

pytestmark = pytest.mark.process

NOW = 1_800_000_000 * ipns.SECOND
KEY, OTHER = PrivateKey.generate(), PrivateKey.generate()
NAME = KEY.name.encode("k")
RID = IpnsName(NAME)


def head(sequence: int, value: str = "", *, key: PrivateKey = KEY, lifetime: int = 3600) -> Record:
    return ipns.create(
        key,
        value or f"/ipfs/bafkqac3{'a' * sequence}",
        sequence=sequence,
        expires=NOW + lifetime * ipns.SECOND,
    )


class Mirrors(Ring):
    """Nodes that subscribe to the index of KEY and exchange its heads."""

    def __init__(self, count: int, directory: Path) -> None:
        self.records = [MemoryRecords() for _ in range(count)]
        self.heads = [IndexHeads(one, lambda: [KEY.name], lambda: NOW) for one in self.records]
        super().__init__(count, directory, rid_types=[IpnsName])

    def _make(self, number: int) -> NodeInterface:
        trust = Trust(frozenset(), PrivateNames(), is_followed=self.heads[number].is_followed)
        listener = EventHandlers(
            trust, self.heads[number], on_event=lambda *_: None, on_hint=lambda *_: None
        )
        self._options = {
            "handlers": [*coordinator_handlers, *listener.handlers],
            "policy": TrustPolicy(trust),
        }
        found = super()._make(number)
        found.network.undated = frozenset({IpnsName})
        return found

    def tell(self, number: int) -> None:
        node = self[number]
        node.processor.accept(self.heads[number].new_heads(node.cache))
        self.settle()

    def publish(self, number: int, record: Record) -> None:
        self.records[number].put(KEY.name, record.raw, NOW)
        self.tell(number)

    def known(self) -> list[int]:
        found = []
        for number in range(len(self)):
            with contextlib.suppress(NotFound):
                found.append(self.records[number].get(KEY.name).sequence)
        return found


def told(node: NodeInterface) -> int:
    """Return the sequence of the head that a node publishes."""
    bundle = node.cache.read(RID)
    assert bundle is not None
    return int(bundle.contents["sequence"])


def test_head_reaches_all_subscribers(tmp_path: Path) -> None:
    with Mirrors(3, tmp_path) as ring:
        ring.publish(0, head(1))
        assert ring.known() == [1, 1, 1]
        ring.publish(2, head(2))
        assert ring.known() == [2, 2, 2]
        assert [told(one) for one in ring.nodes] == [2, 2, 2]


def test_publishing_a_head_twice_is_harmless(tmp_path: Path) -> None:
    with Mirrors(2, tmp_path) as ring:
        ring.publish(0, head(1))
        before = ring.network.requests
        ring.tell(0)
        ring.tell(1)
        assert ring.network.requests == before


def test_older_head_is_ignored(tmp_path: Path) -> None:
    with Mirrors(2, tmp_path) as ring:
        ring.publish(0, head(5))
        replay = Bundle.generate(RID, head_contents(head(4)), now=ring.clock())
        ring[1].network.push_event_to(
            Event.from_bundle(EventType.UPDATE, replay), ring[0].identity.rid
        )
        ring.settle()
        assert ring.known() == [5, 5]
        assert told(ring[0]) == 5


def test_later_expiry_wins_for_equal_sequences(tmp_path: Path) -> None:
    with Mirrors(2, tmp_path) as ring:
        ring.publish(0, head(1))
        ring.publish(0, head(1, lifetime=7200))
        assert ring.records[1].get(KEY.name).expires == NOW + 7200 * ipns.SECOND


def test_heads_cannot_be_deleted_by_peers(tmp_path: Path) -> None:
    with Mirrors(2, tmp_path) as ring:
        ring.publish(0, head(1))
        ring[0].network.push_event_to(Event.from_rid(EventType.FORGET, RID), ring[1].identity.rid)
        ring.settle()
        assert ring[1].cache.exists(RID)


def test_disconnected_node_catches_up(tmp_path: Path) -> None:
    with Mirrors(2, tmp_path) as ring:
        ring.publish(0, head(1))
        ring.kill(1)
        ring.records[0].put(KEY.name, head(3).raw, NOW)
        ring[0].processor.accept(ring.heads[0].new_heads(ring[0].cache))
        ring[0].processor.flush_kobj_queue()
        ring[0].network.outbox.drop(ring[1].identity.rid)
        ring.clock.advance(3600)
        ring.restart(1)
        found = Bundle.generate(RID, head_contents(head(2)), now=ring.clock())
        ring[1].processor.handle(bundle=found)
        ring[1].processor.flush_kobj_queue()
        ring.settle()
        assert ring.known() == [3, 3]
        assert told(ring[1]) == 3


def test_unknown_heads_are_only_accepted_from_trusted_nodes() -> None:
    friend, stranger = KoiNetNode("f", "a" * 64), KoiNetNode("s", "b" * 64)
    trust = Trust(key_hashes([str(friend)]), PrivateNames(), is_followed=lambda name: name == NAME)
    other = IpnsName(OTHER.name.encode("k"))
    assert trust.judge(RID, stranger).name == "CLAIM"
    assert trust.judge(RID, None).name == "CLAIM"
    assert trust.judge(other, friend).name == "CLAIM"
    assert trust.judge(other, stranger).name == "IGNORE"


@pytest.mark.parametrize(
    "contents",
    [
        {},
        {"record": "?"},
        {**head_contents(head(1)), "sequence": 9},
        {**head_contents(head(1)), "value": "/ipfs/elsewhere"},
        head_contents(head(1, key=OTHER)),
        {**head_contents(head(1)), "record": head_contents(head(1))["record"][:-8]},
    ],
)
def test_invalid_heads(contents: dict[str, object]) -> None:
    with pytest.raises((BadClaim, IpfsError)):
        read_head(RID, contents)


def test_expired_head_is_refused() -> None:
    with pytest.raises(IpfsError):
        read_head(RID, head_contents(head(1)), NOW + 7200 * ipns.SECOND)


def test_ipns_name_is_normalized() -> None:
    with pytest.raises(ValueError, match="must be written as"):
        IpnsName(str(KEY.name))


@pytest.mark.full
def test_head_received_over_koi_is_served(tmp_path: Path) -> None:
    """No gateway is configured: record and blocks come from peers."""
    with (
        FixtureIndex() as index,
        node_process(
            tmp_path / "a",
            "--index-url",
            index.url,
            DPIP_PAGE_MAX_AGE="0",
            DPIP_SHARE_UPSTREAM="on",
        ) as a,
    ):
        index.add("demo", wheel("demo", "1.0"))
        _take_in(a.url, "demo")
        name, sequence = _publish(tmp_path / "a")
        flags = ("--first-contact", a.url, "--index-url", "http://127.0.0.1:9/simple/")
        with node_process(tmp_path / "b", *flags, DPIP_FOLLOWED_INDEXES=name) as b:
            until(lambda: _shown(b.url) == ["demo-1.0-py3-none-any.whl"])
            index.add("demo", wheel("demo", "2.0"))
            _take_in(a.url, "demo")
            same_name, later = _publish(tmp_path / "a")
            assert (same_name, later > sequence) == (name, True)
            until(lambda: len(filenames(b.url, "demo")) == 2)
            b.kill()
        kept = tmp_path / "b" / "ipns" / f"{name}.ipns-record"
        assert ipns.verify(kept.read_bytes(), parse_name(name)).sequence == later


def _take_in(url: str, name: str) -> None:
    """Download all files of a project through a node."""
    found = page(url, name)
    assert found is not None
    for file in found["files"]:
        fetch(f"{url}/{file['url'].removeprefix('../../')}")


def _shown(url: str) -> list[str]:
    try:
        return filenames(url, "demo")
    except urllib.error.HTTPError as error:
        error.close()
        return []


def _publish(home: Path) -> tuple[str, int]:
    done = dpip("index", "publish", "--json", DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    return str(found["name"]), int(found["sequence"])
