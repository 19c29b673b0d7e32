"""Log of refused objects, so that a node loses nothing in silence.

Many refusals are harmless. Nodes forward objects, so a change often arrives from its author before
it arrives from the node that introduced the object here. Such a conflict is only logged if it is
still there after `GRACE_SECONDS`, or if the introducer cannot be asked for its version.

Senders decide how much is refused, so the log is limited: the first refusal of each kind and
sender is a warning with the remedy, and each further object is logged once, at level INFO.
"""

from __future__ import annotations

import logging
import threading
from typing import TYPE_CHECKING

from ..protocol.event import EventType

if TYPE_CHECKING:
    from ..cache import Record
    from ..knowledge import KnowledgeObject
    from ..network.interface import NetworkInterface
    from ..rid import RID, KoiNetNode

logger = logging.getLogger(__name__)

GRACE_SECONDS = 30.0
"""How long the introducer of an object has to confirm a change that another node reported."""
MAX_REMEMBERED = 10_000
"""The number of refusals that are remembered, and of conflicts that wait for `GRACE_SECONDS`."""
MAX_WARNINGS = 1000
"""The number of warnings in one run, because anyone can create new senders."""


class RefusalLog:
    """Logs why objects from other nodes were not stored. Thread-safe."""

    def __init__(self, network: NetworkInterface) -> None:
        self._network = network
        self._lock = threading.Lock()
        self._warned: set[int] = set()
        self._logged: set[int] = set()
        self._waiting: set[tuple[RID, KoiNetNode | None]] = set()

    def refuse(self, kobj: KnowledgeObject, reason: str, level: int = logging.WARNING) -> None:
        """Log a refusal, unless the same one was logged before; `reason` includes the remedy."""
        kind = hash((kobj.sender, reason))  # hashes, because a RID can be megabytes long
        key = hash((kobj.rid, kind))
        with self._lock:
            if key in self._logged:
                return
            if len(self._logged) >= MAX_REMEMBERED:
                self._logged.clear()
            self._logged.add(key)
            if kind in self._warned or len(self._warned) >= MAX_WARNINGS:
                level = min(level, logging.INFO)
            elif level > logging.INFO:
                self._warned.add(kind)
        action = "FORGET of " if kobj.event_type == EventType.FORGET else ""
        sender = kobj.sender or "a node that does not sign"
        text = f"refused {action}{str(kobj.rid)[:300]} from {str(sender)[:300]}: {reason[:1000]}"
        # Escaped, because RIDs may contain line breaks.
        logger.log(level, "%s", text if text.isprintable() else repr(text)[1:-1])

    def conflict(self, kobj: KnowledgeObject, record: Record) -> None:
        """Log a change by a node that is not the object's source, unless the source confirms it."""
        source, key = record.source_node, (kobj.rid, kobj.sender)
        if source is None or not self._can_confirm(source) or len(self._waiting) >= MAX_REMEMBERED:
            self.refuse(kobj, _conflict_reason(kobj.sender, record))
        elif key not in self._waiting:
            self._waiting.add(key)
            change = kobj.model_copy(update={"contents": None})
            self._network.runner.spawn(self._log_later(change))

    def _can_confirm(self, source: KoiNetNode) -> bool:
        """Return whether a source, or a successor of it, is presumably still at its URL."""
        graph = self._network.graph
        for node in (source, *self._network.successors.of(source)):
            profile = graph.get_node_profile(node)
            if profile is None or not profile.base_url or self._network.peers.is_replaced(node):
                continue
            if node != source or graph.nodes_at(profile.base_url) == [node]:
                return True
        return False

    async def _log_later(self, kobj: KnowledgeObject) -> None:
        await self._network.runner.sleep(GRACE_SECONDS)
        self._waiting.discard((kobj.rid, kobj.sender))
        current = self._network.records.record(kobj.rid)
        if current is not None and is_change(kobj, current):
            self.refuse(kobj, _conflict_reason(kobj.sender, current))


def is_change(kobj: KnowledgeObject, record: Record) -> bool:
    """Return whether an object would replace or delete the cached version."""
    cached, manifest = record.manifest, kobj.manifest
    if manifest is not None and manifest.timestamp < cached.timestamp:
        return False
    if kobj.event_type == EventType.FORGET:
        return True
    return manifest is not None and manifest.sha256_hash != cached.sha256_hash


def _conflict_reason(sender: KoiNetNode | None, record: Record) -> str:
    source = record.source_node
    owner = source or ("this node" if record.source is None else "a node that does not sign")
    reason = f"only {owner}, which introduced it, may change it"
    if sender is None:
        return reason
    if source is None:
        return f"{reason}; to allow it, add the sender to SourcePolicy(trusted=...)"
    return (
        f"{reason}; if the sender replaces that node, add '{source}: [{sender}]' to"
        " koi_net.successors in config.yaml, or call hand_over()"
    )
