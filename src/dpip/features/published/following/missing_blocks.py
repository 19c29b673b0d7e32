"""Lets a node wait only once for a block that nobody has.

An IPFS daemon never says that a block does not exist: it searches until the request times out.
Installers try up to six times, so each long wait would be repeated for minutes.
"""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, TypeVar

from cachetools import TTLCache

from dpip.ipfs.errors import RateLimited, Unavailable, WalkStopped
from dpip.ipfs.remote import GatewayBlockstore, in_thread

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.ipfs import CID
    from dpip.ipfs.remote import RateLimits, Remote

T = TypeVar("T")
LONG_SEARCH = 10.0
"""Seconds from which a search that has failed is remembered."""
SHORT_WAIT = 0.3
"""Seconds to wait for the next search for that block."""
REMEMBERED_FOR = 120.0
MAX_REMEMBERED = 10_000


class WaitOnceBlockstore(GatewayBlockstore):
    """After a long search has failed, requests for that block fail quickly. Thread-safe.

    Each still starts a search, which goes on in the background. So a source that is back is found.
    """

    def __init__(self, remotes: Sequence[Remote], rate_limits: RateLimits) -> None:
        super().__init__(remotes, rate_limits=rate_limits)
        self._failures: TTLCache[CID, str] = TTLCache(MAX_REMEMBERED, REMEMBERED_FOR)
        self._lock = threading.Lock()

    def get(self, cid: CID) -> bytes:
        """Return a verified block. Raises IpfsError."""
        return self._wait_for(super().get, cid)

    def size(self, cid: CID) -> int:
        """Return the length of a block in bytes. Raises IpfsError."""
        return self._wait_for(super().size, cid)

    def _wait_for(self, ask: Callable[[CID], T], cid: CID) -> T:
        with self._lock:
            reason = self._failures.get(cid)
        if reason is None:
            return self._search(ask, cid)
        try:
            return in_thread(lambda: self._search(ask, cid)).result(SHORT_WAIT)
        except TimeoutError:
            raise Unavailable(reason) from None

    def _search(self, ask: Callable[[CID], T], cid: CID) -> T:
        began = time.monotonic()
        try:
            answer = ask(cid)
        except (RateLimited, WalkStopped):
            raise  # The time was not spent on a search.
        except Unavailable as error:
            if time.monotonic() - began >= LONG_SEARCH:
                with self._lock:
                    self._failures[cid] = str(error)
            raise
        with self._lock:
            self._failures.pop(cid, None)
        return answer
