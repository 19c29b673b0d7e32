"""The peers that `dpip peers remove` has removed, which the state keeps."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.store.state.state import State
    from koinode import KoiNetNode


class BlockedNodes:
    """Nodes that the owner has removed. Thread-safe."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._nodes: frozenset[str] = frozenset()
        self._lock = threading.Lock()
        self._watcher: Callable[[frozenset[str]], None] | None = None
        self.reload()

    def watch(self, watcher: Callable[[frozenset[str]], None] | None) -> None:
        """Call a function with the key hashes, now and after each update. None ends that."""
        with self._lock:
            self._watcher = watcher
            self._update(self._nodes)

    def _update(self, nodes: frozenset[str]) -> None:
        self._nodes = nodes
        if self._watcher is not None:
            self._watcher(nodes)

    def reload(self) -> bool:
        """Read what other processes have changed; return whether they have blocked a node."""
        with self._lock:
            before = self._nodes
            rows = self._state.read("SELECT node FROM blocked_nodes")
            self._update(frozenset(node for (node,) in rows))
            return not self._nodes <= before

    def __contains__(self, node: object) -> bool:
        """Return whether a node is blocked, by its key."""
        return getattr(node, "id", None) in self._nodes

    def add(self, node: KoiNetNode) -> None:
        """Block a node durably."""
        with self._lock:
            self._state.write(
                "INSERT INTO blocked_nodes (node) VALUES (?) ON CONFLICT DO NOTHING", node.id
            )
            self._update(self._nodes | {node.id})

    def remove(self, node: KoiNetNode) -> None:
        """Unblock a node."""
        with self._lock:
            self._state.write("DELETE FROM blocked_nodes WHERE node=?", node.id)
            self._update(self._nodes - {node.id})
