from __future__ import annotations

import asyncio
import errno
import os
from pathlib import Path

import pytest

from dpip.archives.store import local_archive
from dpip.cache.files.partial_download import PartialDownload
from dpip.simple.repository import FileUnreadable, status_of


def test_reader_during_the_rename_waits_for_the_file(tmp_path: Path) -> None:
    async def story() -> None:
        part, whole = tmp_path / "part", tmp_path / "whole"
        part.write_bytes(b"data")
        download = PartialDownload("key")
        download.start(part, 4)
        download.advance(4)
        part.rename(whole)
        reader = asyncio.create_task(_all(download))
        await asyncio.sleep(0)
        download.finish(local_archive(whole, "0" * 64))
        assert await reader == b"data"

    asyncio.run(story())


@pytest.mark.parametrize("reason", ["removed", "too many open files"])
def test_unreadable_file_is_a_temporary_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    def fails(*_: object, **__: object) -> int:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    async def story() -> None:
        part = tmp_path / "part"
        part.write_bytes(b"data")
        download = PartialDownload("key")
        download.start(part, 4)
        download.advance(4)
        assert await download.wait_started() is None
        if reason == "removed":
            stored = local_archive(part, "0" * 64)
            part.unlink()
            download.finish(stored)
        else:
            monkeypatch.setattr("dpip.cache.files.partial_download.open_shared", fails)
        with pytest.raises(FileUnreadable) as caught:
            await _all(download)
        assert status_of(caught.value) == 500

    asyncio.run(story())


async def _all(download: PartialDownload) -> bytes:
    return b"".join([chunk async for chunk in download.chunks()])
