"""Schedule of content store maintenance: when no archive was stored for a while."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import sys
import time
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.store.content_store import splits_archives

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.settings import Settings

log = logging.getLogger(__name__)
QUIET_TIME = 10.0
"""Seconds without a new archive until a round starts: installs come in bursts."""
MAINTENANCE_INTERVAL = 1.0
"""Seconds between checks whether a round is due."""
ROUND_INTERVAL = 300.0
"""Seconds between rounds with a size limit: files that were too recent to delete have aged."""
STOP_TIMEOUT = 5.0


class StoreMaintenanceFailed(DpipError):
    """A round of store maintenance ended with an error."""

    slug = "store-maintenance-failed"
    default_hint = "run `dpip verify`"


class StoreMaintenance:
    """Runs `dpip.node.maintenance.worker` in a separate process.

    `kept` returns the number of archives stored since the start. A round is due when it has grown
    and then not changed for `QUIET_TIME`, and once after the start.
    """

    def __init__(self, settings: Settings, kept: Callable[[], int]) -> None:
        self._settings = settings
        self._kept = kept
        self._seen, self._seen_at = -1, 0.0
        self._done, self._done_at = -1, 0.0

    async def run_if_due(self) -> None:
        """Run a round if one is due; cancelling this ends the round. Raises DpipError."""
        now, kept = time.monotonic(), self._kept()
        if kept != self._seen:
            self._seen, self._seen_at = kept, now
        due = self._settings.store_size and now - self._done_at > ROUND_INTERVAL
        if now - self._seen_at < QUIET_TIME or (kept == self._done and not due):
            return
        await self._round()
        self._done, self._done_at = kept, time.monotonic()

    async def _round(self) -> None:
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-P",
            "-m",
            "dpip.node.maintenance.worker",
            *arguments(self._settings),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
        )
        try:
            output, _ = await process.communicate()
        except asyncio.CancelledError:
            await _end(process)
            raise
        text = output.decode("utf-8", "replace").strip()
        if process.returncode:
            with contextlib.suppress(ValueError, LookupError, TypeError):
                error = json.loads(text)
                raise StoreMaintenanceFailed(error["message"], hint=error["hint"] or None)
            raise StoreMaintenanceFailed(
                text or f"the process ended with code {process.returncode}"
            )
        log.info("store maintenance: %s", text)


def arguments(settings: Settings) -> list[str]:
    """Return the arguments of the worker."""
    sizes = [str(settings.hot_size), str(settings.store_size)]
    return [str(settings.home), *sizes, *([] if splits_archives(settings) else ["whole"])]


async def _end(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.terminate()
        try:
            await asyncio.wait_for(process.wait(), STOP_TIMEOUT)
        except TimeoutError:
            process.kill()
            await process.wait()
