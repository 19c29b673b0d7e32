"""A question about known files decodes only their entries, and has the whole page's answer."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import pytest
from msgspec import structs
from packaging.specifiers import SpecifierSet
from tests.features.guard.guarded_home import (
    OLD,
    UPSTREAM,
    YOUNG,
    GuardedHome,
    entry,
    project_with,
)
from tests.features.guard.records import aged
from tests.features.prefetch.prefetching import prefetch, requirements
from tests.features.snapshots.creating import create
from tests.lib.nodes import node_process
from tests.lib.stand_ins import recorded_calls
from tests.lib.wheels import Archive, wheel

from dpip.features.prefetch.stored import page_parts
from dpip.features.prefetch.stored.index import NODE_INDEX, StoredIndex
from dpip.features.snapshots.stored import StoredSnapshots
from dpip.resolver.fetch import page_parser
from dpip.resolver.metadata import sources
from dpip.resolver.search.facts import ProjectPage
from dpip.simple import model
from dpip.simple.codecs import encode_html_page, encode_json_page, html_codec
from dpip.simple.model import File, Project
from dpip.simple.page import PageResponse
from dpip.simple.routing import PRIVATE, uploads_of
from dpip.store.archives.content_store import opened
from dpip.store.catalog.records import PageRecord
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.lib.fixture_index import FixtureIndex

    from dpip.ipfs.disk import Archives


def listed(filename: str) -> Archive:
    return aged(Archive(filename, filename.encode()), 30)


LOCAL, SOURCE = listed("lamp-1.0+cpu-py3-none-any.whl"), listed("lamp-1.0.0.tar.gz")
ODD, NOT_STORED = listed("lamp-3-1.tar.gz"), listed("lamp-4.0-py3-none-any.whl")
OTHERS = [listed(f"lamp-0.{number}-py3-none-any.whl") for number in range(1, 41)]
PAGE = [*OTHERS, OLD, LOCAL, SOURCE, YOUNG, ODD, NOT_STORED]
VERSIONS = ("0.7", "1.0", "1", "1.0+cpu", "2.0", "3.post1", "4.0", "5.0")


@dataclass
class Site:
    """A home whose page of lamp is stored in one `form`."""

    home: GuardedHome
    archives: Archives
    form: str
    in_snapshots: tuple[File, ...] = ()

    def put_page(self, project: Project) -> None:
        response = None
        if self.form != "model":
            kind, encode = {
                "json": ("application/vnd.pypi.simple.v1+json", encode_json_page),
                "html": ("text/html", encode_html_page),
            }[self.form]
            response = PageResponse(
                f"{UPSTREAM}lamp/", 200, {"content-type": kind}, encode(project)
            )
            project = response.decode(project.name)
        source = self.home.routes().source_of("lamp")
        record = PageRecord(project.name, time.time(), status=project.status, source=source)
        self.home.catalog.put_page(record, project, None, response).result()

    def store(self, archive: Archive) -> None:
        (path := self.archives.files.scratch / "part").write_bytes(archive.content)
        self.archives.files.put(path, archive.sha256, archive.filename)
        self.home.note_download(archive)

    def index(self) -> StoredIndex:
        snapshots = StoredSnapshots(lambda _: self.in_snapshots, False, False)
        return StoredIndex(
            NODE_INDEX,
            self.home.catalog,
            self.archives,
            self.home.guard,
            self.home.routes(),
            prefetched={OLD.filename},
            snapshots=snapshots,
        )

    def answers(self) -> dict[str, object]:
        index, answers = self.index(), dict[str, object]()
        stored = index.project("lamp")
        answers["stored"] = list(stored.files) if isinstance(stored, ProjectPage) else stored
        for version in VERSIONS:
            page = index.listed("lamp", version)
            assert isinstance(page, ProjectPage)
            files = [
                file
                for number, of_version in zip(page.versions, page.files, strict=True)
                if number in SpecifierSet(f"=={version}")
                for file in of_version
            ]
            answers[version] = [(file, index.why_not_served(file)) for file in files]
        return answers


@pytest.fixture(params=["json", "html", "model"])
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    with GuardedHome(tmp_path) as home, opened(tmp_path) as archives:
        site = Site(home, archives, request.param)
        site.put_page(project_with(*PAGE))
        for archive in (OLD, LOCAL, YOUNG, ODD):
            site.store(archive)
        yield site


def changing(site: Site, **fields: object) -> None:
    """Store the page again, with other fields for the young release."""
    page = project_with(*PAGE)
    files = [
        structs.replace(file, **fields) if file.filename == YOUNG.filename else file
        for file in page.files
    ]
    site.put_page(replace(page, files=tuple(files)))


def cooldown(site: Site) -> None:
    site.home.join_team(cooldown=7 * 86400.0)


def cooldown_without_a_time(site: Site) -> None:
    newest = replace(wheel("lamp", "5.0"), upload_time="")
    site.put_page(project_with(*PAGE, newest))
    site.store(newest)
    cooldown(site)


def route(site: Site) -> None:
    site.home.state.set_route("lamp", "https://extra.example/simple/")
    site.put_page(project_with(*OTHERS, YOUNG))


def private_name(site: Site) -> None:
    site.home.state.set_route("lamp", PRIVATE)
    site.put_page(project_with(OLD))


def uploads(site: Site) -> None:
    """The second is for a release that upstream has too, but that is not stored."""
    patches = wheel("lamp", "5.0"), wheel("lamp", "4.0")
    site.home.state.set_route(uploads_of("lamp"), PRIVATE)
    page = replace(project_with(*patches), name=uploads_of("lamp"))
    site.home.catalog.put_page(PageRecord(page.name, time.time(), source=PRIVATE), page).result()
    for patch in patches:
        site.store(patch)


def snapshot(*archives: Archive) -> Callable[[Site], None]:
    def use(site: Site) -> None:
        site.in_snapshots = tuple(
            File(archive.filename, f"ipfs://cid/{archive.filename}", {"sha256": archive.sha256})
            for archive in archives
        )
        for archive in archives:
            site.store(archive)

    return use


CHANGES: dict[str, Callable[[Site], object]] = {
    "block of a release": lambda site: site.home.join_team(rule_entries=[entry("lamp==1.0")]),
    "block of the project": lambda site: site.home.join_team(rule_entries=[entry("lamp")]),
    "yank": lambda site: changing(site, yanked="broken"),
    "file without a hash": lambda site: changing(site, hashes={}),
    "cooldown": cooldown,
    "cooldown without a time": cooldown_without_a_time,
    "quarantine of a file": lambda site: site.home.quarantine(YOUNG, ended_at=2.0),
    "quarantine": lambda site: site.put_page(replace(project_with(*PAGE), status="quarantined")),
    "deleted file": lambda site: site.put_page(project_with(*OTHERS, YOUNG)),
    "route": route,
    "private name": private_name,
    "uploads": uploads,
    "snapshot": snapshot(
        wheel("lamp", "5.0"), listed("lamp-4.0.tar.gz"), listed("lamp-0.7+mine-py3-none-any.whl")
    ),
    "snapshot with an odd name": snapshot(wheel("lamp", "5.0"), listed("lamp-6-1-x.tar.gz")),
}


@pytest.mark.parametrize("change", CHANGES)
def test_each_answer_is_that_of_the_whole_page(
    site: Site, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = site.answers()
    CHANGES[change](site)
    from_parts = site.answers()
    if not (change.startswith("cooldown") and site.form == "html"):  # It has no upload times.
        assert from_parts != before

    monkeypatch.setattr(
        page_parts, "part_of_project", lambda catalog, name, _: catalog.project(name)
    )
    assert site.answers() == from_parts


@pytest.mark.parametrize("length", [50, 5000])
def test_only_the_entries_of_known_files_are_decoded(site: Site, length: int) -> None:
    others = (listed(f"lamp-0.{number}-py3-none-any.whl") for number in range(length - 1))
    site.put_page(project_with(*others, OLD))
    with Databases(site.home.home.root) as of_command:
        index = StoredIndex(NODE_INDEX, of_command.catalog, site.archives)
        with recorded_calls(model, "checked_hashes") as decoded:
            assert index.has_page("lamp")
            assert not index.has_other_source("lamp")
            assert not decoded
            for page in (index.project("lamp"), index.listed("lamp", "1.0")):
                assert isinstance(page, ProjectPage)
                assert page.versions == ("1.0",)
    assert {call[0]["sha256"] for call in decoded} == {OLD.sha256}


def test_a_file_counts_as_stored_under_any_name(site: Site) -> None:
    site.store(replace(NOT_STORED, filename="desk-1.0-py3-none-any.whl"))
    page = site.index().project("lamp")
    assert isinstance(page, ProjectPage)
    assert "4.0" in page.versions


def test_only_a_link_to_ipfs_is_another_source(site: Site) -> None:
    changing(site, yanked="see ipfs://cid")
    assert not site.index().has_other_source("lamp")
    changing(site, url=f"ipfs://cid/{YOUNG.filename}")
    assert site.index().has_other_source("lamp")


@pytest.mark.process
@pytest.mark.parametrize(
    ("lock", "length", "is_json"),
    [
        ("requirements.txt", 50, False),
        ("requirements.txt", 5000, True),
        pytest.param("pylock.toml", 50, True, marks=pytest.mark.full),
        pytest.param("pylock.toml", 5000, False, marks=pytest.mark.full),
    ],
)
def test_a_page_is_decoded_once_and_then_only_if_it_has_changed(
    index: FixtureIndex,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    lock: str,
    length: int,
    is_json: bool,
) -> None:
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    index.add("oil", wheel("oil", "1.0"))
    lamp = wheel("lamp", "9.0")
    others = (listed(f"lamp-1.{number}-py3-none-any.whl") for number in range(length - 1))
    index.add("lamp", *others, lamp)
    index.switches.json = is_json
    home, path = tmp_path / "home", requirements(tmp_path / "shop", "lamp==9.0\n") / lock
    if lock == "pylock.toml":
        path.write_text(
            'lock-version = "1.0"\ncreated-by = "test"\n'
            f'[[packages]]\nname = "lamp"\nversion = "9.0"\nindex = "{index.url}"\n'
            f'[[packages.wheels]]\nurl = "{index.origin}/packages/{lamp.filename}"\n'
            f'hashes = {{sha256 = "{lamp.sha256}"}}\n'
        )

    def long_pages(command: Callable[[], object]) -> int:
        """Return how many pages with other releases than the pinned one a command decodes."""
        with (
            recorded_calls(PageResponse, "decode") as of_store,
            recorded_calls(page_parser, "parse") as of_resolver,
        ):
            command()
        bodies = [call[0].body for call in of_store] + [call[0] for call in of_resolver]
        return sum(b"lamp-1.7-" in body for body in bodies)

    def fetch(*options: str) -> None:
        prefetch(home, path, *options)

    # The node has a process of its own, so that only the command's pages are counted.
    with node_process(home, "--index-url", index.url):
        assert long_pages(fetch) == 1
        with recorded_calls(sources.MetadataReader, "_metadata_file") as requested:
            assert long_pages(fetch) == 0
        assert requested == []
        assert long_pages(lambda: fetch("--check")) == 0
        first, update = tmp_path / "first.car", tmp_path / "update.car"
        assert long_pages(lambda: create(home, path, "-o", first)) == 0
        options = "-o", update, "--since", first, "--with", "oil"
        assert long_pages(lambda: create(home, path, *options)) == 0
        index.add("lamp", wheel("lamp", "10.0"))
        assert long_pages(fetch) == 1


@pytest.mark.parametrize("fragment", ["", "md5=", "sha256="])
def test_only_a_named_sha256_is_certain(fragment: str) -> None:
    body = f'<a href="lamp-1.0.tar.gz#{fragment}{"a" * 64}">lamp-1.0.tar.gz</a>'.encode()
    part = html_codec.with_chosen_files(body, lambda links: [not link.sha256 for link in links])
    assert (part == b"") == (fragment == "sha256=")
