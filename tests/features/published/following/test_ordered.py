from __future__ import annotations

import asyncio
from typing import Any

import pytest
from tests.cache.fakes import FakeIndex

from dpip.cache.files.fetchers import FilesByScheme
from dpip.features.published.following.merged import ClosedPages, PublisherTimeout
from dpip.features.published.following.subscribed import NoHead
from dpip.simple.client import Fetched
from dpip.simple.page import Validators
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable


class Failing(FakeIndex):
    """An index that answers every request with an error."""

    def __init__(self, error: Exception) -> None:
        super().__init__()
        self.error = error

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        raise self.error


def has(name: str, filename: str) -> FakeIndex:
    index = FakeIndex()
    index.add(name, filename, b"content")
    return index


def ordered(closed: Any, upstream: FakeIndex) -> ClosedPages:
    async def is_closed_for(_name: str) -> bool:
        return True

    return ClosedPages(closed, upstream, PublisherTimeout(60), is_closed_for)


def first_file(*sources: FakeIndex, name: str = "thing") -> str:
    page = asyncio.run(ordered(*sources).fetch(name)).project
    assert page is not None
    return page.files[0].filename


def test_project_comes_from_the_first_index_that_has_it() -> None:
    low, high = has("thing", "thing-1.tar.gz"), has("thing", "thing-9.tar.gz")
    assert first_file(low, high) == "thing-1.tar.gz"
    assert first_file(FakeIndex(), high) == "thing-9.tar.gz"
    with pytest.raises(ProjectNotFound):
        first_file(FakeIndex(), FakeIndex())


def test_outage_does_not_change_the_source() -> None:
    down = Failing(UpstreamUnavailable("down"))
    with pytest.raises(UpstreamUnavailable):
        first_file(down, has("thing", "thing-9.tar.gz"))


def test_index_without_head_is_not_skipped() -> None:
    unknown = Failing(NoHead("no head yet"))
    with pytest.raises(NoHead):
        first_file(unknown, has("thing", "thing-1.tar.gz"))


def test_page_from_a_peer_does_not_replace_that_of_a_closed_index() -> None:
    upstream = has("thing", "thing-9.tar.gz")
    page = asyncio.run(upstream.fetch("thing"))
    assert asyncio.run(ordered(FakeIndex(), upstream).filter_page("thing", page)) == page
    for closed in (has("thing", "thing-1.tar.gz"), Failing(NoHead("no head yet"))):
        with pytest.raises(UpstreamUnavailable):
            asyncio.run(ordered(closed, upstream).filter_page("thing", page))


def test_files_are_read_by_the_scheme_of_their_url() -> None:
    web, content = FakeIndex(), FakeIndex()
    chosen = FilesByScheme(web, "ipfs://", content)
    assert chosen.fetcher_for_url("ipfs://cid/file") is content
    assert chosen.fetcher_for_url("https://host/file") is web
