"""Conversion between the knowledge objects of koi-net 2 and those of the processor."""

from __future__ import annotations

from ..bundle import Bundle
from ..knowledge import KnowledgeObject as ProcessedObject
from ..knowledge import KnowledgeSource
from ..protocol.knowledge_object import KnowledgeObject
from ..rid import KoiNetNode

UNSIGNED = KoiNetNode("unsigned", "0")
"""The `source` of objects from nodes that do not sign, whose RID cannot be verified."""

CHANGEABLE = ("manifest", "contents", "event_type", "normalized_event_type", "network_targets")


def for_handler(kobj: ProcessedObject, previous: Bundle | None) -> KnowledgeObject:
    """Return an object of the processor as the handlers of a node class receive it."""
    external = kobj.source == KnowledgeSource.External
    return KnowledgeObject(
        kobj.rid,
        source=(kobj.sender or UNSIGNED) if external else None,
        prev_bundle=previous,
        **{name: getattr(kobj, name) for name in CHANGEABLE},
    )


def for_processor(kobj: KnowledgeObject) -> ProcessedObject:
    """Return an object of a handler as the processor accepts it."""
    return ProcessedObject(kobj.rid, **{name: getattr(kobj, name) for name in CHANGEABLE})
