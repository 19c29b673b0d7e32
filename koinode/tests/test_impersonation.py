"""Nobody can use the name of another node, subscribe for it, or take its events."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from tests.nodes import make

from koinode import RID, Bundle, EventType, KnowledgeObject, KnowledgeSource, NodeInterface
from koinode.errors import Refused, UnreadableKey
from koinode.processor.default_handlers import edge_negotiation_handler, secure_profile_handler
from koinode.processor.handler import STOP_CHAIN
from koinode.protocol.api_models import PollEvents
from koinode.protocol.wire import Opened
from koinode.responder import polling_node
from koinode.rid import KoiNetEdge, KoiNetNode
from koinode.signing import PrivateKey, verifies

KEY, OTHER_KEY = PrivateKey.generate(), PrivateKey.generate()
PEER, STRANGER = KEY.node_rid("peer"), OTHER_KEY.node_rid("stranger")


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeInterface]:
    made = make(tmp_path / "me")
    with closing(made.store):
        yield made


def received(rid: RID, contents: dict[str, Any], sender: KoiNetNode) -> KnowledgeObject:
    manifest, source = Bundle.generate(rid, contents).manifest, KnowledgeSource.External
    return KnowledgeObject(
        rid, manifest, contents, event_type=EventType.NEW, source=source, sender=sender
    )


@pytest.mark.parametrize("key", [KEY, OTHER_KEY, None], ids=["own", "other", "none"])
def test_a_profile_needs_the_key_that_its_name_is_made_of(
    node: NodeInterface, key: PrivateKey | None
) -> None:
    profile = {"node_type": "PARTIAL", "public_key": key and key.public_text}
    outcome = secure_profile_handler.func(node.processor, received(PEER, profile, STRANGER))
    assert (outcome is not STOP_CHAIN) == (key is KEY)
    body = Bundle.generate(PEER, profile).model_dump_json().encode()
    found = node.network.caller._identified("http://a.test", body)
    assert (found.rid == PEER) == (key is KEY)


@pytest.mark.parametrize(
    ("sender", "change", "is_approved"),
    [
        (PEER, {}, True),
        (STRANGER, {}, False),
        (PEER, {"source": str(STRANGER)}, False),
        (PEER, {"rid_types": ["orn:test.secret"]}, False),
        (PEER, {"edge_type": "WEBHOOK"}, False),
    ],
    ids=["valid", "for another", "to another", "not provided", "no server"],
)
def test_a_node_subscribes_only_for_itself_and_to_what_is_provided(
    node: NodeInterface, sender: KoiNetNode, change: dict[str, Any], is_approved: bool
) -> None:
    profile = {"node_type": "PARTIAL", "public_key": KEY.public_text}
    node.processor.handle(bundle=Bundle.generate(PEER, profile))
    node.processor.flush_kobj_queue()
    edge = {
        "source": str(node.identity.rid),
        "target": str(PEER),
        "edge_type": "POLL",
        "status": "PROPOSED",
        "rid_types": ["orn:koi-net.node", "orn:koi-net.edge"],
    }
    rid = KoiNetEdge("x")
    edge_negotiation_handler.func(node.processor, received(rid, edge | change, sender))
    node.processor.flush_kobj_queue()
    assert node.cache.exists(rid) == is_approved


@pytest.mark.parametrize(("kind", "is_kept"), [("orn:koi-net.node", True), ("orn:a.secret", False)])
def test_a_subscriber_cannot_approve_more_than_it_would_get(
    node: NodeInterface, kind: str, is_kept: bool
) -> None:
    profile = {"node_type": "PARTIAL", "public_key": KEY.public_text}
    node.processor.handle(bundle=Bundle.generate(PEER, profile))
    ends = {"source": str(node.identity.rid), "target": str(PEER)}
    edge = ends | {"edge_type": "POLL", "status": "APPROVED", "rid_types": [kind]}
    rid = KoiNetEdge.generate(node.identity.rid, PEER)
    node.processor.handle(kobj=received(rid, edge, PEER))
    node.processor.flush_kobj_queue()
    assert node.cache.exists(rid) == is_kept


def test_a_stranger_cannot_choose_the_name_of_a_node_without_its_identity_file(
    node: NodeInterface, tmp_path: Path
) -> None:
    node.processor.handle(bundle=node.identity.bundle)
    twin = KoiNetNode("aaa", node.identity.rid.id)
    node.processor.handle(kobj=received(twin, node.identity.bundle.contents, STRANGER))
    node.processor.flush_kobj_queue()
    assert node.cache.exists(twin)
    node.identity.file_path.unlink()
    again = make(tmp_path / "me")
    again.store.close()
    assert again.identity.rid == node.identity.rid


def test_a_peer_cannot_change_what_the_node_has_written(node: NodeInterface) -> None:
    rid = RID.from_string("orn:test.note:1")
    node.processor.handle(kobj=received(rid, {"v": 1}, PEER))
    node.processor.flush_kobj_queue()
    own = node.cache.write(Bundle.generate(rid, {"v": 2}))
    node.processor.handle(kobj=received(rid, {"v": 3}, PEER))
    node.processor.flush_kobj_queue()
    assert node.cache.read(rid) == own


def test_a_copy_of_a_poll_gets_no_events(node: NodeInterface) -> None:
    poll = Opened(PollEvents(), sender=PEER, token=b"of its signature")
    assert polling_node(node, poll) == PEER
    with pytest.raises(Refused, match="replay"):
        polling_node(node, poll)


def test_a_node_does_not_start_with_another_key(tmp_path: Path) -> None:
    make(tmp_path / "me").store.close()
    [path] = tmp_path.rglob("*.pem")
    OTHER_KEY.save(path)
    with pytest.raises(UnreadableKey, match="is not the key of"):
        make(tmp_path / "me")


def test_other_forms_of_signatures_and_keys_are_invalid() -> None:
    signature = KEY.sign(b"text")
    assert verifies(KEY.public_text, b"text", signature)
    raw = base64.b64decode(signature)
    padded = base64.b64encode(raw[:32] + b"\0" + raw[32:]).decode()
    assert not verifies(KEY.public_text, b"text", padded)
    key = ed25519.Ed25519PrivateKey.generate().public_key()
    der = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    assert not verifies(base64.b64encode(der).decode(), b"text", signature)
