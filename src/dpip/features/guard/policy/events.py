"""Blocks as events between nodes: `orn:pypi.verdict:<issuer>/public/<subject>`.

A signed rule carries its issuer's signature, so any peer may pass it on, and none can forge it.
Lifting a block is a later signed rule and never a deletion: replaying an old one changes nothing.

A signed rule about a private package is `…/private/<subject>`, and only for readers with a token.

The wire format has earlier names: "verdict" for a signed rule, and "ruling" for its rule entry.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.features.guard.rules import Action, RuleEntry, Subject, short_line
from dpip.features.peers.events.rids import PypiSignedRule
from dpip.features.peers.events.trust import key_hash
from dpip.store.state.sql import in_parts
from koinode import (
    STOP_CHAIN,
    Bundle,
    HandlerType,
    KnowledgeHandler,
    KnowledgeObject,
    KnowledgeSource,
)
from koinode.signing import key_id, verifies

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.features.guard.policy.policy import GuardPolicy
    from koinode import RID, BundleCache, NodeInterface
    from koinode.processor.handler import StopChain
    from koinode.processor.interface import ProcessorInterface
    from koinode.signing import PrivateKey

log = logging.getLogger(__name__)
MAX_SIZE = 8192
_PURPOSE = b"dpip-verdict\n"


class _Signed(msgspec.Struct, forbid_unknown_fields=True):
    entry: str = msgspec.field(name="ruling")
    public_key: str
    signature: str


def rid_of(entry: RuleEntry) -> PypiSignedRule:
    """Return the RID of the signed rule for a rule entry."""
    return PypiSignedRule(key_hash(entry.issuer), entry.subject.key)


def sign(entry: RuleEntry, key: PrivateKey) -> dict[str, Any]:
    """Return the contents of a signed rule."""
    text = msgspec.json.encode(entry)
    signed = _Signed(text.decode(), key.public_text, key.sign(_PURPOSE + text))
    contents: dict[str, Any] = msgspec.to_builtins(signed)
    return contents


def verify(rid: RID, contents: Mapping[str, Any]) -> RuleEntry | None:
    """Return the entry in a signed rule, if it is well-formed and signed by the key in its RID."""
    try:
        signed = msgspec.convert(contents, _Signed)
        entry = msgspec.json.decode(signed.entry[:MAX_SIZE], type=RuleEntry)
        is_valid = (
            rid == rid_of(entry)
            and entry.action is not Action.ALLOW
            and entry.subject == Subject.parse(str(entry.subject))
            and key_id(signed.public_key) == key_hash(entry.issuer)
            and verifies(signed.public_key, _PURPOSE + signed.entry.encode(), signed.signature)
        )
    except (ValueError, msgspec.DecodeError, RecursionError, UsageError):
        return None
    is_valid = is_valid and entry.issuer.isprintable()
    return replace(entry, why=short_line(entry.why)) if is_valid else None


class SignedRuleEvents:
    """Publishes the owner's blocks; applies those `TrustPolicy` admits."""

    def __init__(self, policy: GuardPolicy, is_private: Callable[[Subject], bool]) -> None:
        self._policy = policy
        self._is_private = is_private
        self._published: set[RuleEntry] = set()
        self._last_entries: list[RuleEntry] = []
        """The policy's list at the last `publish`. A change of the rules replaces that list."""
        self.handler = KnowledgeHandler(
            self.receive, HandlerType.Bundle, [PypiSignedRule], KnowledgeSource.External
        )
        """The handler for signed rules from peers."""

    def receive(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> StopChain | None:
        """Apply a signed rule, unless it is forged or outdated."""
        entry = verify(kobj.rid, kobj.contents or {})
        if entry is None:
            log.warning("invalid signed rule from %s", kobj.sender)
            return STOP_CHAIN
        is_own = key_hash(entry.issuer) == processor.identity.rid.id
        if is_own or not _is_newer(entry, processor.cache):
            return STOP_CHAIN
        self._policy.add(entry)
        return None

    def publish(self, node: NodeInterface) -> None:
        """Publish the owner's rule entries that the network lacks, without the user name."""
        entries = self._policy.rule_entries
        if entries is self._last_entries:
            return
        new = [
            own
            for own in entries
            if not (own.issuer or own.action is Action.ALLOW or own in self._published)
        ]
        # Each call is a commit.
        for some in in_parts(new):
            bundles = [bundle for own in some for bundle in self._bundles(own, node)]
            if bundles:
                node.processor.accept(list(map(KnowledgeObject.from_bundle, bundles)))
            self._published.update(some)
        self._last_entries = entries

    def _bundles(self, own: RuleEntry, node: NodeInterface) -> list[Bundle]:
        entry = replace(own, by="", issuer=str(node.identity.rid))
        private = _private_signed_rule(entry)
        # The reason of a private block stays private if its name becomes public later.
        earlier = node.cache.read(private.rid)
        if not (
            (earlier and earlier.contents == private.contents) or self._is_private(own.subject)
        ):
            return _for_peers(entry, node)
        # Peers may have a block from the time when the package was public. They must learn that it
        # has ended, but not why.
        if _lifts_public_block(entry, node.cache):
            return [private, *_for_peers(replace(entry, why=""), node)]
        return [private]


def _for_peers(entry: RuleEntry, node: NodeInterface) -> list[Bundle]:
    # After a start, nearly all are known, and their signatures need not be checked.
    known = node.cache.read(rid_of(entry))
    if known and known.contents.get("ruling") == msgspec.json.encode(entry).decode():
        return []
    if node.identity.signs and _is_newer(entry, node.cache):
        return [Bundle.generate(rid_of(entry), sign(entry, node.identity.key))]
    return []


def _private_signed_rule(entry: RuleEntry) -> Bundle:
    """Return it unsigned, so that no reader can pass it off as a block of a public package."""
    rid = PypiSignedRule(key_hash(entry.issuer), entry.subject.key, is_private=True)
    return Bundle.generate(rid, {"ruling": msgspec.json.encode(entry).decode()})


def _public_rule_entry(entry: RuleEntry, cache: BundleCache) -> RuleEntry | None:
    """Return what the same issuer has last told the network about the same subject."""
    bundle = cache.read(rid_of(entry))
    return None if bundle is None else verify(rid_of(entry), bundle.contents)


def _is_newer(entry: RuleEntry, cache: BundleCache) -> bool:
    known = _public_rule_entry(entry, cache)
    return known is None or known.at < entry.at


def _lifts_public_block(entry: RuleEntry, cache: BundleCache) -> bool:
    known = _public_rule_entry(entry, cache)
    return entry.action is Action.UNBLOCK and known is not None and known.action is Action.BLOCK
