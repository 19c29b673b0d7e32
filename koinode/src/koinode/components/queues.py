"""The components `kobj_queue` and `event_queue`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..bundle import Bundle, Manifest
from ..knowledge import KnowledgeSource
from ..protocol.event import EventType
from ..protocol.knowledge_object import KnowledgeObject
from ..rid import RID, KoiNetNode
from .objects import UNSIGNED, for_processor

if TYPE_CHECKING:
    from ..node import NodeInterface
    from ..protocol.event import Event


class KobjQueue:
    """The queue of objects to process. Its entries survive a restart."""

    def __init__(self, node: NodeInterface) -> None:
        self._processor = node.processor

    def push(
        self,
        *,
        rid: RID | None = None,
        manifest: Manifest | None = None,
        bundle: Bundle | None = None,
        event: Event | None = None,
        kobj: KnowledgeObject | None = None,
        event_type: EventType | None = None,
        source: KoiNetNode | None = None,
    ) -> None:
        """Queue one object; `source` is the node that sent it, None for this node."""
        if kobj is not None:
            source = kobj.source
        self._processor.handle(
            rid=rid,
            manifest=manifest,
            bundle=bundle,
            event=event,
            kobj=None if kobj is None else for_processor(kobj),
            event_type=event_type,
            source=KnowledgeSource.Internal if source is None else KnowledgeSource.External,
            sender=None if source == UNSIGNED else source,
        )

    def wait(self) -> None:
        """Return when everything is processed."""
        self._processor.flush_kobj_queue()


class EventQueue:
    """Sends events to single nodes, without running the Network handlers."""

    def __init__(self, node: NodeInterface) -> None:
        self._network = node.network

    def push(self, event: Event, target: KoiNetNode) -> None:
        """Queue an event for delivery to a node, by webhook or poll; it survives a restart."""
        self._network.push_event_to(event, target)
