"""Trust rules for events from peers. Pure.

Only the upstream index, and the nodes and index keys that the operator has listed, are trusted to
describe a project. Events from other nodes change nothing; at most they cause a new request to
upstream. Events about names that are private to this node are ignored.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

import msgspec

from dpip.features.peers.events.rids import (
    IpnsName,
    PrivateRelease,
    PypiFile,
    PypiProject,
    PypiSignedRule,
    project_of,
)
from koinode import EventType, KoiNetNode
from koinode.canonical import matches, wire_form
from koinode.processor.knowledge_object import KnowledgeObject, KnowledgeSource
from koinode.processor.policy import Facts, SourcePolicy, is_forwarded

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable

    from dpip.features.peers.events.database import PeerDatabase
    from dpip.features.peers.events.quota import UnlistedNodeQuota
    from koinode import RID, RIDType

MAX_SIGNED_OBJECT = 32 << 10
"""The largest signed rule or IPNS record, in bytes of JSON. Real ones have less than half of it."""


class TrustDecision(enum.Enum):
    """How to treat an event from a peer."""

    CLAIM = "accept it"
    HINT = "ask upstream again"
    IGNORE = "ignore it"


class OwnIndex(Protocol):
    """What the index of a node keeps from its peers."""

    def is_private(self, name: str) -> bool:
        """Return whether a normalized name is private to this node."""
        ...

    def is_restricted(self) -> bool:
        """Return whether all packages are for readers only, so peers get no events about them."""
        ...


@dataclass(frozen=True, slots=True)
class Trust:
    """Whose events count, and which events are passed on.

    `nodes` are the key hashes of the trusted nodes, and `blocked` nodes are ignored. `is_followed`
    returns whether an IPNS name is published or subscribed here. `sender_of` returns the key hash
    of the peer that has last described a project, or "".
    """

    nodes: frozenset[str]
    index: OwnIndex
    is_followed: Callable[[str], bool] = field(default=lambda _: False)
    blocked: Container[KoiNetNode] = frozenset()
    sender_of: Callable[[str], str] = field(default=lambda _: "")

    def judge(self, rid: RID, sender: KoiNetNode | None) -> TrustDecision:
        """Return how to treat an event about `rid` from the node that signed it."""
        if isinstance(rid, IpnsName):
            # Records are signed, but only trusted nodes may send those of unknown indexes.
            wanted = self.is_followed(rid.reference) or self.trusts(sender)
            return TrustDecision.CLAIM if wanted else TrustDecision.IGNORE
        if isinstance(rid, PypiSignedRule):
            if rid.is_private:
                return TrustDecision.IGNORE
            # Any peer may pass it on: `features/guard/policy/events.py` checks its issuer's
            # signature.
            issuer = KoiNetNode("issuer", rid.issuer) if rid.issuer in self.nodes else None
            return (
                TrustDecision.IGNORE
                if issuer is None or issuer in self.blocked
                else TrustDecision.CLAIM
            )
        name = project_of(rid)
        if name is None:
            return TrustDecision.IGNORE
        if self.index.is_private(name):
            return TrustDecision.IGNORE
        return TrustDecision.CLAIM if self.trusts(sender) else TrustDecision.HINT

    def trusts(self, sender: KoiNetNode | None) -> bool:
        """Return whether a node is trusted; unsigned messages never are."""
        return sender is not None and is_listed(sender, self.nodes)

    def wants(self, node: KoiNetNode, kind: RIDType) -> bool:
        """Return whether to subscribe to a type at a node, and to fetch its objects."""
        # The files of an untrusted node would all be dropped. Its projects are enough as hints.
        return kind is not PypiFile or self.trusts(node)

    def still_trusts(self, key_hash: str) -> bool:
        """Return whether what the node with a key hash has said before still counts."""
        return key_hash in self.nodes and KoiNetNode("peer", key_hash) not in self.blocked

    def is_disowned(self, name: str) -> bool:
        """Return whether the stored record of a project is from a peer that no longer counts."""
        sender = self.sender_of(name)
        return bool(sender) and not self.still_trusts(sender)

    def is_hidden(self, rid: str) -> bool:
        """Return whether the event with a RID, as text, is only for readers with a token."""
        if rid.startswith(f"{PrivateRelease.text}:"):
            return True
        if not rid.startswith((f"{PypiProject.text}:", f"{PypiFile.text}:")):
            return rid.startswith(f"{PypiSignedRule.text}:") and "/private/" in rid
        name = rid.split(":", 2)[2].partition("/")[0]
        return self.index.is_restricted() or self.index.is_private(name)

    def hidden_from(self, asker: KoiNetNode | None) -> Callable[[str], bool]:
        """Return what koinode's responses leave out, which is the same for all nodes."""
        del asker
        return lambda rid: self.is_hidden(rid) or self.is_withheld(rid)

    def is_withheld(self, rid: str) -> bool:
        """Return whether a RID, as text, is that of a project's record that nobody gets."""
        # Without the record of a project, no node makes a page of its files. It is not deleted,
        # because other nodes would take that for the deletion of the project.
        kind, _, name = rid.rpartition(":")
        return kind == PypiProject.text and self.is_disowned(name)


@dataclass(frozen=True, slots=True)
class ReaderAudience:
    """The nodes with a reader's token, which also get private events."""

    trust: Trust

    def hidden_from(self, asker: KoiNetNode | None) -> Callable[[str], bool]:
        """Return what koinode's responses leave out."""
        del asker
        return self.trust.is_withheld


def is_listed(node: RID, trusted: Container[str]) -> bool:
    """Return whether a RID is that of a node whose key has one of the `trusted` hashes."""
    return isinstance(node, KoiNetNode) and node.names_key and node.id in trusted


def key_hash(text: str) -> str:
    """Return the key hash at the end of a node's RID."""
    return text.strip().rpartition("+")[2].lower()


def key_hashes(nodes: Iterable[str]) -> frozenset[str]:
    """Return the key hashes of nodes that are given by their RID, or by that hash."""
    return frozenset(map(key_hash, nodes))


@dataclass(frozen=True, slots=True)
class TrustPolicy:
    """The KOI-net policy of a dpip node: trusted nodes may change objects of other nodes.

    `quota` limits what nodes that are not listed may store; None is unlimited. `may_call` returns
    whether the node with a URL may become a peer.
    """

    trust: Trust
    quota: UnlistedNodeQuota | None = None
    others: SourcePolicy = field(default_factory=SourcePolicy)
    may_call: Callable[[str], bool] = lambda _: True

    def admits(self, kobj: KnowledgeObject, facts: Facts) -> bool:
        """Return whether the node processes an object at all."""
        if kobj.source == KnowledgeSource.Internal:
            return True
        if kobj.sender in self.trust.blocked or kobj.rid in self.trust.blocked:
            return False
        if isinstance(kobj.rid, PrivateRelease):
            # Even from a trusted node: our readers would take it for an upload to this one.
            return False
        if isinstance(kobj.rid, IpnsName | PypiSignedRule):
            wanted = self.trust.judge(kobj.rid, kobj.sender) is TrustDecision.CLAIM
            # Its signature does not cover padding, with which a peer could make it too large for
            # the next nodes.
            is_small = len(wire_form(kobj.contents)) <= MAX_SIGNED_OBJECT
            return wanted and is_small and kobj.event_type != EventType.FORGET
        if self._is_forbidden_change_of_profile(kobj, facts) or self._has_forbidden_url(kobj):
            return False
        if not isinstance(kobj.rid, PypiProject | PypiFile):
            if not self.others.admits(kobj, facts):
                return False
            if self.quota is None or self._is_exempt_from(self.quota, kobj, facts):
                return True
            return self.quota.may_store(kobj, facts)
        if (
            kobj.sender is None
            or self.trust.judge(kobj.rid, kobj.sender) is not TrustDecision.CLAIM
        ):
            return False
        return SourcePolicy(frozenset({kobj.sender})).admits(kobj, facts)

    def _has_forbidden_url(self, kobj: KnowledgeObject) -> bool:
        if not isinstance(kobj.rid, KoiNetNode):
            return False
        url = (kobj.contents or {}).get("base_url")
        return bool(url) and not self.may_call(str(url))

    def _is_exempt_from(
        self, quota: UnlistedNodeQuota, kobj: KnowledgeObject, facts: Facts
    ) -> bool:
        if not self.trust.trusts(kobj.sender):
            return False
        if not is_forwarded(kobj, facts.me):
            return True
        # A trusted node forwards the profiles and edges of all strangers that it meets, and those
        # count. But it must be able to introduce another trusted node when the quota is full.
        rid = kobj.rid
        return isinstance(rid, KoiNetNode) and self.trust.trusts(rid) and quota.reserve_for(rid)

    def _is_forbidden_change_of_profile(self, kobj: KnowledgeObject, facts: Facts) -> bool:
        """Return whether a stranger does more with a trusted node's profile than to introduce it.

        A coordinator may be a stranger, so introducing is allowed. But koinode would also let the
        introducer change the node's URL later, or delete it together with its subscriptions. For
        a trusted node, that is refused even before it has sent its profile itself.
        """
        rid = kobj.rid
        if not isinstance(rid, KoiNetNode) or kobj.sender == rid or self.trust.trusts(kobj.sender):
            return False
        if not self.trust.trusts(rid):
            return False
        if facts.record is not None or kobj.manifest is None:
            return True
        # With the hash of the true profile, a false one would never be corrected.
        return not matches(kobj.contents, kobj.manifest.sha256_hash)


# Untrusted events are not stored, and a provider's journal does not send them twice. So after nodes
# were added to the trusted ones, or unblocked, all events are requested again once.


KEY = "terms"


@dataclass(frozen=True, slots=True)
class TrustTerms:
    """The trust settings in force, which are stored to detect changes.

    `trusted` and `blocked` are key hashes; `withheld` are rows of the routing table as text.
    """

    trusted: frozenset[str]
    withheld: frozenset[str]
    blocked: frozenset[str] = frozenset()

    def newly_trusted(self, before: TrustTerms) -> frozenset[str]:
        """Return the key hashes of the nodes whose pages count now, and did not before."""
        return (self.trusted - self.blocked) - (before.trusted - before.blocked)

    def widens(self, before: TrustTerms) -> bool:
        """Return whether some events may be trusted now that were not before."""
        # Even a node that is not trusted passes on signed rules and the heads of indexes.
        unblocked = before.blocked - self.blocked
        return bool(unblocked or self.newly_trusted(before)) or self.shows_more(before)

    def shows_more(self, before: TrustTerms) -> bool:
        """Return whether events may be visible now that were hidden before."""
        return not before.withheld <= self.withheld


def load_terms(database: PeerDatabase) -> TrustTerms:
    """Return the stored terms, or empty ones."""
    text = database.get_value(KEY)
    if not text:
        return TrustTerms(frozenset(), frozenset())
    return msgspec.json.decode(text, type=TrustTerms)


def save_terms(database: PeerDatabase, terms: TrustTerms) -> None:
    """Store the terms in force."""
    database.set_value(KEY, msgspec.json.encode(terms, order="sorted").decode())
