"""Storage quota for nodes that are not listed, shared by all of them.

Such nodes may store their profiles and subscriptions here. As a new key costs nothing, a quota per
node would be no limit.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from koinode import EventType, KoiNetEdge, KoiNetNode
from koinode.canonical import wire_form

if TYPE_CHECKING:
    from collections.abc import Callable

    from koinode import KnowledgeObject
    from koinode.processor.policy import Facts
    from koinode.store import Store

MAX_OBJECT = 16 << 10
"""Maximum size of an object in bytes."""
MAX_RID = 256
"""Maximum size of a RID in bytes, which the database repeats in several tables and indexes."""
MAX_TOTAL = 32 << 20
RID_COPIES = 3
"""How often a RID is stored outside its manifest: in its row and in two indexes."""
ROW_OVERHEAD = 250
"""Approximate size of the other columns and of SQLite's own data for one object, in bytes."""
RECOUNT_INTERVAL = 5.0
"""Minimum seconds between two counts of an exhausted quota."""
_TAKEN = f"""
SELECT (
  SELECT total({ROW_OVERHEAD} + {RID_COPIES} * length(CAST(rid AS BLOB))
    + ifnull(length(CAST(source AS BLOB)), 0) + length(manifest) + length(contents))
  FROM bundle WHERE type IN (?, ?)
) + (
  SELECT total({ROW_OVERHEAD} + {RID_COPIES} * length(CAST(rid AS BLOB))
    + length(CAST(sender AS BLOB)))
  FROM tombstone WHERE rid GLOB 'orn:koi-net.*'
)
"""
"""A forgotten node or edge leaves a tombstone and a row in the journal, which count too.

Without CAST, SQLite would count the characters of a text instead of its bytes.
"""


class UnlistedNodeQuota:
    """Limits what nodes that are not listed may store. Only used by the processing thread."""

    def __init__(self, store: Store, clock: Callable[[], float] = time.monotonic) -> None:
        self._store = store
        self._clock = clock
        self._taken = 2 * MAX_TOTAL  # until it is counted for the first time
        self._counted = float("-inf")
        self._reserved: dict[str, KoiNetNode] = {}

    def reserve_for(self, node: KoiNetNode) -> bool:
        """Return whether a trusted node's profile gets the one place that its key has anyway.

        The key is public, so a stranger can make up any number of other names for it.
        """
        return self._reserved.setdefault(node.id, node) == node

    def may_store(self, kobj: KnowledgeObject, facts: Facts) -> bool:
        """Return True for nodes and edges of normal size while the quota is not exhausted."""
        if not isinstance(kobj.rid, KoiNetNode | KoiNetEdge):
            return False
        rid_size, sender_size = len(str(kobj.rid).encode()), len(str(kobj.sender).encode())
        if max(rid_size, sender_size) > MAX_RID:
            return False
        row_size = ROW_OVERHEAD + RID_COPIES * rid_size + sender_size
        is_unknown_edge = isinstance(kobj.rid, KoiNetEdge) and facts.record is None
        if kobj.event_type == EventType.FORGET and is_unknown_edge:
            return self._fits(row_size, MAX_TOTAL)  # it frees nothing, but leaves a tombstone
        if kobj.event_type == EventType.FORGET or kobj.contents is None:
            return True  # its contents are requested, and checked here when they arrive
        size = len(wire_form(kobj.contents)) + len(wire_form(kobj.manifest))
        return size <= MAX_OBJECT and self._fits(size + row_size, _limit(kobj, facts))

    def _fits(self, size: int, limit: int) -> bool:
        now = self._clock()
        if self._taken + size > limit and now - self._counted >= RECOUNT_INTERVAL:
            values = (KoiNetNode.text, KoiNetEdge.text)
            self._taken, self._counted = int(self._store.row(_TAKEN, values)[0]), now
        if self._taken + size > limit:
            return False
        self._taken += size  # too much if an object is replaced; corrected by the next count
        return True


def _limit(kobj: KnowledgeObject, facts: Facts) -> int:
    """Return the total size up to which an object is stored.

    Updates of known objects have a reserve, and new nodes have precedence over subscriptions
    between other nodes, which this node does not need.
    """
    if facts.record is not None or facts.forgotten is not None:
        return 2 * MAX_TOTAL
    ends = [(kobj.contents or {}).get(end) for end in ("source", "target")]
    is_others = isinstance(kobj.rid, KoiNetEdge) and str(facts.me) not in ends
    return MAX_TOTAL // 2 if is_others else MAX_TOTAL
