"""Waiting for a downloader."""

from __future__ import annotations

import asyncio

from dpip.cache.files.downloads import Downloader


async def wait_idle(downloader: Downloader) -> None:
    """Wait until no download and no follow-up is running."""
    while downloader._tasks:
        await asyncio.wait(downloader._tasks)
