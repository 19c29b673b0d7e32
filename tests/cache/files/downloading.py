"""Waiting for a downloader."""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import random
from typing import Any

from tests.cache.homes import Mirror

from dpip.cache.files.downloads import Downloader
from dpip.cache.files.files import Files
from dpip.simple.repository import (
    ArrivingFile,
    WholeFile,
)


async def wait_idle(downloader: Downloader) -> None:
    """Wait until no download and no follow-up is running."""
    while downloader._tasks:
        await asyncio.wait(downloader._tasks)


NAME = "thing-1.0.tar.gz"
DATA = gzip.compress(random.Random(1).randbytes(3_000_000), 0, mtime=0)
SHA256 = hashlib.sha256(DATA).hexdigest()


async def receive(files: Files, key: str = SHA256, name: str = NAME) -> bytes:
    opened = await files.open(key, name)
    if isinstance(opened, WholeFile):
        return opened.archive.read()
    return b"".join([chunk async for chunk in opened.chunks])


async def collect(opened: ArrivingFile, into: list[bytes]) -> None:
    async for chunk in opened.chunks:
        into.append(chunk)  # noqa: PERF401 - what came before an error counts too


async def listed(mirror: Mirror, data: bytes = DATA, **changes: Any) -> Files:
    mirror.index.add("thing", NAME, data, **changes)
    await mirror.pages().page("thing")
    return mirror.files()
