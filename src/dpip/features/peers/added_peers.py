"""The peers that `dpip peers add` has added. While there are any, KOI-net is open to strangers."""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

from dpip.features.peers.events.trust import key_hash

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.features.peers.events.database import PeerDatabase

_KEY = "added peers"


class AddedPeers:
    """The RIDs of the peers that the owner has added, unlike those that came by themselves."""

    def __init__(self, database: PeerDatabase) -> None:
        self._database = database
        self._rids = set(database.get_value(_KEY).splitlines())
        self._lock = threading.Lock()
        self._being_added = 0

    def __bool__(self) -> bool:
        """Return whether a peer has been added, or is being added now."""
        return bool(self._rids or self._being_added)

    def __contains__(self, rid: object) -> bool:
        return rid in self._rids

    def __iter__(self) -> Iterator[str]:
        return iter(self._rids)

    @contextlib.contextmanager
    def adding(self) -> Iterator[None]:
        """Count as having a peer for a while, because the new one answers by calling this node."""
        self._being_added += 1
        try:
            yield
        finally:
            self._being_added -= 1

    def add(self, rid: str) -> None:
        """Remember a peer. Blocks."""
        with self._lock:
            self._save(self._rids | {rid})

    def remove(self, rid: str) -> None:
        """Forget a peer under all names that have its key. Blocks."""
        with self._lock:
            self._save({other for other in self._rids if key_hash(other) != key_hash(rid)})

    def _save(self, rids: set[str]) -> None:
        self._database.set_value(_KEY, "\n".join(sorted(rids)))
        self._rids = rids
