"""KOI-net handlers for package events: trust, validation and recipients."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from dpip.features.peers.events.records import BadClaim, read_file, read_project
from dpip.features.peers.events.rids import (
    KINDS,
    IpnsName,
    PrivateRelease,
    PypiFile,
    PypiProject,
    PypiSignedRule,
    project_of,
)
from dpip.features.peers.events.trust import TrustDecision
from dpip.ipfs.errors import IpfsError
from koinode import (
    STOP_CHAIN,
    EventType,
    HandlerType,
    KnowledgeHandler,
    KnowledgeObject,
    KnowledgeSource,
    KoiNetEdge,
    KoiNetNode,
)
from koinode.protocol.edge import EdgeStatus
from koinode.protocol.node import NodeType

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.peers.events.index_heads import IndexHeads
    from dpip.features.peers.events.trust import Trust
    from koinode.processor.handler import StopChain
    from koinode.processor.interface import ProcessorInterface

    Outcome = KnowledgeObject | StopChain | None

log = logging.getLogger(__name__)


class EventHandlers:
    """Handles events from peers.

    `on_event` is called with a project's name when its event is stored, and with the sender if the
    event describes the whole project. `on_hint` is called with the name, the page's CID (None:
    deleted) and the sender if an untrusted peer has another version. Both are called on the KOI
    node's processing thread.
    """

    def __init__(
        self,
        trust: Trust,
        heads: IndexHeads,
        *,
        on_event: Callable[[str, KoiNetNode | None], None],
        on_hint: Callable[[str, str | None, KoiNetNode | None], None],
    ) -> None:
        self._trust = trust
        self._heads = heads
        self._on_event = on_event
        self._on_hint = on_hint

    @property
    def handlers(self) -> list[KnowledgeHandler]:
        """The handlers to add to the standard ones."""
        external, internal = KnowledgeSource.External, KnowledgeSource.Internal
        return [
            KnowledgeHandler(self.filter_untrusted, HandlerType.RID, KINDS, external),
            KnowledgeHandler(self.validate, HandlerType.Bundle, KINDS, external),
            KnowledgeHandler(
                self.limit_recipients,
                HandlerType.Network,
                [*KINDS, PrivateRelease, KoiNetNode, KoiNetEdge],
            ),
            KnowledgeHandler(self.keep_block_local, HandlerType.Network, [KoiNetNode], internal),
            KnowledgeHandler(self.store_event, HandlerType.Final, KINDS, external),
            KnowledgeHandler(self.catch_up, HandlerType.Final, [KoiNetEdge], external),
        ]

    def filter_untrusted(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Stop events from untrusted nodes; they only cause a new request to upstream."""
        del processor
        match self._trust.judge(kobj.rid, kobj.sender):
            case TrustDecision.CLAIM:
                return None
            case TrustDecision.HINT:
                self._pass_hint(kobj)
        return STOP_CHAIN

    def _pass_hint(self, kobj: KnowledgeObject) -> None:
        if not isinstance(kobj.rid, PypiProject):
            return
        page = None
        if kobj.event_type != EventType.FORGET:
            page = (kobj.contents or {}).get("page")
            if not isinstance(page, str):
                return
        self._on_hint(kobj.rid.name, page, kobj.sender)

    def validate(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Stop malformed events."""
        if kobj.normalized_event_type != EventType.FORGET:
            try:
                self._validate(processor, kobj)
            except (BadClaim, IpfsError, ValueError) as error:
                log.info("%s from %s: %s", kobj.rid, kobj.sender, error)
                return STOP_CHAIN
        return None

    def _validate(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> None:
        """Raise BadClaim, IpfsError or ValueError for malformed contents."""
        rid, contents = kobj.rid, kobj.contents or {}
        if not kobj.verified:
            raise BadClaim("the contents do not match the hash in the manifest")
        if isinstance(rid, PypiProject):
            read_project(rid.name, contents)
        elif isinstance(rid, PypiFile):
            read_file(rid.filename, contents)
        elif isinstance(rid, IpnsName):
            self._heads.check(rid, contents, processor.cache)

    def store_event(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Mark the project for import. If this is interrupted, the event is handled again."""
        del processor
        if isinstance(kobj.rid, IpnsName):
            self._heads.store(kobj.rid, kobj.contents or {})
            return None
        name = project_of(kobj.rid)
        if name is not None:
            # The record of a project has a digest of its files, so its sender answers for all.
            self._on_event(name, kobj.sender if isinstance(kobj.rid, PypiProject) else None)
        return None

    def catch_up(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Request a provider's events again once it has approved our subscription.

        Otherwise events between the first request and the approval would be missed.
        """
        if not isinstance(kobj.rid, KoiNetEdge):
            return None
        edge = processor.network.graph.get_edge_profile(rid=kobj.rid)
        if (
            edge is not None
            and edge.status == EdgeStatus.APPROVED
            and edge.target == processor.identity.rid
        ):
            provider = processor.network.graph.get_node_profile(edge.source)
            # A partial node, such as a bot, has no server that could be asked.
            if provider is None or provider.node_type == NodeType.FULL:
                processor.network.catch_up(edge.source, edge.rid_types)
        return None

    def keep_block_local(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Do not publish that this node's operator has blocked another node."""
        if kobj.normalized_event_type == EventType.FORGET and kobj.rid != processor.identity.rid:
            kobj.network_targets.clear()
        return kobj

    def limit_recipients(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Remove recipients that may not read the event, or get it from its sender directly."""
        is_hidden, graph = self._trust.is_hidden(str(kobj.rid)), processor.network.graph
        sender = kobj.sender
        if isinstance(kobj.rid, PypiSignedRule) and sender and not self._trust.trusts(sender):
            # A stranger could pass a block to this node first, and then withhold it from its own
            # subscribers. So no subscriber is left to it.
            subscribers = graph.get_neighbors("out", allowed_type=PypiSignedRule)
            kobj.network_targets.update(set(subscribers) - {sender})
            sender = None
        for node in list(kobj.network_targets):
            has_it = sender is not None and graph.delivers(sender, node, type(kobj.rid))
            # Only a poll can have a token, and that is checked when the poll comes.
            has_no_token = processor.network.delivery.is_webhook(node)
            if (is_hidden and has_no_token) or has_it:
                kobj.network_targets.discard(node)
        return kobj
