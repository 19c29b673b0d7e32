"""What a snapshot may add to a page. `tests/attacks/test_forged_snapshots.py` runs the tools."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from typing import Any

import pytest
from tests.cache.fakes import FakeIndex
from tests.cache.homes import Mirror, mirror
from tests.lib.timeouts import patient
from tests.node.built import built_node

from dpip.compose import CompleteNode
from dpip.features.mirror.layer import MirrorLayer
from dpip.features.published import project_page
from dpip.features.published.following import snapshot_rules as rules
from dpip.features.published.following.comparison import IndexComparison
from dpip.features.published.following.fallback_files import fallback_files
from dpip.features.published.following.followed import FollowedIndex
from dpip.features.published.following.layer import FollowedLayer, SnapshotFilter
from dpip.features.published.following.snapshot_pages import SnapshotPages
from dpip.features.published.indexes import Subscription
from dpip.features.published.keep import Replicator
from dpip.ipfs.cid import CID
from dpip.ipfs.remote import FetchingBlockstore
from dpip.settings import Settings
from dpip.simple.client import Fetched
from dpip.simple.model import File, Project
from dpip.simple.page import Page, PageRequest, Validators
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE
from dpip.store.catalog.page_values import DecodedPage

__all__ = ["mirror"]
TRUE, FORGED = "a" * 64, "f" * 64


def wheel(release: str, sha256: str = FORGED, **more: Any) -> File:
    hashes = {"sha256": sha256} if sha256 else {}
    return File(f"{release}-py3-none-any.whl", f"https://a.test/{release}", hashes, **more)


def shown(files: Iterable[File]) -> list[str]:
    """Return the releases of files, those that are yanked in parentheses."""
    releases = [(file.filename.partition("-py3")[0], file.yanked) for file in files]
    return [release if yanked is None else f"({release})" for release, yanked in releases]


LAMP = Project("lamp", files=(wheel("lamp-2", TRUE),))
WITHOUT_HASH = Project("lamp", files=(wheel("lamp-2", ""),))
OFFERED = tuple(map(wheel, ("lamp-2", "lamp-2-1", "lamp-2+cpu", "lamp-3", "lamp-3+cpu")))


def test_a_file_of_another_project_or_with_an_unclear_version_is_never_added() -> None:
    files = [wheel("desk-3"), wheel("desk-2+cpu"), File("lamp-new+.zip", "")]
    assert rules.of_other_releases("lamp", files, [LAMP.files[0].filename]) == []
    assert rules.local_versions(LAMP, files) == []


@pytest.mark.parametrize(
    ("listed", "added"),
    [
        ([wheel("lamp-2")], ["(lamp-2+cpu)"]),
        ([wheel("lamp-2", yanked="")], []),
        ([wheel("lamp-2"), wheel("lamp-2+cpu")], []),
    ],
)
def test_a_local_version_needs_a_release_that_tools_prefer(
    listed: list[File], added: list[str]
) -> None:
    assert shown(rules.local_versions(Project("lamp", files=tuple(listed)), OFFERED)) == added


def test_a_lock_gets_the_snapshots_file_only_if_that_of_the_index_cannot_match() -> None:
    files = [wheel("lamp-2")]
    replaced = rules.with_added(LAMP, rules.for_lock(LAMP, files, {FORGED}))
    assert shown(replaced.files) == ["(lamp-2)"]
    assert rules.for_lock(LAMP, files, {FORGED, TRUE}) == []
    assert rules.for_lock(WITHOUT_HASH, files, {FORGED}) == []


def test_an_outage_adds_nothing_against_a_hash_or_beside_a_stored_file() -> None:
    others = ["(lamp-2-1)", "(lamp-2+cpu)"]
    assert shown(rules.for_outage(LAMP, OFFERED, ())) == others
    assert shown(rules.for_outage(WITHOUT_HASH, OFFERED, ())) == ["lamp-2", *others]
    assert rules.for_outage(LAMP, OFFERED, {TRUE}) == []


def test_the_files_of_a_removed_snapshot_leave_the_page() -> None:
    page = rules.with_added(LAMP, [File("lamp-3.zip", "ipfs://bafy/lamp-3.zip")])
    assert rules.without_removed(page, ()).files == LAMP.files


class Snapshot(FollowedIndex):
    """Offers `OFFERED` for every name, without reading a block."""

    def __init__(self, mirror: Mirror) -> None:
        self.catalog, blocks = mirror.catalog, FetchingBlockstore(mirror.contents.store)
        replicator = Replicator("", mirror.contents, blocks)
        subscription = Subscription("", root=str(CID.of(b"root")))
        super().__init__(
            subscription,
            Settings(home=mirror.home, timeouts=patient()),
            blocks,
            replicator,
            lambda: 0,
        )

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        return Fetched(Project("lamp", files=OFFERED), Validators())


@pytest.fixture
def snapshot(mirror: Mirror) -> Snapshot:
    return Snapshot(mirror)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CompleteNode]:
    with built_node(tmp_path_factory.mktemp("node")) as node:
        yield node


def pages_with(snapshot: Snapshot, *answers: Fetched | Exception) -> SnapshotPages:
    """Return the pages of a home that has stored nothing, and whose upstream gives `answers`."""
    left = iter(answers)

    class Upstream(FakeIndex):
        async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
            if isinstance(answer := next(left), Exception):
                raise answer
            return answer

    return SnapshotPages([snapshot], Upstream(), snapshot.catalog)


def fetched_files(pages: SnapshotPages) -> list[str]:
    project = asyncio.run(pages.fetch("lamp")).project
    assert project
    return shown(project.files)


@pytest.mark.parametrize(
    ("answer", "listed"),
    [
        (Fetched(LAMP, Validators()), ["lamp-2", "(lamp-3)", "(lamp-3+cpu)"]),
        (Fetched(LAMP, Validators(), {"lamp-3.tar.gz": "a mirror's rule"}), ["lamp-2"]),
        (ProjectNotFound("no lamp"), shown(OFFERED)),
        (UpstreamUnavailable("no network"), shown(OFFERED)),
    ],
)
def test_a_snapshot_only_fills_gaps(
    snapshot: Snapshot, answer: Fetched | Exception, listed: list[str]
) -> None:
    assert fetched_files(pages_with(snapshot, answer)) == listed


def test_what_upstream_has_kept_out_stays_out_when_its_page_is_lost(snapshot: Snapshot) -> None:
    pages = pages_with(snapshot, Fetched(LAMP, Validators()), UpstreamUnavailable("no network"))
    fetched_files(pages)
    assert fetched_files(pages) == ["(lamp-3)", "(lamp-3+cpu)"]


def test_an_outage_leaves_a_confirmed_page_as_it_is(snapshot: Snapshot) -> None:
    pages = pages_with(snapshot, Fetched(LAMP, Validators()), UpstreamUnavailable("no network"))
    first = asyncio.run(pages.fetch("lamp"))
    assert wheel("lamp-2-1").filename in first.left_out
    with pytest.raises(UpstreamUnavailable):
        asyncio.run(pages.fetch("lamp", first.validators))


@pytest.mark.parametrize(
    ("case", "added"),
    [
        ("pip", ["(lamp-2+cpu)"]),
        ("outage", ["(lamp-2+cpu)", "(lamp-2-1)"]),
        *((case, []) for case in ("uv", "private", "extra index", "mirror", "rule", "quarantined")),
    ],
)
def test_single_requests_get_more(
    node: CompleteNode,
    snapshot: Snapshot,
    monkeypatch: pytest.MonkeyPatch,
    case: str,
    added: list[str],
) -> None:
    [followed] = [layer for layer in node.index.layers if isinstance(layer, FollowedLayer)]
    monkeypatch.setattr(followed, "snapshots", pages_with(snapshot))
    monkeypatch.setattr(MirrorLayer, "hides_files", case == "mirror")
    monkeypatch.setattr(node.index, "is_private", lambda _: case == "private")
    monkeypatch.setattr(node.core.rules, "concern", lambda *_: case == "rule")
    project = Project("lamp", files=LAMP.files, status=case if case == "quarantined" else "active")
    url = "https://extra.test/" if case == "extra index" else ""
    page = Page("lamp", DecodedPage(project, version=0), url, is_outage=case == "outage")
    adding = SnapshotFilter(followed, node.index, node.core.rules)
    page = asyncio.run(adding.apply(page, PageRequest("lamp", prefers_unyanked=case != "uv")))
    assert shown(page.content.project.files) == ["lamp-2", *added]


@pytest.mark.parametrize(
    ("label", "source", "counts"),
    [("", DEFAULT_SOURCE, True), ("a name", DEFAULT_SOURCE, False), ("", PRIVATE, False)],
)
def test_only_a_snapshot_stands_in_and_only_for_a_public_name(
    snapshot: Snapshot, monkeypatch: pytest.MonkeyPatch, label: str, source: str, counts: bool
) -> None:
    monkeypatch.setattr(project_page, "is_snapshot", lambda *_: True)
    snapshot.label = label or snapshot.label
    assert bool(asyncio.run(fallback_files([snapshot], source, {}, "lamp"))) == counts


@pytest.mark.parametrize(
    ("upstream", "findings", "problems"),
    [
        (wheel("lamp-2", yanked=""), 0, 0),
        (wheel("lamp-2", TRUE), 1, 0),
        (wheel("lamp-1"), 1, 0),
        (wheel("lamp-2", ""), 0, 1),
    ],
)
def test_a_comparison_finds_what_upstream_does_not_confirm(
    upstream: File, findings: int, problems: int
) -> None:
    comparison = IndexComparison(index="", root="", total=1)
    comparison.add([wheel("lamp-2", yanked="")], [upstream])
    assert (len(comparison.findings), len(comparison.problems)) == (findings, problems)
