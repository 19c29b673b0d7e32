"""Schedule of content store maintenance: when no archive was stored for a while."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import shutil
import sys
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.system.clock import is_recent
from dpip.home import Home, disk_errors
from dpip.node.maintenance.default_limit import limit_in_force, note_size
from dpip.settings import registered_driver
from dpip.store.archives.content_store import hot_size_of, splits_archives, splits_cold_archives
from dpip.store.archives.install_cache import InstallCache
from dpip.store.archives.partial_files import size_of_partial_files
from dpip.store.catalog.absences import MAX_ABSENCES

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.ipc.answers import StoreUse
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)
MAINTENANCE_INTERVAL = 1.0
"""Seconds between checks whether a round is due."""
STOP_TIMEOUT = 5.0
FULL_ROUND_AGE = 86400.0
"""Seconds after which the next round lists the whole store again, for changes made by hand."""
GROWTH_UNTIL_TRIM = 0.01
"""Share by which a store with deduplication grows until its complete files are trimmed again."""


class StoreMaintenanceFailed(DpipError):
    """A round of store maintenance ended with an error."""

    slug = "store-maintenance-failed"
    default_hint = "see `dpip node logs`"


class _Counts(NamedTuple):
    """The number of archives alone stays the same if one goes and one comes."""

    archives: int
    additions: int

    def has_only_grown(self, before: _Counts) -> bool:
        return self.archives - before.archives == self.additions - before.additions


class _Measured(NamedTuple):
    """When a full round has ended, and the size of the store then."""

    at: float
    size: int


class StoreMaintenance:
    """Runs `dpip.node.maintenance.worker` in a separate process.

    A round is due when archives came or went and then none for `Timeouts.quiet_store`, once after
    the start, while the store is above its limit, and after many 404 answers have been stored.

    Most rounds only add the new archives. A *full* one lists and measures the whole store, and
    removes what does not fit. Between those, the size follows from the totals of the catalog, and
    from `uncatalogued`, which returns a number that grows with all other bytes of the store.
    """

    def __init__(
        self, settings: Settings, catalog: Catalog, uncatalogued: Callable[[], int] = int
    ) -> None:
        self._settings = settings
        self._catalog = catalog
        self._uncatalogued = uncatalogued
        self._seen, self._seen_at = _Counts(-1, -1), 0.0
        self._done, self._done_at = _Counts(-1, -1), time.monotonic()
        self._correction = 0
        """What the archives take beyond `_counted_size`, by the last full round."""
        self._measured: _Measured | None = None
        """None after a start and after a failed round: a kill may have left files unrecorded."""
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
        archives = _Counts(self._catalog.totals()["archives"], self._catalog.additions())
        now = time.monotonic()
        if archives != self._seen:
            self._seen, self._seen_at = archives, now
        timeouts = self._settings.timeouts
        is_quiet = archives != self._done and now - self._seen_at >= timeouts.quiet_store
        absences = self._catalog.stored_absences
        has_many_absences = absences - self._absences >= MAX_ABSENCES
        if not (is_quiet or has_many_absences) and now - self._done_at < timeouts.store_round:
            return
        use = await asyncio.to_thread(self.use)
        is_full_due = has_many_absences or (is_quiet and self._needs_full_round(archives, use))
        if is_quiet and not is_full_due and not _is_over_limit(use):
            await self._add_new(use["limit"])
            self._done = archives
            use = await asyncio.to_thread(self.use)  # Their chunks take space too.
        if is_full_due or _is_over_limit(use):
            self._absences, self._measured = absences, None
            catalogued = self._catalog.totals()["archive_bytes"]
            result = await self._round(use["limit"])
            self._done, self._protected = archives, result["protected"]
            await asyncio.to_thread(self._note_measurement, result["size"], catalogued)
            if result["removed"] and self._catalog.additions() != archives.additions:
                self._measured = None  # The totals cannot tell the one from the other.
        self._done_at = time.monotonic()

    def _needs_full_round(self, archives: _Counts, use: StoreUse) -> bool:
        measured = self._measured
        if measured is None or not is_recent(measured.at, FULL_ROUND_AGE):
            return True
        # The catalog cannot tell what a removal has freed, because archives share chunks.
        if not archives.has_only_grown(self._done):
            return True
        until_trim = max(hot_size_of(self._settings), measured.size * (1 + GROWTH_UNTIL_TRIM))
        return splits_cold_archives(self._settings) and use["size"] > until_trim

    async def _add_new(self, limit: int) -> None:
        measured, self._measured = self._measured, None
        await self._round(limit, "only-new")
        self._measured = measured
        await asyncio.to_thread(self._note_size)

    def _note_measurement(self, size: int, catalogued_before: int) -> None:
        # A download during the round may have come after the worker has measured. To count it twice
        # only brings the next full round closer.
        arrived = max(0, self._catalog.totals()["archive_bytes"] - catalogued_before)
        self._correction = size + arrived - self._counted_size()
        self._measured = _Measured(time.time(), self._size())
        self._note_size()

    def _counted_size(self) -> int:
        return self._catalog.totals()["archive_bytes"] + self._uncatalogued()

    def _size(self) -> int:
        home, totals = self._settings.home, self._catalog.totals()
        of_archives = max(0, self._counted_size() + self._correction)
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

    async def _round(self, limit: int, *flags: str) -> Any:
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-P",
            "-m",
            "dpip.node.maintenance.worker",
            str(os.getpid()),
            *arguments(self._settings, limit),
            *flags,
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


def _is_over_limit(use: StoreUse) -> bool:
    return 0 < use["limit"] < use["size"]


def arguments(settings: Settings, limit: int) -> list[str]:
    """Return the arguments of the worker."""
    sizes = [str(hot_size_of(settings)), str(limit)]
    flags = {"whole": not splits_archives(settings), "split-cold": splits_cold_archives(settings)}
    if driver := registered_driver():
        flags[f"driver={driver}"] = True
    return [str(settings.home), *sizes, *(flag for flag, is_set in flags.items() if is_set)]


async def _end(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.terminate()
        try:
            await asyncio.wait_for(process.wait(), STOP_TIMEOUT)
        except TimeoutError:
            process.kill()
            await process.wait()
