"""A change shows in the very next answer, and costs nothing for the pages that it is not about."""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from typing import TYPE_CHECKING

import pytest
from tests.features.guard.guarded_home import OLD, YOUNG, GuardedHome, entry
from tests.features.guard.records import aged, command, record, wait_for_feeds
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.stand_ins import recorded_calls
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, wheel

from dpip.base.handlers.turns import Turns
from dpip.features.guard.rules import DAY, Action, NoticeKind
from dpip.features.guard.serving import pages
from dpip.features.guard.serving.pages import WithheldFiles
from dpip.simple.model import File, Project
from dpip.simple.page import Page, PageRequest
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import PageRecord

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.lib.nodes import LocalNode

SIZES = [50, 5000]
OTHER = wheel("other", "1.0")


def lamps(count: int) -> list[Archive]:
    """Return so many files of lamp. The last two are OLD and YOUNG."""
    older = (Archive(f"lamp-0.{number}.zip", b"%d" % number) for number in range(count - 2))
    return [*(aged(archive, 100) for archive in older), OLD, YOUNG]


def filtered(home: GuardedHome, withheld: WithheldFiles) -> Page:
    content = home.catalog.content("lamp")
    assert content is not None
    return asyncio.run(withheld.apply(Page("lamp", content), PageRequest("lamp")))


def lock(home: GuardedHome, *archives: Archive) -> None:
    home.policy.locked = frozenset(archive.sha256 for archive in archives)
    home.policy.reload()


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("cooldown", [0, 3 * DAY])
def test_a_page_is_decoded_again_only_for_rules_that_concern_it(
    guarded: GuardedHome, monkeypatch: pytest.MonkeyPatch, size: int, cooldown: float
) -> None:
    guarded.put_page(*lamps(size))
    guarded.join_team(cooldown=cooldown)
    withheld, an_hour_later = WithheldFiles(guarded.guards), time.time() + 3600
    first = filtered(guarded, withheld)
    about_others: list[Callable[[], object]] = [
        lambda: guarded.policy.add(entry("other==1.0")),
        lambda: guarded.policy.add(entry(OTHER.sha256)),
        lambda: guarded.policy.add(entry(OTHER.sha256, Action.UNBLOCK, at=2)),
        lambda: guarded.quarantine(OTHER),
        lambda: guarded.join_team(cooldown=cooldown, malicious={"x": [record("MAL-1", "x", "1")]}),
        lambda: lock(guarded, OTHER, OLD),
        lambda: monkeypatch.setattr(time, "time", lambda: an_hour_later),
    ]
    with recorded_calls(pages, "listed_files") as decoded:
        for change in about_others:
            change()
            assert filtered(guarded, withheld).content.version == first.content.version
        assert decoded == []

        guarded.policy.add(entry(OLD.sha256))
        for _ in range(2):
            assert "lamp 1.0 (blocked)" in filtered(guarded, withheld).withheld
        assert len(decoded) == 1
        guarded.policy.add(entry(OLD.sha256, Action.UNBLOCK, at=2))
        assert filtered(guarded, withheld).withheld == first.withheld


def test_a_blocked_hash_is_found_on_a_page_that_the_catalog_no_longer_has(
    guarded: GuardedHome,
) -> None:
    content = guarded.catalog.content("lamp")
    assert content is not None
    guarded.put_page(YOUNG)
    guarded.policy.add(entry(OLD.sha256))
    applying = WithheldFiles(guarded.guards).apply(Page("lamp", content), PageRequest("lamp"))
    assert asyncio.run(applying).withheld == ("lamp 1.0 (blocked)",)


def test_a_cooldown_follows_the_clock_in_both_directions(
    guarded: GuardedHome, monkeypatch: pytest.MonkeyPatch
) -> None:
    guarded.join_team(cooldown=3 * DAY)
    withheld, today = WithheldFiles(guarded.guards), time.time()
    for days, expected in ((0, 1), (2, 0), (0, 1)):
        monkeypatch.setattr(time, "time", lambda now=today + days * DAY: now)
        assert len(filtered(guarded, withheld).withheld) == expected


@pytest.mark.parametrize("size", SIZES)
def test_downloads_and_alarms_do_not_decode_the_page(guarded: GuardedHome, size: int) -> None:
    guarded.put_page(*lamps(size))
    guarded.join_team(cooldown=3 * DAY)
    with recorded_calls(Catalog, "project") as decoded:
        assert asyncio.run(guarded.guard.cooldown_of(YOUNG.filename))
        assert asyncio.run(guarded.guard.cooldown_of(OLD.filename)) is None
        assert guarded.guard.alarms("lamp") == []
    assert decoded == []


def test_all_files_of_a_snapshot_count_as_old_if_one_is_downloaded_first(
    guarded: GuardedHome,
) -> None:
    files = tuple(File(f"desk-{n}.zip", f"ipfs://{n}", {"sha256": n * 64}) for n in "12")
    guarded.catalog.put_page(PageRecord("desk", time.time()), Project("desk", files)).result()
    guarded.join_team(cooldown=3 * DAY)
    for file in files:
        notice = asyncio.run(guarded.guard.cooldown_of(file.filename))
        assert notice is not None
        assert notice.kind is NoticeKind.AGE_UNKNOWN
    assert [alarm.kind for alarm in guarded.guard.alarms("desk")] == [NoticeKind.AGE_UNKNOWN]


@contextlib.contextmanager
def server(folder: Path, size: int, **environ: str) -> Iterator[LocalNode]:
    """Yield a node with a cooldown, which has the page of lamp ready in memory."""
    with FixtureIndex() as index:
        index.add("lamp", *lamps(size))
        with node(
            folder / "home", "--index-url", index.url, DPIP_COOLDOWN="3d", **environ
        ) as running:
            wait_for_feeds(running)
            assert newest(running) == "1.0"
            yield running


def newest(running: LocalNode, name: str = "lamp") -> str:
    """Return the version of the last file on a page. It is asked for once, and queues only once."""
    with recorded_calls(Turns, "take_while_connected") as turns:
        files = running.ask(f"/simple/{name}/", Accept_Encoding="identity").json()["files"]
    assert len(turns) <= (len(files) > min(SIZES))
    return str(files[-1]["filename"].removesuffix(".zip").split("-")[1])


@pytest.mark.process
@pytest.mark.parametrize("size", SIZES)
class TestTheNextAnswer:
    def test_a_block_and_its_end(self, tmp_path: Path, size: int) -> None:
        with server(tmp_path, size) as running:
            for subject in ("lamp==1.0", OLD.sha256):
                command(running.home, "block", subject, "--why", "it steals")
                assert newest(running) == f"0.{size - 3}"
                command(running.home, "block", "--undo", subject)
                assert newest(running) == "1.0"

    def test_a_record_of_a_feed(self, tmp_path: Path, size: int) -> None:
        feed = tmp_path / "feed.json"
        feed.write_text(json.dumps(record("MAL-1", "other", "1.0")))
        with server(tmp_path, size, DPIP_OSV_FEEDS=str(feed)) as running:
            feed.write_text(json.dumps(record("MAL-2", "lamp", "1.0")))
            with pytest.MonkeyPatch.context() as monkeypatch:
                monkeypatch.setenv("DPIP_OSV_FEEDS", str(feed))
                command(running.home, "rules", "osv", "update")
            assert newest(running) == f"0.{size - 3}"

    def test_the_end_of_a_cooldown(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
    ) -> None:
        with server(tmp_path, size) as running:
            real = time.time
            monkeypatch.setattr(time, "time", lambda: real() + 2 * DAY)
            assert newest(running) == "2.0"

    def test_a_changed_route(self, tmp_path: Path, size: int) -> None:
        with server(tmp_path, size) as running, FixtureIndex() as company:
            company.add("lamp", aged(wheel("lamp", "7.0"), 30))
            command(running.home, "rules", "route", "set", "lamp", company.url)
            assert newest(running) == "7.0"

    def test_an_upload(self, tmp_path: Path, size: int) -> None:
        with server(tmp_path, size) as running:
            secret = token(running)
            command(running.home, "private", "extend", "lamp")
            for version in ("1.0+acme1", "1.0+acme2"):
                assert upload(running, secret, wheel("lamp", version))[0] == 200
                assert newest(running) == version

    def test_a_revoked_token(self, tmp_path: Path, size: int) -> None:
        with server(tmp_path, size, DPIP_PRIVATE_READERS="") as running:
            secret = token(running)
            command(running.home, "private", "extend", "lamp")
            assert upload(running, secret, wheel("lamp", "1.0+acme1"))[0] == 200
            bearer = f"Bearer {secret}"
            assert b"acme1" in running.ask("/simple/lamp/", Authorization=bearer).body
            command(running.home, "private", "token", "remove", "ci")
            assert running.ask("/simple/lamp/", Authorization=bearer).status == 401
