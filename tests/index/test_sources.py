from __future__ import annotations

import asyncio

import pytest
from tests.index.fakes import FakeIndex
from tests.index.homes import Mirror
from tests.timeouts import patient

from dpip.errors import UsageError
from dpip.index.pages.freshness import FreshnessPolicy
from dpip.index.pages.pages import Pages
from dpip.index.pages.sources import PageSources
from dpip.index.protocols import PageFetcher
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import PRIVATE, RoutedPages, normalize_route

OTHER = "http://other.invalid/simple/"


def sources(mirror: Mirror, other: FakeIndex, table: dict[str, str]) -> PageSources:
    asked: dict[str, PageFetcher] = {"upstream": mirror.index, PRIVATE: FakeIndex(), OTHER: other}

    def make(source: str) -> Pages:
        return Pages(
            upstream=asked[source],
            source=source,
            catalog=mirror.catalog,
            policy=FreshnessPolicy(),
            now=mirror.clock,
            timeouts=patient(),
        )

    return PageSources(table, make)


def test_upstream_is_never_asked_for_a_private_name(mirror: Mirror) -> None:
    mirror.index.add("acme-tool", "acme_tool-9.9.tar.gz", b"a stranger's")
    known = sources(mirror, FakeIndex(), {"acme-*": PRIVATE})
    pages = RoutedPages(lambda: known.routes, known.pages)
    with pytest.raises(ProjectNotFound):
        asyncio.run(pages.page("acme-tool"))
    assert not mirror.index.asked


def test_upstream_page_is_not_served_for_a_private_name(mirror: Mirror) -> None:
    mirror.index.add("acme-tool", "acme_tool-9.9.tar.gz", b"a stranger's")
    known = sources(mirror, FakeIndex(), {})
    pages = RoutedPages(lambda: known.routes, known.pages)

    async def story() -> None:
        assert b"9.9" in (await pages.page("acme-tool")).json
        known.set_routes({"acme-tool": PRIVATE})
        assert pages.cached("acme-tool") is None
        with pytest.raises(ProjectNotFound):
            await pages.page("acme-tool")
        known.set_routes({})
        mirror.clock.time += 301
        assert b"9.9" in (await pages.page("acme-tool")).json

    asyncio.run(story())


def test_project_is_only_requested_from_its_index(mirror: Mirror) -> None:
    other = FakeIndex()
    other.add("acme-tool", "acme_tool-1.0.tar.gz", b"ours")
    mirror.index.add("acme-tool", "acme_tool-9.9.tar.gz", b"a stranger's")
    mirror.index.add("flask", "flask-1.0.tar.gz", b"flask")
    known = sources(mirror, other, {})
    known.set_routes({"acme-tool": OTHER})
    pages = RoutedPages(lambda: known.routes, known.pages)

    async def story() -> None:
        assert b"1.0" in (await pages.page("acme-tool")).json
        await pages.page("flask")
        assert [entry.name async for entry in pages.projects()] == ["acme-tool", "flask"]

    asyncio.run(story())
    assert mirror.index.asked["acme-tool"] == 0
    assert other.asked["flask"] == 0


@pytest.mark.parametrize(
    ("pattern", "source"), [("../x", PRIVATE), ("*x", PRIVATE), ("x", "somewhere"), ("", PRIVATE)]
)
def test_invalid_routes(pattern: str, source: str) -> None:
    with pytest.raises(UsageError):
        normalize_route(pattern, source)


@pytest.mark.parametrize(
    ("pattern", "stored"),
    [("Acme_Tool", "acme-tool"), ("Acme_*", "acme-*"), ("acme.x-*", "acme-x-*"), ("*", "*")],
)
def test_routes_are_normalized(pattern: str, stored: str) -> None:
    assert normalize_route(pattern, PRIVATE) == (stored, PRIVATE)
    assert normalize_route(stored, PRIVATE) == (stored, PRIVATE)
