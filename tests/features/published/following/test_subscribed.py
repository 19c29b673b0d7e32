from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest
from tests.ipfs.stores import delete
from tests.lib.timeouts import patient

from dpip.base.errors import DpipError
from dpip.features.published.following.subscribed import PublishedIndex
from dpip.features.published.publish import ProjectChange, PublishedHead, Publisher
from dpip.features.published.tree import PublishedFile, put_file
from dpip.ipfs import ipns
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.remote import FetchingBlockstore
from dpip.simple.model import File, Project
from dpip.simple.repository import (
    FileNotFound,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)

NOW = 4_000_000_000 * ipns.SECOND
KEY = PrivateKey.from_seed(bytes(32))
WHEEL = "thing-1-py3-none-any.whl"


class Index(PublishedIndex):
    """An index at the head that it was given last."""

    def __init__(self, store: MemoryBlockstore) -> None:
        self.head: PublishedHead | None = None
        super().__init__(
            "name",
            FetchingBlockstore(store),
            lambda: self.head.record.value if self.head else None,
            patient(),
        )


def publish(folder: Path, store: MemoryBlockstore, content: bytes) -> PublishedHead:
    link = put_file(store, content)
    page = Project("thing", (File(WHEEL, "elsewhere", {"sha256": "0" * 64}),), ("1",))
    publisher = Publisher(folder / "state", store, KEY)
    held = {WHEEL: PublishedFile(link.cid, link.tsize, b"Name: thing\n")}
    head = publisher.publish([ProjectChange("thing", content.hex()[:32], page, held)], NOW)
    publisher.close()
    return head


async def whole(index: PublishedIndex, url: str, offset: int = 0) -> bytes:
    async with index.open_file(url, offset=offset) as stream:
        return b"".join([chunk async for chunk in stream.chunks])


def test_read_an_index_from_its_head(tmp_path: Path) -> None:
    async def story() -> None:
        store, content = MemoryBlockstore(), os.urandom(5_000_000)
        head = publish(tmp_path, store, content)
        index = Index(store)
        with pytest.raises(UpstreamUnavailable):
            await index.fetch("thing")
        index.head = head
        fetched = await index.fetch("thing")
        assert fetched.project is not None
        (file,) = fetched.project.files
        assert (file.filename, file.sha256) == (WHEEL, "0" * 64)
        assert (await index.fetch("thing", fetched.validators)).project is None
        assert await whole(index, file.url) == content
        assert await whole(index, file.url, 3_000_000) == content[3_000_000:]
        assert (await index.read_tail(file.url, 10)).data == content[-10:]
        assert (await index.read_range(file.url, 5, 7)).data == content[5:12]
        assert await index.read(f"{file.url}.metadata", 100) == b"Name: thing\n"
        assert [entry.name async for entry in index.projects()] == ["thing"]
        with pytest.raises(ProjectNotFound):
            await index.fetch("absent")
        with pytest.raises(FileNotFound):
            await index.read(f"{file.url}.absent", 10)
        with pytest.raises(UpstreamInvalid):
            await index.read(file.url, 10)
        await index.aclose()

    asyncio.run(story())


def test_file_url_stays_valid_after_a_new_head(tmp_path: Path) -> None:
    async def story() -> None:
        store = MemoryBlockstore()
        old = publish(tmp_path, store, b"old")
        index = Index(store)
        index.head = old
        page = (await index.fetch("thing")).project
        assert page is not None
        index.head = publish(tmp_path, store, b"new")
        assert await whole(index, page.files[0].url) == b"old"
        await index.aclose()

    asyncio.run(story())


def test_missing_or_malformed_content(tmp_path: Path) -> None:
    async def story() -> None:
        store = MemoryBlockstore()
        head = publish(tmp_path, store, os.urandom(3_000_000))
        index = Index(store)
        index.head = head
        page = (await index.fetch("thing")).project
        assert page is not None
        delete(store, [put_file(MemoryBlockstore(), b"").cid, head.root])
        await index.aclose()
        index = Index(store)  # The first one has the root in its memory.
        index.head = head
        with pytest.raises(DpipError) as caught:
            await index.fetch("thing")
        assert caught.value.side == "theirs"
        await index.aclose()

    asyncio.run(story())
