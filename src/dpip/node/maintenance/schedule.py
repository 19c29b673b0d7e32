"""Schedule of content store maintenance: when no archive was stored for a while."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import shutil
import sys
import time
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.home import Home, disk_errors
from dpip.node.maintenance.default_limit import limit_in_force, note_size
from dpip.store.archives.content_store import hot_size_of, splits_archives, splits_cold_archives
from dpip.store.archives.install_cache import InstallCache
from dpip.store.archives.partial_files import size_of_partial_files
from dpip.store.catalog.absences import MAX_ABSENCES

if TYPE_CHECKING:
    from dpip.ipc.answers import StoreUse
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)
MAINTENANCE_INTERVAL = 1.0
"""Seconds between checks whether a round is due."""
STOP_TIMEOUT = 5.0


class StoreMaintenanceFailed(DpipError):
    """A round of store maintenance ended with an error."""

    slug = "store-maintenance-failed"
    default_hint = "see `dpip node logs`"


class StoreMaintenance:
    """Runs `dpip.node.maintenance.worker` in a separate process.

    A round is due when archives came or went and then none for `Timeouts.quiet_store`, once after
    the start, while the store is above its limit, and after many 404 answers have been stored.
    """

    def __init__(self, settings: Settings, catalog: Catalog) -> None:
        self._settings = settings
        self._catalog = catalog
        self._seen, self._seen_at = (-1, -1), 0.0
        self._done, self._done_at = (-1, -1), time.monotonic()
        self._correction = 0
        """What the archives take beyond their size in the catalog, after the last round."""
        self._protected = 0
        self._absences = 0
        """`Catalog.stored_absences` at the last round."""

    def use(self) -> StoreUse:
        """Return the present use, without reading the archives. Raises HomeNotWritable."""
        size = self._size()
        total, free = self._disk()
        limit = limit_in_force(self._settings, stored=size, free=free, total=total)
        is_stuck = 0 < limit < min(size, self._protected)
        protected = self._protected if is_stuck else 0
        return {"size": size, "limit": limit, "free": free, "protected": protected}

    async def run_if_due(self) -> None:
        """Run a round if one is due; cancelling this ends the round. Raises DpipError."""
        # Their number alone stays the same if one goes and one comes.
        archives = self._catalog.totals()["archives"], self._catalog.additions()
        now = time.monotonic()
        if archives != self._seen:
            self._seen, self._seen_at = archives, now
        timeouts = self._settings.timeouts
        is_quiet = archives != self._done and now - self._seen_at >= timeouts.quiet_store
        absences = self._catalog.stored_absences
        is_due = is_quiet or absences - self._absences >= MAX_ABSENCES
        if not is_due and now - self._done_at < timeouts.store_round:
            return
        use = await asyncio.to_thread(self.use)
        if is_due or 0 < use["limit"] < use["size"]:
            self._absences = absences
            result = await self._round(use["limit"])
            self._correction = result["size"] - self._catalog.totals()["archive_bytes"]
            self._done, self._protected = archives, result["protected"]
            await asyncio.to_thread(self._note_size)
        self._done_at = time.monotonic()

    def _size(self) -> int:
        home, totals = self._settings.home, self._catalog.totals()
        of_archives = max(0, totals["archive_bytes"] + self._correction)
        # Installs fill their cache without telling the node, so it is measured each time.
        of_installs = sum(InstallCache(home).size())
        return of_archives + of_installs + totals["metadata_bytes"] + size_of_partial_files(home)

    def _note_size(self) -> None:
        total, _ = self._disk()
        note_size(self._settings, stored=self._size(), total=total)

    def _disk(self) -> tuple[int, int]:
        """Return the total and free bytes where the archives are, which may be another disk."""
        home = Home(self._settings.home)
        with disk_errors(home.root):
            folder = home.archives if home.archives.is_dir() else home.root
            total, _, free = shutil.disk_usage(folder)
        return total, free

    async def _round(self, limit: int) -> Any:
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-P",
            "-m",
            "dpip.node.maintenance.worker",
            *arguments(self._settings, limit),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            output, errors = await process.communicate()
        except asyncio.CancelledError:
            await _end(process)
            raise
        text = output.decode("utf-8", "replace").strip()
        if process.returncode:
            with contextlib.suppress(ValueError, LookupError, TypeError):
                error = json.loads(text)
                raise StoreMaintenanceFailed(error["message"], hint=error["hint"] or None)
            # After a crash, the last line is that of the traceback, which names the exception.
            crash = errors.decode("utf-8", "replace").strip().rpartition("\n")[2]
            raise StoreMaintenanceFailed(
                text or crash or f"the process ended with code {process.returncode}"
            )
        log.info("store maintenance: %s", text)
        return json.loads(text)


def arguments(settings: Settings, limit: int) -> list[str]:
    """Return the arguments of the worker."""
    sizes = [str(hot_size_of(settings)), str(limit)]
    flags = {"whole": not splits_archives(settings), "split-cold": splits_cold_archives(settings)}
    return [str(settings.home), *sizes, *(flag for flag, is_set in flags.items() if is_set)]


async def _end(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.terminate()
        try:
            await asyncio.wait_for(process.wait(), STOP_TIMEOUT)
        except TimeoutError:
            process.kill()
            await process.wait()
