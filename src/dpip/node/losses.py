"""A running node watches what it cannot fetch again, and reports what is lost.

A lost upload does not make the node "not ready": a load balancer would then take away the server
that still has all other packages. It shows in `dpip status`, `dpip doctor`, the log and a metric.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.base.storage_threads import to_storage_thread
from dpip.simple.repository import FileUnreadable, UploadLost
from dpip.store.archives.uploads import ObjectStoreUnavailable
from dpip.store.checks.home_check import REPAIR_HINT, Losses, check_uploads, current_losses

if TYPE_CHECKING:
    from dpip.store.state.state import LostUpload
    from dpip.store.stores import Stores

log = logging.getLogger(__name__)
HOME_CHECK_INTERVAL = 300.0
"""Seconds between quick checks of the home."""
MAX_VERIFIED = 10_000
"""Uploads whose verification is remembered."""


class LossWatch:
    """Checks the home of a node. Once `stop` is set, a running check ends early."""

    def __init__(self, stored: Stores, stop: asyncio.Event) -> None:
        self._state = stored.state
        self._uploads = stored.uploads
        self._stop = stop
        self._verified: LRUCache[str, tuple[int, float]] = LRUCache(MAX_VERIFIED)
        """The size and time of change that each upload had when its hash was right."""
        self._logged: set[LostUpload] = set()
        self.is_state_damaged = False
        """The result of the last check."""

    async def check(self) -> Losses:
        """Make a quick check of the home, and return what is lost."""
        losses = await asyncio.to_thread(
            current_losses, self._state, self._uploads, self._end_if_stopping
        )
        if losses.state and not self.is_state_damaged:
            log.error("%s", losses.state)
        self.is_state_damaged = bool(losses.state)
        self._logged.intersection_update(losses.uploads)
        self._note(losses.uploads)
        return losses

    async def run_round(self) -> None:
        """Check the home, and finish the deletions that a crash or an outage has interrupted."""
        if not (await self.check()).state:
            await asyncio.to_thread(self._uploads.release_deleted, self._state)

    async def require_intact(self, sha256: str) -> None:
        """Raise UploadLost if a hash is that of an upload whose file is missing or damaged.

        An upload is hashed at its first request, and again when its file has changed.
        """
        stored = self._uploads.find(sha256)
        if stored is not None and self._verified.get(sha256) == (stored.size, stored.modified):
            return
        # A bucket verifies what is read from it, so its files need not be downloaded twice.
        is_in_bucket = self._state.is_in_postgres if stored is None else stored.path is None
        if lost := await to_storage_thread(self._lost, sha256, is_in_bucket=is_in_bucket):
            self._note(lost)
            raise UploadLost(f"the server has lost {lost[0]}", hint=REPAIR_HINT)
        if stored is not None:
            self._verified[sha256] = (stored.size, stored.modified)

    def _lost(self, sha256: str, *, is_in_bucket: bool) -> list[LostUpload]:
        uploads = self._state.listed_uploads(sha256)
        checked = check_uploads(self._state, self._uploads, uploads, quick=is_in_bucket)
        if checked.unchecked:
            error = ObjectStoreUnavailable if is_in_bucket else FileUnreadable
            raise error(checked.unchecked[0].problem, retry_after=1)
        return checked.lost

    def _note(self, lost: list[LostUpload]) -> None:
        for loss in lost:
            self._verified.pop(loss.sha256, None)
            if loss not in self._logged:
                self._logged.add(loss)
                log.error("%s", loss, extra={"fault": "damaged-file"})

    def _end_if_stopping(self, *_progress: object) -> None:
        # The first check after an upgrade copies all uploads, and a thread cannot be cancelled.
        if self._stop.is_set():
            raise asyncio.CancelledError
