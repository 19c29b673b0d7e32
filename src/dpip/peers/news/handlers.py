"""KOI-net handlers for package news: trust, validation and recipients."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from dpip.ipfs.errors import IpfsError
from dpip.peers.news.records import BadClaim, is_private, read_file, read_project
from dpip.peers.news.rids import KINDS, IpnsName, PypiFile, PypiProject, PypiVerdict, project_of
from dpip.peers.news.trust import Verdict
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

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.peers.news.index_heads import IndexHeads
    from dpip.peers.news.private import PeerPrivateNames
    from dpip.peers.news.trust import Trust
    from koinode.processor.handler import StopChain
    from koinode.processor.interface import ProcessorInterface

    Outcome = KnowledgeObject | StopChain | None

log = logging.getLogger(__name__)


class NewsHandlers:
    """Handles news from peers.

    `on_news` is called with a project's name when its news is stored. `on_hint` is called with the
    name, the page's CID (None: deleted) and the sender if an untrusted peer has another version.
    `on_route_change` is called when `private_names` has a new name. All are called on the KOI
    node's processing thread.
    """

    def __init__(
        self,
        trust: Trust,
        heads: IndexHeads,
        *,
        private_names: PeerPrivateNames | None = None,
        on_news: Callable[[str], None],
        on_hint: Callable[[str, str | None, KoiNetNode | None], None],
        on_route_change: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_route_change = on_route_change
        self._trust = trust
        self._heads = heads
        self._private_names = private_names
        self._on_news = on_news
        self._on_hint = on_hint

    @property
    def handlers(self) -> list[KnowledgeHandler]:
        """The handlers to add to the standard ones."""
        external, internal = KnowledgeSource.External, KnowledgeSource.Internal
        return [
            KnowledgeHandler(self.filter_untrusted, HandlerType.RID, KINDS, external),
            KnowledgeHandler(self.validate, HandlerType.Bundle, KINDS, external),
            KnowledgeHandler(
                self.limit_recipients, HandlerType.Network, [*KINDS, KoiNetNode, KoiNetEdge]
            ),
            KnowledgeHandler(self.keep_block_local, HandlerType.Network, [KoiNetNode], internal),
            KnowledgeHandler(self.store_news, HandlerType.Final, KINDS, external),
            KnowledgeHandler(self.catch_up, HandlerType.Final, [KoiNetEdge], external),
        ]

    def filter_untrusted(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Stop news of untrusted nodes; it only causes a new request to upstream."""
        del processor
        match self._trust.judge(kobj.rid, kobj.sender):
            case Verdict.CLAIM:
                return None
            case Verdict.HINT:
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
        """Stop malformed news."""
        if kobj.normalized_event_type != EventType.FORGET:
            try:
                self._validate(processor, kobj)
            except (BadClaim, IpfsError, ValueError) as error:
                log.info("%s from %s: %s", kobj.rid, kobj.sender, error)
                return STOP_CHAIN
        name = project_of(kobj.rid)
        return None if name is None or self._accepts_privacy(name, kobj) else STOP_CHAIN

    def _accepts_privacy(self, name: str, kobj: KnowledgeObject) -> bool:
        """Return whether trusted news of a project is accepted; store first whether it is private.

        So a private project is hidden from other nodes before its news is stored.
        """
        if self._private_names is None or kobj.sender is None:
            return True
        if kobj.normalized_event_type == EventType.FORGET:
            return name not in self._private_names or self._private_names.is_owned_by(
                name, kobj.sender
            )
        if is_private(kobj.contents):
            if self._private_names.add(name, kobj.sender):
                log.warning("%s reports %s as private: upstream is not asked", kobj.sender, name)
                self._on_route_change()
            return True
        return name not in self._private_names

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

    def store_news(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Mark the project for import. If this is interrupted, the news is handled again."""
        del processor
        if isinstance(kobj.rid, IpnsName):
            self._heads.store(kobj.rid, kobj.contents or {})
            return None
        name = project_of(kobj.rid)
        if name is not None:
            self._on_news(name)
        return None

    def catch_up(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Request a provider's news again once it has approved our subscription.

        Otherwise news between the first request and the approval would be missed.
        """
        if not isinstance(kobj.rid, KoiNetEdge):
            return None
        edge = processor.network.graph.get_edge_profile(rid=kobj.rid)
        if (
            edge is not None
            and edge.status == EdgeStatus.APPROVED
            and edge.target == processor.identity.rid
        ):
            processor.network.catch_up(edge.source, edge.rid_types)
        return None

    def keep_block_local(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Do not publish that this node's operator has blocked another node."""
        if kobj.normalized_event_type == EventType.FORGET and kobj.rid != processor.identity.rid:
            kobj.network_targets.clear()
        return kobj

    def limit_recipients(self, processor: ProcessorInterface, kobj: KnowledgeObject) -> Outcome:
        """Remove recipients that may not read the news, or that get it from its sender directly."""
        name, graph = project_of(kobj.rid), processor.network.graph
        for node in list(kobj.network_targets):
            is_hidden = name is not None and not self._trust.may_receive(name, node)
            if isinstance(kobj.rid, PypiVerdict) and kobj.rid.is_private:
                is_hidden = not self._trust.may_read_private(node)
            has_it = kobj.sender is not None and graph.delivers(kobj.sender, node, type(kobj.rid))
            if is_hidden or has_it:
                kobj.network_targets.discard(node)
        return kobj
