from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.cache.fakes import Clock, FakeIndex
from tests.lib.timeouts import patient

from dpip.archives.store import LocalArchives
from dpip.cache.files.downloads import Downloader
from dpip.cache.files.files import Files
from dpip.cache.files.sources import OriginSource
from dpip.cache.outages import HostHealth
from dpip.cache.pages.available import AvailableFiles
from dpip.cache.pages.cache import PageCache
from dpip.cache.pages.clients import NodeClient
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.cache.pages.writes import PageWrites
from dpip.ipfs.disk import Archives, DiskBlockstore
from dpip.simple.codecs.rendering import render
from dpip.simple.page import Freshness, PageRequest, Purpose
from dpip.store.catalog.catalog import Catalog

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.base.timeouts import Timeouts
    from dpip.cache.protocols import PageFetcher


class Served(NamedTuple):
    name: str
    json: bytes
    etag: str
    stale: bool


@dataclass
class Installer:
    """Asks a page cache as an installer does, and gets the pages as a node would send them."""

    cache: PageCache
    available: AvailableFiles | None

    async def page(self, name: str, freshness: Freshness = Freshness.RECENT) -> Served:
        request = PageRequest(name, freshness, Purpose.INSTALL)
        page = await self.cache.get(request)
        if self.available is not None:
            page = await self.available.apply(page, request)
        rendered = render(page.content.project)
        return Served(name, rendered.json, rendered.etag, page.is_stale)


@dataclass
class Mirror:
    """A mirror of a fake index, with a clock that the test controls."""

    index: FakeIndex
    clock: Clock
    catalog: Catalog
    archives: LocalArchives
    contents: Archives
    home: Path
    origin: OriginSource
    downloader: Downloader = field(init=False)

    def __post_init__(self) -> None:
        self.download_with(hash_check=0, quiet_tools=0)

    def download_with(self, **seconds: float) -> None:
        """Begin with a new downloader, in which only these time-outs expire."""
        self.downloader = Downloader(
            sources=[self.origin],
            archives=self.archives,
            catalog=self.catalog,
            now=self.clock,
            max_size=200 * 2**20,
            timeouts=patient(**seconds),
        )

    def pages(
        self,
        *,
        offline: bool = False,
        timeouts: Timeouts | None = None,
        through: PageFetcher | None = None,
        available: AvailableFiles | None = None,
    ) -> Installer:
        timeouts = timeouts or patient()
        policy = FreshnessPolicy(offline=offline)
        client = NodeClient(through or self.index, policy, HostHealth(timeouts))
        cache = PageCache(self.catalog, client, PageWrites(timeouts), timeouts, now=self.clock)
        return Installer(cache, available)

    def files(self, *, offline: bool = False) -> Files:
        self.origin.offline |= offline
        return Files(self.contents, self.downloader, lambda _: self.index, offline=offline)


@pytest.fixture
def mirror(tmp_path: Path) -> Iterator[Mirror]:
    index, clock = FakeIndex(), Clock()
    catalog = Catalog(tmp_path / "cache.db")
    archives = LocalArchives(tmp_path / "archives")
    origin = OriginSource(lambda _: index, retry_delay=0.001)
    contents = Archives(DiskBlockstore(tmp_path / "blocks"), archives)
    yield Mirror(index, clock, catalog, archives, contents, tmp_path, origin)
    contents.store.close()
    catalog.close()
