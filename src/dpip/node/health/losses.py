"""A running node watches what it cannot fetch again, and the cached files that were found damaged.

What it finds is recorded in `state.db`, and so becomes a known problem (`problems.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.base.errors import DpipError
from dpip.base.threads.storage import to_storage_thread
from dpip.ipfs.disk import LOST, FileFinding
from dpip.simple.repository import FileUnreadable, UploadLost
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.archives.uploads import ObjectStoreUnavailable
from dpip.store.checks import damage
from dpip.store.checks.home_check import REPAIR_HINT, check_uploads, current_losses
from dpip.store.state import findings

if TYPE_CHECKING:
    from dpip.archives import StoredArchive
    from dpip.ipc.answers import LossesJson
    from dpip.store.state.findings import Finding
    from dpip.store.state.state import LostUpload
    from dpip.store.stores import Stores

log = logging.getLogger(__name__)
HOME_CHECK_INTERVAL = 300.0
"""Seconds between quick checks of the home."""
MAX_VERIFIED = 10_000
"""Uploads whose verification is remembered."""


class LossWatch:
    """Checks the home of a node. Once `stop` is set, a running check ends early.

    `damaged` is kept filled with the hashes of the cached files that must be fetched again.
    """

    def __init__(self, stored: Stores, damaged: set[str], stop: asyncio.Event) -> None:
        self._stored = stored
        self._damaged = damaged
        self._state = stored.state
        self._uploads = stored.uploads
        self._stop = stop
        self._verified: LRUCache[str, tuple[int, float]] = LRUCache(MAX_VERIFIED)
        """The size and time of change that each upload had when its hash was right."""
        self._logged: set[LostUpload] = set()
        self.state_damage = ""
        """What the last check has found to be wrong with `state.db`."""
        self._use(findings.recorded(self._state))

    async def check(self) -> LossesJson:
        """Make a quick check of the home, and return what is lost."""
        losses = await asyncio.to_thread(
            current_losses, self._state, self._uploads, self._end_if_stopping
        )
        if losses.state and not self.state_damage:
            log.error("%s", losses.state)
        self.state_damage = losses.state
        self._logged.intersection_update(losses.uploads)
        self._note(losses.uploads)
        await self.check_findings()
        return {"state": losses.state, "uploads": [lost.as_dict() for lost in losses.uploads]}

    async def check_findings(self) -> None:
        """Learn what `dpip store verify` has found, and forget what has been mended since."""
        # The findings stay listed if they cannot be checked, and a damaged state is reported apart.
        with contextlib.suppress(DpipError, OSError), ipfs_errors():
            stored = self._stored
            self._use(await asyncio.to_thread(damage.forget_mended, stored, stored.contents))

    def note_damaged(self, archive: StoredArchive) -> None:
        """Record that a cached file has the wrong hash, so that it is fetched again. Blocks."""
        log.error("%s is damaged", archive.filename, extra={"fault": "damaged-file"})
        self._damaged.add(archive.sha256)
        finding = FileFinding(
            LOST, archive.filename, "the file is damaged", {"index": archive.sha256}
        )
        with contextlib.suppress(DpipError):
            damage.record(self._stored, self._stored.contents, [finding])

    def _use(self, recorded: list[Finding]) -> None:
        hashes = {each.sha256 for each in recorded if each.kind in damage.OF_COMPLETE_FILES}
        self._damaged.intersection_update(hashes)
        self._damaged.update(hashes)

    async def run_round(self) -> None:
        """Check the home, and finish the deletions that a crash or an outage has interrupted."""
        if not (await self.check())["state"]:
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
        # A check may have to hash or copy many files, and a thread cannot be cancelled.
        if self._stop.is_set():
            raise asyncio.CancelledError
