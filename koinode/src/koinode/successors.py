"""Successors: the nodes that may change the objects of a node that no longer exists.

Only the node that introduced an object may change it (`processor/policy.py`), and a node that loses
its key comes back with another RID. Neither its name nor its URL proves that it is the same node,
so the operator of each receiving node has to name the successor.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .rid import KoiNetNode


class Successors:
    """Pairs of nodes. A node can have several successors, if it forwarded objects of several."""

    def __init__(self) -> None:
        self._pairs: tuple[tuple[KoiNetNode, KoiNetNode], ...] = ()  # read by other threads

    def add(self, predecessor: KoiNetNode, successor: KoiNetNode) -> None:
        """Let `successor` change the objects that `predecessor` introduced."""
        if (predecessor, successor) not in self._pairs:
            self._pairs += ((predecessor, successor),)

    def of(self, node: KoiNetNode) -> list[KoiNetNode]:
        """Return the successors of a node, and their successors."""
        chain = [node]
        for one in chain:
            chain += [new for old, new in self._pairs if old == one and new not in chain]
        return chain[1:]

    def __bool__(self) -> bool:
        return bool(self._pairs)
