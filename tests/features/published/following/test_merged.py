"""A followed index merged with upstream, while either of them changes or fails."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.cache.fakes import BASE, FakeIndex
from tests.cache.homes import Mirror
from tests.lib.timeouts import patient, skip_time

from dpip.cache.pages.storing import store_page
from dpip.features.published.following.merged import (
    MergedFiles,
    MergedPages,
    PublisherTimeout,
    SavedListings,
    merge,
)
from dpip.features.published.following.subscribed import PublishedIndex
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.remote import FetchingBlockstore
from dpip.simple.client import Fetched
from dpip.simple.model import File, Project
from dpip.simple.page import Validators
from dpip.simple.repository import UpstreamInvalid, UpstreamUnavailable
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.catalog import Catalog

SHARED, CONFLICTING, PUBLISHED, PUBLIC = (f"demo-{number}.tar.gz" for number in range(4))


class BothSides:
    def __init__(self, folder: Path, catalog: Catalog) -> None:
        self.index, self.upstream = FakeIndex(), FakeIndex()
        self.index.add("demo", SHARED, b"same", yanked="broken", url="ipfs://shared")
        self.index.files["ipfs://shared"] = b"from the publisher"
        self.index.add("demo", CONFLICTING, b"forged")
        self.index.add("demo", PUBLISHED, b"own")
        for filename in (SHARED, CONFLICTING, PUBLIC):
            self.upstream.add("demo", filename, b"same")
        self.saved, self.catalog = SavedListings(folder), catalog
        self.files = MergedFiles(self.index, self.upstream, self.saved, PublisherTimeout(60))

    def pages(self, timeout: float = 60) -> MergedPages:
        """Return new pages, as after a restart."""
        limit = PublisherTimeout(timeout)
        return MergedPages(self.index, self.upstream, self.saved, self.catalog, limit)

    def fetch(self, before: Fetched | None = None) -> Fetched:
        return asyncio.run(self.pages().fetch("demo", before.validators if before else None))

    def download(self) -> bytes:
        async def read() -> bytes:
            async with self.files.open_file(BASE + SHARED) as stream:
                return b"".join([chunk async for chunk in stream.chunks])

        return asyncio.run(read())


@pytest.fixture
def both(tmp_path: Path) -> Iterator[BothSides]:
    with closing(Catalog(tmp_path / "cache.db")) as catalog:
        yield BothSides(tmp_path, catalog)


def names(fetched: Fetched) -> set[str]:
    assert fetched.project is not None
    return {file.filename for file in fetched.project.files}


def test_index_decides_about_its_files_and_upstream_adds_the_others(both: BothSides) -> None:
    fetched = both.fetch()
    assert names(fetched) == {SHARED, PUBLISHED, PUBLIC}
    assert fetched.project is not None
    shared = fetched.project.files[0]
    assert (shared.url, shared.yanked) == (BASE + SHARED, "broken")
    assert list(both.saved.refused()) == [CONFLICTING]


def test_a_conflict_of_one_index_is_saved_for_the_next_too(both: BothSides, tmp_path: Path) -> None:
    """In an outage, only what is saved keeps the next index from bringing the file back."""
    second, saved = FakeIndex(), SavedListings(tmp_path / "second")
    second.add("demo", CONFLICTING, b"forged")
    pages = MergedPages(second, both.pages(), saved, both.catalog, PublisherTimeout(60))
    assert CONFLICTING not in names(asyncio.run(pages.fetch("demo", None)))
    assert list(saved.refused()) == [CONFLICTING]


@pytest.mark.parametrize(
    ("ours", "theirs", "merged"),
    [(None, "bad", "bad"), (None, "", ""), ("", None, ""), (None, None, None)],
)
def test_yank_by_either_side_counts(
    ours: str | None, theirs: str | None, merged: str | None
) -> None:
    listed, upstream = (
        Project("demo", (File(SHARED, "", {}, yanked=why),)) for why in (ours, theirs)
    )
    assert merge(listed, upstream, {})[0].files[0].yanked == merged


def test_an_index_without_requires_python_does_not_erase_upstreams() -> None:
    listed, upstream = (
        Project("demo", (File(SHARED, "", {}, requires_python=each),)) for each in (None, ">=3.99")
    )
    assert merge(listed, upstream, {})[0].files[0].requires_python == ">=3.99"


def test_hashes_of_any_algorithm_can_conflict() -> None:
    listed, upstream = (
        Project("demo", (File(SHARED, "", hashes),))
        for hashes in ({"sha256": "a" * 64, "md5": "b" * 32}, {"md5": "c" * 32})
    )
    page, _, refused = merge(listed, upstream, {})
    assert (page.files, list(refused)) == ((), [SHARED])


def test_running_request_uses_a_new_source(mirror: Mirror) -> None:
    closed = FakeIndex()
    closed.add("demo", PUBLISHED, b"own")

    class Replaced(FakeIndex):
        async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
            pages.cache.client.source = closed
            return await super().fetch(name, known)

    upstream = Replaced()
    upstream.add("demo", PUBLIC, b"public")
    pages = mirror.pages(through=upstream)
    assert PUBLISHED.encode() in asyncio.run(pages.page("demo")).json


def test_head_with_a_path_is_refused() -> None:
    index = PublishedIndex(
        "demo", FetchingBlockstore(MemoryBlockstore()), lambda: "/ipfs/bafkqaaa/other", patient()
    )
    with pytest.raises(UpstreamInvalid, match="points to a path"):
        index.root()


def test_page_changes_with_either_side(both: BothSides) -> None:
    for number, side in enumerate((both.index, both.upstream), 7):
        before = both.fetch()
        assert both.fetch(before).project is None
        added = side.add("demo", f"demo-{number}.tar.gz", b"new")
        assert added.filename in names(both.fetch(before))
    before = both.fetch()
    del both.index.pages["demo"]
    assert PUBLISHED not in names(both.fetch(before))
    assert not both.saved.refused()


def test_outage_does_not_bring_a_refused_file_back(both: BothSides) -> None:
    both.fetch()
    both.index.down = True
    assert names(both.fetch()) == {SHARED, PUBLISHED, PUBLIC}
    both.index.down, both.upstream.down = False, True
    during = both.fetch()
    assert (names(during), during.stale) == ({SHARED, PUBLISHED}, True)
    both.upstream.down = False
    assert PUBLIC in names(both.fetch(during))


def test_new_head_during_an_outage_deletes_no_file(both: BothSides) -> None:
    before = both.fetch()
    asyncio.run(store_page(both.catalog, "demo", before, source=DEFAULT_SOURCE, now=1))
    both.upstream.down = True
    added = both.index.add("demo", "demo-9.tar.gz", b"new")
    during = both.fetch(before)
    assert names(during) == {SHARED, PUBLISHED, added.filename}
    assert during.left_out.keys() == {CONFLICTING, PUBLIC}


def test_unresponsive_publisher_delays_one_request(both: BothSides) -> None:
    both.index.delay, pages = 600, both.pages(timeout=0.05)
    for _ in range(3):
        assert PUBLIC in names(asyncio.run(pages.fetch("demo")))
    assert both.index.asked["demo"] <= 1


def test_a_page_from_peers_is_merged_too(both: BothSides) -> None:
    announced = asyncio.run(both.upstream.fetch("demo"))
    assert names(asyncio.run(both.pages().filter_page("demo", announced))) == {
        SHARED,
        PUBLISHED,
        PUBLIC,
    }


def test_second_download_prefers_upstream(both: BothSides) -> None:
    both.fetch()
    assert [both.download(), both.download()] == [b"from the publisher", b"same"]
    both.upstream.down = True
    assert both.download() == b"from the publisher"


@pytest.mark.parametrize("statuses", [("quarantined", "active"), ("active", "quarantined")])
def test_either_side_can_quarantine_a_project(statuses: tuple[str, str]) -> None:
    followed, of_upstream = (Project("lamp", status=status) for status in statuses)
    assert merge(followed, of_upstream, {})[0].status == "quarantined"


def test_only_silence_counts_against_a_publisher() -> None:
    async def read(limit: PublisherTimeout, requests: int) -> None:
        async with limit.for_page("demo"):
            for _ in range(requests):
                skip_time(3)
                for _ in range(3):
                    await asyncio.sleep(0)

    async def story() -> None:
        await read(PublisherTimeout(4, time.monotonic), requests=7)
        silent = PublisherTimeout(4)
        with pytest.raises(UpstreamUnavailable):
            await read(silent, requests=2)
        assert silent.skipped == {"demo": "the publisher does not respond"}

    asyncio.run(story())
