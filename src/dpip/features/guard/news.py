"""Blocks as news between nodes: `orn:pypi.verdict:<issuer>/public/<subject>`.

A verdict carries the signature of its issuer, so any peer may pass it on, and none can forge it.
Lifting a block is a later verdict and never a deletion: replaying an old one changes nothing.

A verdict about a private package is `…/private/<subject>`, and only for readers with a token.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.features.guard.rules import Action, Ruling, Subject, short_line
from dpip.features.peers.news.rids import PypiVerdict
from dpip.features.peers.news.trust import key_hash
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

    from dpip.features.guard.policy import GuardPolicy
    from koinode import RID, BundleCache, NodeInterface
    from koinode.processor.handler import StopChain
    from koinode.processor.interface import ProcessorInterface
    from koinode.signing import PrivateKey

log = logging.getLogger(__name__)
MAX_SIZE = 8192
_PURPOSE = b"dpip-verdict\n"


class _Signed(msgspec.Struct):
    ruling: str
    public_key: str
    signature: str


def rid_of(ruling: Ruling) -> PypiVerdict:
    """Return the RID of the verdict for a ruling."""
    return PypiVerdict(key_hash(ruling.issuer), ruling.subject.key)


def sign(ruling: Ruling, key: PrivateKey) -> dict[str, Any]:
    """Return the contents of a verdict."""
    text = msgspec.json.encode(ruling)
    signed = _Signed(text.decode(), key.public_text, key.sign(_PURPOSE + text))
    return msgspec.structs.asdict(signed)


def verify(rid: RID, contents: Mapping[str, Any]) -> Ruling | None:
    """Return the ruling in a verdict, if it is well-formed and signed by the key in its RID."""
    try:
        signed = msgspec.convert(contents, _Signed)
        ruling = msgspec.json.decode(signed.ruling[:MAX_SIZE], type=Ruling)
        is_valid = (
            rid == rid_of(ruling)
            and ruling.action is not Action.ALLOW
            and ruling.subject == Subject.parse(str(ruling.subject))
            and key_id(signed.public_key) == key_hash(ruling.issuer)
            and verifies(signed.public_key, _PURPOSE + signed.ruling.encode(), signed.signature)
        )
    except (ValueError, msgspec.DecodeError, RecursionError, UsageError):
        return None
    is_valid = is_valid and ruling.issuer.isprintable()
    return replace(ruling, why=short_line(ruling.why)) if is_valid else None


class VerdictNews:
    """Publishes the owner's blocks; applies those `TrustPolicy` admits."""

    def __init__(self, policy: GuardPolicy, is_private: Callable[[Subject], bool]) -> None:
        self._policy = policy
        self._is_private = is_private
        self._published: set[Ruling] = set()
        self.handler = KnowledgeHandler(
            self.receive, HandlerType.Bundle, [PypiVerdict], KnowledgeSource.External
        )
        """The handler for verdicts from peers."""

    def receive(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> StopChain | None:
        """Apply a verdict, unless it is forged or outdated."""
        ruling = verify(kobj.rid, kobj.contents or {})
        if ruling is None:
            log.warning("invalid verdict from %s", kobj.sender)
            return STOP_CHAIN
        is_own = key_hash(ruling.issuer) == processor.identity.rid.id
        if is_own or not _is_news(ruling, processor.cache):
            return STOP_CHAIN
        self._policy.add(ruling)
        return None

    def publish(self, node: NodeInterface) -> None:
        """Publish the owner's rulings that the network does not have yet, without the user name."""
        for own in self._policy.rulings:
            if own.issuer or own.action is Action.ALLOW or own in self._published:
                continue
            ruling = replace(own, by="", issuer=str(node.identity.rid))
            private = _private_verdict(ruling)
            # The reason of a private block stays private if its name becomes public later.
            earlier = node.cache.read(private.rid)
            if (earlier and earlier.contents == private.contents) or self._is_private(own.subject):
                node.processor.accept([KnowledgeObject.from_bundle(private)])
                # Peers may have a block from the time when the package was public. They must learn
                # that it has ended, but not why.
                if _lifts_public_block(ruling, node.cache):
                    _tell_peers(replace(ruling, why=""), node)
            else:
                _tell_peers(ruling, node)
            self._published.add(own)


def _tell_peers(ruling: Ruling, node: NodeInterface) -> None:
    if node.identity.signs and _is_news(ruling, node.cache):
        bundle = Bundle.generate(rid_of(ruling), sign(ruling, node.identity.key))
        node.processor.accept([KnowledgeObject.from_bundle(bundle)])


def _private_verdict(ruling: Ruling) -> Bundle:
    """Return it unsigned, so that no reader can pass it off as a block of a public package."""
    rid = PypiVerdict(key_hash(ruling.issuer), ruling.subject.key, is_private=True)
    return Bundle.generate(rid, {"ruling": msgspec.json.encode(ruling).decode()})


def _public_ruling(ruling: Ruling, cache: BundleCache) -> Ruling | None:
    """Return what the same issuer has last told the network about the same subject."""
    bundle = cache.read(rid_of(ruling))
    return None if bundle is None else verify(rid_of(ruling), bundle.contents)


def _is_news(ruling: Ruling, cache: BundleCache) -> bool:
    known = _public_ruling(ruling, cache)
    return known is None or known.at < ruling.at


def _lifts_public_block(ruling: Ruling, cache: BundleCache) -> bool:
    known = _public_ruling(ruling, cache)
    return ruling.action is Action.UNBLOCK and known is not None and known.action is Action.BLOCK
