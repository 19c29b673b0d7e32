"""The search index while it is incomplete or out of date, and on a large catalog."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from tests.node.built import built_node

from dpip.compose import CompleteNode
from dpip.features.web.releases import ReleaseReader
from dpip.features.web.search import Query, SearchIndex
from dpip.features.web.visitors import Visitor, may_describe
from dpip.simple.model import File, Project
from dpip.simple.routing import Routes
from dpip.store.catalog.records import ArchiveRecord, PageRecord

READER = Visitor(is_reader=True, is_owner=False)
STRANGER = Visitor(is_reader=False, is_owner=False)


class Site:
    """A node's catalog and its search index, with routes that a test can change."""

    def __init__(self, node: CompleteNode, monkeypatch: pytest.MonkeyPatch) -> None:
        self.catalog, self.index = node.stored.catalog, node.index
        self.routes = {"acme-*": "private"}
        # A real route would also make the files private, and so hide whether routes are checked.
        monkeypatch.setattr(node.index, "routes", lambda: Routes.from_patterns(self.routes))
        releases = ReleaseReader(node.stored, partial(may_describe, node.index))
        self.search = SearchIndex(self.catalog, node.index, releases)

    def add(self, *names: str, summary: str = "A core library") -> None:
        """Store projects that require six."""
        for name in names:
            filename = f"{name.replace('-', '_')}-1.0-py3-none-any.whl"
            file = File(filename, f"https://a.example/{filename}", {"sha256": key_of(name)})
            source = Routes.from_patterns(self.routes).source_of(name)
            self.catalog.put_page(PageRecord(name, 1, source=source), Project(name, files=(file,)))
            metadata = f"Summary: {summary}\nRequires-Dist: six\n"
            written = self.catalog.put_archive_metadata(key_of(name), metadata.encode())
        written.result()

    def update(self) -> None:
        while self.search.update():
            pass

    def find(self, visitor: Visitor, text: str, start: str = "") -> list[str]:
        return [result.name for result in self.search.find(visitor, Query(text, start), 10)[0]]

    def required_by(self, visitor: Visitor) -> list[str]:
        return [result.name for result in self.search.required_by(visitor, "six", 10)]


def key_of(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    with built_node(tmp_path) as node:
        site = Site(node, monkeypatch)
        with closing(site.search):
            yield site


def test_names_come_before_summaries_on_every_page(site: Site) -> None:
    names = ["core", "core-x", "acme-core", "botocore", "aaa", "acme-shop"]
    site.add(*names)
    site.update()
    assert site.find(READER, "Core") == names
    for position, name in enumerate(names):
        assert site.find(READER, "core", start=name) == names[position:]


def test_prefixes_and_private_projects_are_found_first(site: Site) -> None:
    site.add("acme-tool", *(f"lamp{number}" for number in range(120)))
    assert site.find(STRANGER, "lamp77") == ["lamp77"]
    assert site.search.update()
    assert site.find(STRANGER, "mp77") == ["lamp77"]
    assert site.required_by(READER)[0] == "acme-tool"


def test_a_change_replaces_the_summary(site: Site) -> None:
    for summary in ("first", "second"):
        site.add("lamp", summary=summary)
        site.update()
        assert site.find(STRANGER, summary) == ["lamp"]
    assert site.find(STRANGER, "first") == []


@pytest.mark.promise(name="private-guesses")
def test_what_becomes_private_is_hidden_before_the_next_update(site: Site) -> None:
    site.add("desk", "lamp")
    site.update()
    assert site.find(STRANGER, "core") == site.required_by(STRANGER) == ["desk", "lamp"]
    site.routes["desk"] = "private"
    site.index.private_files.add([key_of("lamp")])
    assert site.find(STRANGER, "core") == site.required_by(STRANGER) == []
    [result], _ = site.search.find(STRANGER, Query(""), 10)
    assert (result.name, result.summary) == ("lamp", "")


def test_a_name_that_is_given_back_shows_nothing_private(site: Site) -> None:
    site.add("acme-tool", summary="secret")
    site.update()
    site.routes.clear()
    site.add("acme-tool")
    assert site.find(STRANGER, "secret") == site.required_by(STRANGER) == []
    [result], _ = site.search.find(STRANGER, Query("acme"), 10)
    assert result.summary == ""


def test_private_projects_do_not_use_up_a_strangers_limit(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.features.web.search.MAX_CANDIDATES", 2)
    site.add("acme-a", "acme-b", "lamp")
    site.update()
    assert site.find(STRANGER, "core") == site.required_by(STRANGER) == ["lamp"]
    assert not site.search.find(STRANGER, Query("core"), 10)[1]
    site.add("desk", "chair")
    site.update()
    assert site.search.find(STRANGER, Query("core"), 10)[1]


def test_the_work_of_a_query_does_not_grow_with_the_catalog(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.features.web.search.MAX_CANDIDATES", 10)

    def instructions_with(count: int) -> int:
        site.add(*(f"lamp{number}" for number in range(count)))
        site.update()
        database = site.search._database
        # A lookup reads each segment of the trigram index, and their number varies.
        database.execute("INSERT INTO public (public) VALUES ('optimize')")
        steps: list[None] = []
        database.set_progress_handler(lambda: steps.append(None), 1)
        for text in ("", "z", "amp", "core library", "missing"):
            site.find(READER, text)
        site.required_by(READER)
        site.required_by(STRANGER)
        site.search.recent(READER, 10)
        site.search.update()
        database.set_progress_handler(None, 1)
        return len(steps)

    small = instructions_with(20)
    assert instructions_with(420) < small + 400


@pytest.mark.parametrize("older", [2, 6])
def test_indexing_looks_for_older_files_only_if_the_newest_release_is_not_stored(
    site: Site, older: int
) -> None:
    versions = [*(f"1.{number}" for number in range(older)), "2.0", "3.0", "4.0a1"]
    files = tuple(
        File(
            name := f"lamp-{each}.tar.gz",
            f"https://a.example/{name}",
            {"sha256": key_of(each)},
            yanked="bad" if each == "3.0" else None,
        )
        for each in versions
    )
    site.catalog.put_page(PageRecord("lamp", 1), Project("lamp", files=files)).result()
    for file in files:
        site.catalog.put_archive(
            ArchiveRecord(file.sha256 or "", file.filename, 1, None, "x", 1)
        ).result()
    looked_for, lost = [], set[str]()

    def is_present(_sha256: str, filename: str) -> bool:
        looked_for.append(filename)
        return filename not in lost

    site.catalog._is_present = is_present
    site.update()
    assert looked_for == ["lamp-2.0.tar.gz"]
    assert site.search.recent(READER, 1)[0].version == "2.0"
    lost.add("lamp-2.0.tar.gz")
    site.catalog.put_page(PageRecord("lamp", 2), Project("lamp", files=files[1:])).result()
    site.update()
    assert site.search.recent(READER, 1)[0].version == f"1.{older - 1}"
