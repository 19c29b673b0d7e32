"""How pages, files and blocks are withheld, without a node."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from starlette.responses import Response
from tests.features.guard.guarded_home import EXTRA, OLD, YOUNG, GuardedHome, entry, project_with
from tests.features.guard.records import record
from tests.ipfs.conformance.archive_store import put
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.costly import repeated
from tests.lib.stand_ins import async_returning, raising, recorded_calls, returning, rows_read
from tests.lib.waiting import until
from tests.lib.wheels import noise, wheel
from tests.node.access.asking import request
from tests.node.built import built_node

from dpip.base.errors import DiskFull, DpipError
from dpip.base.system.read_pool import ReadPool
from dpip.features.guard.policy.policy import Guard
from dpip.features.guard.rules import (
    DAY,
    Action,
    ContentBlocked,
    PackageBlocked,
    RuleEntry,
    Subject,
)
from dpip.features.guard.serving.files import GuardedFiles
from dpip.features.guard.serving.gateway import BlockedContent, GuardedBlockstore
from dpip.features.guard.serving.pages import WithheldFiles
from dpip.features.guard.serving.release_rules import GuardRules
from dpip.ipfs.cid import CID, DAG_CBOR, RAW
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.ipfs.disk.archives import Archive, Archives
from dpip.ipfs.disk.layouts import standard_layout
from dpip.ipfs.errors import NotFound
from dpip.ipfs.unixfs import children
from dpip.ipfs.unixfs.importer import file_of
from dpip.ipfs.unixfs.traverse import walk
from dpip.node.interfaces.rules import ReleaseRules
from dpip.simple.page import Page, PageRequest
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE
from dpip.simple.server.file_responses import RequestedFile
from dpip.store.archives.content_store import opened
from dpip.store.catalog import page_rows
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.digest_paths import DIGEST_KEY
from dpip.store.catalog.file_records import PUBLIC_URLS, to_records
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.senders import forget_senders

SERVE = async_returning(Response())


@pytest.fixture
def archives(tmp_path: Path) -> Iterator[Archives]:
    with opened(tmp_path) as archives:
        yield archives


def offered(home: GuardedHome, withheld: WithheldFiles) -> dict[str, bool]:
    """Return the versions on the page of lamp, and whether each is yanked."""
    content = home.catalog.content("lamp")
    assert content is not None
    page = asyncio.run(withheld.apply(Page("lamp", content), PageRequest("lamp")))
    project = page.content.project
    return {
        version: bool(file.yanked)
        for version, file in zip(project.versions, project.files, strict=True)
    }


def test_a_page_follows_each_change_of_the_rules(guarded: GuardedHome) -> None:
    withheld = WithheldFiles(guarded.guards)
    guarded.join_team(cooldown=3 * DAY)
    assert offered(guarded, withheld) == {"1.0": False}
    guarded.policy.locked = frozenset({YOUNG.sha256})
    guarded.policy.reload()
    assert offered(guarded, withheld) == {"1.0": False, "2.0": True}
    guarded.policy.add(entry("lamp==2.0"))
    assert offered(guarded, withheld) == {"1.0": False}, "a lock does not lift a block"
    guarded.policy.add(entry("lamp"))
    assert offered(guarded, withheld) == {}


def test_a_page_follows_the_end_of_an_allowance(
    guarded: GuardedHome, monkeypatch: pytest.MonkeyPatch
) -> None:
    now, withheld = time.time(), WithheldFiles(guarded.guards)
    monkeypatch.setattr(time, "time", lambda: now)
    guarded.join_team(cooldown=40 * DAY)
    guarded.policy.add(entry("lamp==2.0", Action.ALLOW, until=now + 1))
    assert offered(guarded, withheld) == {"2.0": False}
    now += 1
    assert offered(guarded, withheld) == {}


def require_refusal(home: GuardedHome, serve: Any, key: str) -> None:
    files = GuardedFiles(serve, home.guard, home.guard, by_url=False)
    with pytest.raises(PackageBlocked):
        asyncio.run(files.answer(request(), RequestedFile.of(request(), key, OLD.filename)))


def test_a_block_stops_a_download_that_has_begun(guarded: GuardedHome) -> None:
    async def serve(*_: object) -> Response:
        guarded.policy.add(entry("lamp"))
        return Response(OLD.content)

    require_refusal(guarded, serve, OLD.sha256)
    require_refusal(guarded, SERVE, OLD.sha256)


@pytest.mark.parametrize("key", [f"url-{'0' * 60}", DIGEST_KEY + "0" * 64], ids=["url", "digest"])
def test_a_blocked_hash_stops_a_file_whose_hash_only_the_download_shows(
    guarded: GuardedHome, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    async def serve(*_: object) -> Response:
        monkeypatch.setattr(guarded.catalog, "sha256_of", lambda _: OLD.sha256)
        return Response(OLD.content)

    guarded.policy.add(entry(OLD.sha256))
    require_refusal(guarded, serve, key)


@pytest.mark.parametrize("rule", ["hash", "release", "quarantine", "malware"])
def test_the_gateway_withholds_a_blocked_file_by_each_of_its_addresses(
    guarded: GuardedHome, archives: Archives, monkeypatch: pytest.MonkeyPatch, rule: str
) -> None:
    whole, root, profile, recipe, other = fill(
        archives.store, [OLD.content, b"root", b"profile", b"recipe", YOUNG.content]
    )
    archive = Archive(1, OLD.sha256, OLD.filename, 1, root, profile, recipe, used=0)
    monkeypatch.setattr(archives, "find_all", lambda hashes: [archive] * (OLD.sha256 in hashes))
    blocked = BlockedContent(guarded.guard, archives, lambda _: False)
    blocks, gateway = GuardedBlockstore(archives.store, blocked), blocked.wrap(SERVE)

    async def get(cid: CID) -> None:
        await gateway(request(path=f"/ipfs/{cid}"))

    guarded.note_download(OLD)
    asyncio.run(get(whole))
    if rule == "quarantine":
        guarded.quarantine(OLD, ended_at=2)
    elif rule == "malware":
        guarded.join_team(malicious={"lamp": [record("MAL-1", "lamp", "1.0")]})
    else:
        guarded.policy.add(entry(OLD.sha256 if rule == "hash" else "lamp==1.0"))
    asyncio.run(get(other))
    for cid in (whole, root, profile, recipe):
        with pytest.raises(ContentBlocked):
            asyncio.run(get(cid))
        assert not blocks.has(cid)
        for read in (blocks.get, blocks.size):
            with pytest.raises(NotFound):
                read(cid)


def test_nothing_is_served_before_the_feeds_have_been_tried(
    guarded: GuardedHome, archives: Archives, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guarded.policy, "wait_for_feeds", raising(TimeoutError()))
    gateway: Any = BlockedContent(guarded.guard, archives, bool).wrap(SERVE)
    with pytest.raises(TimeoutError):
        offered(guarded, WithheldFiles(guarded.guards))
    with pytest.raises(TimeoutError):
        guarded.refuses(OLD)
    with pytest.raises(TimeoutError):
        asyncio.run(gateway(request()))


def test_a_chunk_of_a_blocked_file_is_served_only_as_part_of_a_good_one(
    guarded: GuardedHome, archives: Archives
) -> None:
    store = archives.store
    bad, good = (
        file_of([b"shared", end], lambda x: store.put([x])).cid for end in (b"bad", b"good")
    )
    shared, own = children(bad, store.get(bad))
    guarded.catalog.put_archive(
        ArchiveRecord(OLD.sha256, OLD.filename, 1, str(bad), "", 1)
    ).result()
    guarded.policy.add(entry(OLD.sha256))
    blocked = BlockedContent(guarded.guard, archives, lambda _: True)
    gateway: Any = blocked.wrap(SERVE)
    asyncio.run(gateway(request()))
    blocks = GuardedBlockstore(store, blocked)
    assert list(filter(blocks.has, (bad, shared, own))) == []
    blocks.get(good)
    assert list(filter(blocks.has, (bad, shared, own))) == [shared]
    assert blocked.reason(bad) == "", "the file is private"


@pytest.mark.parametrize("codec", [RAW, DAG_CBOR])
def test_a_node_of_a_followed_index_releases_no_leaf_of_a_blocked_file(
    guarded: GuardedHome, archives: Archives, codec: int
) -> None:
    start = noise(2**20)
    bad, good = (
        archives.add(put(archives.files, start + end, "lamp-1.whl").sha256, split=False)
        for end in (b"bad", b"good")
    )
    shared, own = children(bad.root, archives.store.get(bad.root))
    # A publisher can link to any leaf, with any codec, and a follower stores what it reads.
    foreign = repeated(archives.store, CID.v1(codec, own.multihash), 3, 1)
    guarded.policy.add(entry(bad.sha256))
    blocked = BlockedContent(guarded.guard, archives, lambda _: False)
    gateway: Any = blocked.wrap(SERVE)
    asyncio.run(gateway(request()))
    blocks = GuardedBlockstore(ArchiveBlockstore(archives), blocked)
    blocks.get(foreign)
    blocks.get(good.root)
    assert list(filter(blocks.has, (shared, own))) == [shared]


@pytest.mark.parametrize(
    ("method", "status", "suffix", "is_recorded"),
    [
        ("GET", 200, "", True),
        ("GET", 206, "", True),
        ("GET", 404, "", False),
        ("HEAD", 200, "", False),
        ("GET", 200, ".metadata", False),
    ],
)
def test_whoever_gets_a_file_in_cooldown_is_recorded_and_warned(
    guarded: GuardedHome, method: str, status: int, suffix: str, is_recorded: bool
) -> None:
    guarded.join_team(cooldown=3 * DAY)
    guard, asking = guarded.guard, request(method=method)
    files = GuardedFiles(async_returning(Response(b"", status)), guard, guard, by_url=False)
    file = RequestedFile.of(asking, YOUNG.sha256, YOUNG.filename + suffix)
    response = asyncio.run(files.answer(asking, file))
    assert bool(guard.activity.downloads) == bool(guard.warnings) == is_recorded
    assert ("warning" in response.headers) == (is_recorded or method == "HEAD")


@pytest.fixture
def rules(guarded: GuardedHome) -> Iterator[ReleaseRules]:
    with built_node(guarded.home.root) as node:
        yield node.core.rules


def test_the_core_of_a_node_hears_of_a_block_in_each_way_that_it_asks(rules: GuardRules) -> None:
    rules.guards.main.policy.add(entry("lamp==1.0"))
    with pytest.raises(PackageBlocked):
        asyncio.run(rules.check_file(OLD.sha256, OLD.filename))
    with pytest.raises(PackageBlocked):
        asyncio.run(rules.check_filename(OLD.filename))
    old, young = to_records(project_with(OLD, YOUNG))
    assert rules.refusal(old)
    assert not rules.refusal(young)
    rules.warn_after_serving(old, "blocked")
    rules.warn_after_serving(young, "fine")
    rules.warn_after_serving(young, "deleted", is_deleted=True)
    assert [client for _, client, _ in rules.guards.main.warnings] == ["blocked", "deleted"]


def test_blocks_of_projects_that_were_never_seen_cost_the_gateway_no_query(
    guarded: GuardedHome, archives: Archives
) -> None:
    counts = []
    guarded.policy.add(entry("lamp==1.0"))
    for unseen in (1, 6):
        for number in range(unseen):
            guarded.policy.add(entry(f"malware{number}"))
        guarded.put_page(OLD, wheel("lamp", f"2.{unseen}"))
        blocked = BlockedContent(guarded.guard, archives, lambda _: False)
        with recorded_calls(Catalog, "files_of_all_indexes") as lookups:
            assert set(blocked.find_hashes()) == {OLD.sha256}
        counts.append(len(lookups))
    assert counts == [1, 1]


def blocked_hashes(home: GuardedHome, archives: Archives) -> set[str]:
    """Return what a new command finds, once its results are stored."""
    hashes = BlockedContent(home.guard, archives, lambda _: False).find_hashes()
    home.catalog.write(lambda _: None).result()
    return set(hashes)


@pytest.mark.parametrize("blocks", [2, 8])
def test_only_the_projects_that_have_changed_are_searched_again(
    guarded: GuardedHome, archives: Archives, blocks: int
) -> None:
    files = [wheel(f"bad{number}", "1.0") for number in range(blocks)]
    for number, file in enumerate(files):
        guarded.put_page(file)
        guarded.policy.add(entry(f"bad{number}==1.0"))
    hashes = {file.sha256 for file in files}
    assert blocked_hashes(guarded, archives) == hashes

    def work(expected: set[str]) -> tuple[int, int]:
        with (
            recorded_calls(Catalog, "files_of_all_indexes") as projects,
            recorded_calls(Guard, "about_file") as judged,
        ):
            assert blocked_hashes(guarded, archives) == expected
        return len(projects), len(judged)

    guarded.note_download(YOUNG)
    assert work(hashes) == (0, 0)
    guarded.policy.add(entry("lamp==1.0"))
    assert work(hashes | {OLD.sha256}) == (1, 0)
    guarded.policy.add(entry("lamp==1.0", Action.UNBLOCK, at=2.0))
    assert work(hashes) == (0, 0)


@pytest.mark.parametrize("blocks", [2, 8])
def test_a_node_judges_a_blocked_hash_once(
    guarded: GuardedHome, archives: Archives, blocks: int
) -> None:
    blocked = BlockedContent(guarded.guard, archives, lambda _: False)
    for number in range(blocks):
        guarded.policy.add(entry(f"{number:064x}"))
    blocked.find_hidden()
    guarded.policy.add(entry(OLD.sha256))
    with recorded_calls(Guard, "about_file") as judged:
        blocked.find_hidden()
    assert (len(judged), len(blocked.find_hashes())) == (1, blocks + 1)


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("in_node", [False, True])
@pytest.mark.parametrize(
    "change",
    ["page", "unsaved", "extra index", "url", "unlisted", "rule", "malware", "quarantine"],
)
def test_a_kept_search_misses_no_later_change(
    guarded: GuardedHome, archives: Archives, change: str, *, in_node: bool
) -> None:
    guarded.policy.add(entry("lamp<2"))
    guarded.put_page(YOUNG, index=EXTRA)
    of_node = BlockedContent(guarded.guard, archives, lambda _: False)
    assert blocked_hashes(guarded, archives) == of_node.find_hashes() == {OLD.sha256}
    file = YOUNG if change in {"rule", "malware", "quarantine"} else wheel("lamp", "1.5")
    if change == "page":
        guarded.put_page(OLD, file)
    elif change == "unsaved":
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(page_rows, "write_page", raising(DiskFull("the disk is full")))
            with pytest.raises(DpipError, match="disk is full"):
                guarded.put_page(OLD, file)
        until(lambda: guarded.catalog.is_unsaved("lamp"))
    elif change == "extra index":
        guarded.put_page(file, index=EXTRA)
    elif change == "url":
        guarded.note_download(file, PUBLIC_URLS)
    elif change == "unlisted":
        guarded.catalog.put_unlisted_file(*to_records(project_with(file))).result()
    elif change == "rule":
        guarded.policy.add(entry("lamp==2.0"))
    elif change == "malware":
        guarded.join_team(malicious={"lamp": [record("MAL-1", "lamp", "2.0")]})
    else:
        guarded.quarantine(YOUNG, ended_at=2)
    found = of_node.find_hashes() if in_node else blocked_hashes(guarded, archives)
    assert found == {OLD.sha256, file.sha256}


@pytest.mark.promise(name="blocks")
def test_a_node_searches_an_unsaved_page_after_its_clock_was_set_back(
    guarded: GuardedHome, archives: Archives, monkeypatch: pytest.MonkeyPatch
) -> None:
    guarded.policy.add(entry("lamp<2"))
    blocked = BlockedContent(guarded.guard, archives, lambda _: False)
    assert blocked.find_hashes() == {OLD.sha256}
    monkeypatch.setattr("time.time", returning(1e9))
    monkeypatch.setattr(page_rows, "write_page", raising(DiskFull("the disk is full")))
    with pytest.raises(DpipError, match="disk is full"):
        guarded.put_page(OLD, file := wheel("lamp", "1.5"))
    until(lambda: guarded.catalog.is_unsaved("lamp"))
    assert blocked.find_hashes() == {OLD.sha256, file.sha256}


@pytest.mark.promise(name="blocks")
def test_a_node_finds_a_file_whose_row_has_the_number_of_a_forgotten_one(
    guarded: GuardedHome, archives: Archives
) -> None:
    guarded.policy.add(entry("bad"))
    first, last, bad = wheel("wick", "1.0"), wheel("wick", "2.0"), wheel("bad", "1.0")
    record = PageRecord("wick", 1.0, sender="peer:gone")
    guarded.catalog.put_page(record, project_with(first, last)).result()
    guarded.put_page(wheel("other", "1.0"))  # The last page stays.
    for file in (first, last):
        guarded.note_download(file)
    blocked = BlockedContent(guarded.guard, archives, lambda _: False)
    assert not blocked.find_hashes()
    forget_senders(guarded.catalog, lambda _: False).result()
    guarded.note_download(bad, PUBLIC_URLS)
    guarded.note_download(last)
    assert blocked.find_hashes() == {bad.sha256}


@pytest.mark.promise(name="blocks")
def test_a_node_hides_each_form_that_a_blocked_archive_gets_later(
    guarded: GuardedHome, archives: Archives
) -> None:
    bad = wheel("bad", "1.0", files={"bad/data": noise(2**20)})
    guarded.put_page(bad)
    guarded.policy.add(entry("bad"))
    blocked = BlockedContent(guarded.guard, archives, lambda _: False)

    def served(root: CID | None) -> list[CID]:
        assert root is not None
        blocked.find_hidden()
        cids = (block.cid for block in walk(ArchiveBlockstore(archives), root))
        return [cid for cid in cids if blocked.reason(cid) is None]

    # The catalog has the root before the store has the nodes below it.
    root = str(standard_layout(bad.content).cid)
    guarded.catalog.put_archive(ArchiveRecord(bad.sha256, bad.filename, 1, root, "", 1)).result()
    blocked.find_hidden()
    archive = archives.add(put(archives.files, bad.content, bad.filename).sha256, split=False)
    assert served(archive.root) == []
    archives.add(put(archives.files, OLD.content, OLD.filename).sha256)
    assert served(archives.split(archive).recipe) == []
    assert served(alias := archives.member_cid(archive)) == []
    guarded.policy.add(entry("bad", Action.UNBLOCK, at=2.0))
    assert alias in served(alias)


@pytest.mark.promise(name="blocks")
def test_a_node_hides_malware_once_its_name_is_public_again(
    guarded: GuardedHome, archives: Archives
) -> None:
    guarded.join_team(malicious={"lamp": [record("MAL-1", "lamp", "1.0")]})
    blocked = BlockedContent(guarded.guard, archives, lambda _: False, guarded.routes)
    for source in (PRIVATE, DEFAULT_SOURCE):
        guarded.state.set_route("lamp", source)
        blocked.find_hidden()
        assert bool(blocked.reason(CID.of(OLD.content))) == (source == DEFAULT_SOURCE)


@pytest.mark.promise(name="blocks")
def test_a_pattern_covers_the_projects_after_the_first_list_of_pages(
    guarded: GuardedHome, archives: Archives, monkeypatch: pytest.MonkeyPatch
) -> None:
    page_names = guarded.catalog.page_names
    monkeypatch.setattr(guarded.catalog, "page_names", lambda after="": page_names(after)[:1])
    guarded.put_page(file := wheel("torchevil", "1.0"))
    guarded.join_team(rule_entries=[RuleEntry(Action.BLOCK, Subject("torch*"), "denied", "", 1)])
    assert blocked_hashes(guarded, archives) == {file.sha256}


@pytest.mark.parametrize("change", ["download", "block"])
def test_one_change_costs_a_node_the_same_with_more_blocks(
    guarded: GuardedHome, archives: Archives, change: str
) -> None:
    blocked, counts = BlockedContent(guarded.guard, archives, lambda _: False), []

    def store(name: str, version: str) -> None:
        guarded.put_page(wheel(name, "1.0"), file := wheel(name, version))
        archives.add(put(archives.files, file.content, file.filename).sha256)
        guarded.note_download(file)

    for name, more in (("one", 1), ("two", 5)):
        for number in range(more):
            store(f"{name}{number}", "0.9")
            guarded.policy.add(entry(f"{name}{number}==0.9"))
        store(name, "2.0")
        blocked.find_hidden()
        if change == "download":
            store(f"{name}0", "2.0")
        else:
            guarded.policy.add(entry(f"{name}==2.0"))
        with rows_read(ReadPool, "all") as rows:
            blocked.find_hidden()
        counts.append(len(rows))
    assert counts[0] == counts[1]


def test_a_blocked_name_on_an_extra_index_gives_way_to_a_later_page_of_upstream(
    guarded: GuardedHome, archives: Archives
) -> None:
    desk = wheel("desk", "1.0")
    guarded.put_page(replace(desk, filename="bad-1.0-py3-none-any.whl"), index=EXTRA)
    guarded.policy.add(entry("bad"))
    assert blocked_hashes(guarded, archives) == {desk.sha256}
    guarded.put_page(desk)
    assert blocked_hashes(guarded, archives) == set()
