from __future__ import annotations

import asyncio
import threading
from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs
from tests.cache.homes import Mirror
from tests.features.mirror.follower import Follower
from tests.lib.stand_ins import recorded_calls, returning

from dpip.base.errors import DiskFull
from dpip.cache.pages.storing import store_page
from dpip.features.mirror.mirrored_pages import MirroredPages
from dpip.features.mirror.rules.config import parse_config
from dpip.features.mirror.rules.scope import MirrorScope
from dpip.features.mirror.sync.due import DISTRUST_AFTER, MAX_OLDER_ANSWERS
from dpip.features.mirror.sync.listed_files import missing_files
from dpip.features.mirror.sync.plan import apply_changed_rules
from dpip.features.mirror.sync.queue import coverage
from dpip.features.mirror.sync.sync import Sync
from dpip.simple.model import Project
from dpip.simple.repository import AccessDenied, ProjectNotFound, UpstreamUnavailable
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import PageRecord


@pytest.fixture
def follower(mirror: Mirror) -> Follower:
    return Follower(mirror)


def test_second_sync_requests_nothing(follower: Follower) -> None:
    for number, name in enumerate(["a", "b", "c"], start=1):
        follower.release(name, "1.0", number)
    done = follower.sync()
    assert (done.done, done.files) == (3, 3)
    covered = coverage(follower.mirror.catalog)
    assert covered.complete
    assert (covered.projects, covered.files, covered.stored, covered.serial) == (3, 3, 3, 3)
    asked = follower.mirror.index.asked.copy()
    follower.sync()
    asked["/"] += 1
    assert follower.mirror.index.asked == asked


@pytest.mark.parametrize("names", ["a", "ab"])
def test_a_serial_that_never_changes_hides_no_release(follower: Follower, names: str) -> None:
    """Pulp has the same one for all projects."""
    for version in ("1.0", "2.0"):
        for name in names:
            follower.release(name, version, 10**9)
        assert follower.sync().files == len(names)


def test_a_serial_that_was_too_high_does_not_stop_a_project_for_good(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 10**6)
    follower.sync()
    follower.release("b", "2.0", 2)
    follower.mirror.clock.time += DISTRUST_AFTER
    for _ in range(MAX_OLDER_ANSWERS):
        assert follower.sync().files == 0
        follower.mirror.clock.time += 3600
    assert follower.sync().files == 1
    assert coverage(follower.mirror.catalog).complete


def test_a_release_that_the_list_has_missed_comes_within_a_week(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 2)
    follower.sync()
    follower.release("b", "2.0", 2)
    assert follower.sync().files == 0
    follower.mirror.clock.time += DISTRUST_AFTER
    assert follower.sync().changes == ["b: added 2.0"]


def test_file_that_was_stored_just_before_a_kill_is_recorded(follower: Follower) -> None:
    follower.release("a", "1.0")
    follower.sync()
    [stored] = follower.mirror.archives
    follower.mirror.catalog.drop_archive(stored.sha256).result()
    follower.release("a", "2.0")
    assert follower.sync().files == 1
    assert coverage(follower.mirror.catalog).complete


def test_only_changed_projects_are_requested(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 2)
    follower.sync()
    follower.release("b", "2.0", 3)
    assert follower.sync().files == 1
    assert follower.mirror.index.asked["a"] == 1
    assert len(follower.listed("b")) == 2


def test_a_removed_file_is_replaced_although_its_serial_is_unchanged(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 2)
    follower.sync()
    catalog, asked = follower.mirror.catalog, follower.mirror.index.asked
    [file] = catalog.files("a")
    follower.mirror.archives.delete(file.sha256)
    catalog.drop_archive(file.sha256).result()
    assert not coverage(catalog).complete
    assert follower.sync().files == 1
    assert coverage(catalog).complete
    assert (asked["a"], asked["b"]) == (2, 1)


def test_without_serials_every_page_is_revalidated(follower: Follower) -> None:
    follower.release("a", "1.0")
    follower.sync()
    follower.release("a", "2.0")
    assert follower.sync().files == 1
    follower.mirror.clock.time += 10
    follower.sync(recheck=60)
    assert follower.mirror.index.asked["a"] == 2


def test_deleted_files_and_projects_leave_tombstones(follower: Follower) -> None:
    for version in ("1.0", "2.0"):
        follower.release("a", version, 1)
    follower.release("b", "1.0", 1)
    follower.sync()
    kept = follower.mirror.index.pages["a"].files[:1]
    follower.change("a", files=kept, last_serial=2)
    del follower.mirror.index.pages["b"]
    follower.sync()
    assert follower.listed("a") == ["a-1.0-py3-none-any.whl"]
    assert follower.gone("a") == {"a-2.0-py3-none-any.whl": "deleted"}
    assert follower.gone("b") == {"b-1.0-py3-none-any.whl": "deleted"}
    assert follower.mirror.catalog.page("b") is None
    assert coverage(follower.mirror.catalog).gone == {"deleted": 2}


def test_relisted_file_loses_its_tombstone(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("z", "1.0", 1)
    follower.sync()
    page = follower.mirror.index.pages.pop("a")
    follower.sync()
    assert follower.gone("a")
    follower.mirror.index.pages["a"] = replace(page, last_serial=9)
    follower.sync()
    assert not follower.gone("a")
    assert follower.listed("a")


def test_quarantine_and_yank(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 1)
    follower.sync()
    follower.change("a", status="quarantined", files=(), last_serial=2)
    [file] = follower.mirror.index.pages["b"].files
    follower.change("b", files=(structs.replace(file, yanked="bad"),), last_serial=3)
    follower.sync()
    page = follower.mirror.catalog.page("a")
    assert page is not None
    assert b'"quarantined"' in page.json
    assert b".whl" not in page.json
    assert follower.gone("a") == {"a-1.0-py3-none-any.whl": "quarantined"}
    [stone] = follower.mirror.catalog.tombstones("b")
    assert (stone.reason.value, stone.detail) == ("yanked", "bad")
    assert follower.listed("b")


def test_page_older_than_the_list_is_requested_again(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 1)
    index = follower.mirror.index
    original = index.fetch
    old = index.pages["a"]
    follower.release("a", "2.0", 5)
    stale = True

    async def fetch(name: str, known: Any = None) -> Any:
        fetched = await original(name, None)
        return replace(fetched, project=old) if stale and name == "a" else fetched

    index.fetch = fetch  # type: ignore[method-assign]
    done = follower.sync()
    assert (done.done, done.failed) == (1, 1)
    assert follower.listed("a") == ["a-1.0-py3-none-any.whl"]
    [late] = follower.worklist.failing(9)
    assert "older than its list" in late.problem
    stale = False
    follower.sync()
    assert len(follower.listed("a")) == 1, "its retry delay is not over"
    follower.mirror.clock.time += 2
    follower.sync()
    assert len(follower.listed("a")) == 2
    assert coverage(follower.mirror.catalog).complete


def test_empty_page_without_serial_is_refused(follower: Follower) -> None:
    follower.release("a", "1.0")
    follower.sync()
    good = follower.mirror.index.pages["a"]
    follower.mirror.index.pages["a"] = Project("a")
    for _ in range(2):
        follower.sync()
        assert follower.listed("a")
        follower.mirror.clock.time += 100
    follower.mirror.index.pages["a"] = good
    follower.sync()
    follower.mirror.index.pages["a"] = Project("a")
    for _ in range(3):
        follower.mirror.clock.time += 100
        follower.sync()
    assert not follower.listed("a")


def test_unstable_project_does_not_stop_the_sync(follower: Follower) -> None:
    for serial, name in enumerate("abcdef", start=1):
        follower.release(name, "1.0", serial)
    index = follower.mirror.index
    original = index.fetch

    async def fetch(name: str, known: Any = None) -> Any:
        if name == "c":
            raise UpstreamUnavailable("503, come back later")
        return await original(name, known)

    index.fetch = fetch  # type: ignore[method-assign]
    done = follower.sync()
    assert (done.done, done.failed) == (5, 1)
    covered = coverage(follower.mirror.catalog)
    assert not covered.complete
    assert (covered.failing, covered.late) == (1, 0)
    index.fetch = original  # type: ignore[method-assign]
    follower.mirror.clock.time += 2
    assert follower.sync().done == 1


def test_missing_file_is_reported(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.mirror.index.files.clear()
    assert follower.sync().failed == 1
    [lacking] = missing_files(follower.mirror.catalog, 9)
    assert lacking.filename == "a-1.0-py3-none-any.whl"
    assert lacking.filename in follower.worklist.failing(9)[0].problem


def test_full_disk_stops_the_sync(follower: Follower, monkeypatch: pytest.MonkeyPatch) -> None:
    follower.release("a", "1.0", 1)

    def full(*_: Any) -> Any:
        raise DiskFull("no room")

    monkeypatch.setattr(follower.mirror.archives, "put", full)
    with pytest.raises(DiskFull):
        follower.sync()
    monkeypatch.undo()
    assert follower.sync().done == 1


@pytest.mark.parametrize("has_other_project", [False, True])
def test_a_list_without_any_mirrored_project_deletes_nothing(follower, has_other_project):
    follower.release("a", "1.0", 1)
    follower.sync({"allow": ["a*"]})
    follower.mirror.index.pages.clear()
    if has_other_project:
        follower.release("b", "1.0", 1)
    for _ in range(5):
        assert follower.sync({"allow": ["a*"]}).failed == 1
        follower.mirror.clock.time += 100
    assert follower.listed("a")
    assert not coverage(follower.mirror.catalog).complete


def test_the_only_allowed_project_can_be_denied(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 1)
    follower.sync({"allow": ["a"]})
    follower.sync({"allow": ["a"], "deny": ["a"]})
    assert follower.gone("a") == {"a-1.0-py3-none-any.whl": "filtered"}


def test_changed_rules_apply_to_stored_pages(follower: Follower) -> None:
    for version in ("1.0", "2.0", "3.0"):
        follower.release("a", version, 1)
    follower.release("b", "1.0", 1)
    follower.sync()
    assert follower.sync({"allow": ["a"], "latest": 2}).files == 0
    assert follower.listed("a") == ["a-2.0-py3-none-any.whl", "a-3.0-py3-none-any.whl"]
    assert follower.gone("a") == {"a-1.0-py3-none-any.whl": "filtered"}
    assert follower.gone("b") == {"b-1.0-py3-none-any.whl": "filtered"}
    assert follower.mirror.catalog.page("b") is None
    follower.sync({"allow": ["a"], "latest": 3})
    assert len(follower.listed("a")) == 3
    assert not follower.gone("a")
    follower.sync()
    assert follower.listed("b")
    assert not follower.gone("b")


def test_new_rules_expire_no_page_that_they_have_filtered_already(follower: Follower) -> None:
    """Installs would wait for upstream and for the sync's writes, though their pages are good."""
    catalog = follower.mirror.catalog
    scope = MirrorScope(parse_config({}), {}, "new")
    for name, rules in (("a", scope), ("b", replace(scope, fingerprint="old")), ("c", None)):
        follower.release(name, "1.0")
        pages = MirroredPages(follower.mirror.index, returning(rules), catalog)
        asyncio.run(store_page(catalog, name, asyncio.run(pages.fetch(name)), now=5))
    catalog.put_absence(PageRecord("d", 5, absent=True)).result()
    asyncio.run(apply_changed_rules(catalog, scope, 6))
    records = filter(None, map(catalog.page_record, "abcd"))
    assert [record.confirmed_at for record in records] == [5, 0, 0, 0]


def test_a_sync_reads_no_page_in_the_event_loop(
    follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    follower.release("a", "1.0", 1)
    follower.sync()
    follower.change("a", files=(), last_serial=2)
    threads, project = [], Catalog.project

    def noting(catalog: Catalog, name: str) -> Project | None:
        threads.append(threading.current_thread())
        return project(catalog, name)

    monkeypatch.setattr(Catalog, "project", noting)
    assert follower.sync().changes == ["a: removed 1.0"]
    assert threading.current_thread() not in threads


def test_stricter_rules_apply_without_upstream(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("a", "2.0", 2)
    follower.sync({"allow": ["a"]})
    follower.mirror.index.down = True
    follower.sync({"allow": ["a"], "latest": 1})
    assert follower.listed("a") == ["a-2.0-py3-none-any.whl"]
    assert follower.gone("a") == {"a-1.0-py3-none-any.whl": "filtered"}


def test_exact_names_need_no_project_list(follower: Follower) -> None:
    follower.release("a", "1.0", 1)
    follower.release("b", "1.0", 1)
    follower.sync({"allow": ["a", "nobody"]})
    assert follower.mirror.index.asked["/"] == 0
    assert follower.listed("a")
    assert not follower.listed("b")


def test_closure_adds_projects_and_keeps_their_files(follower: Follower) -> None:
    for version in ("1.0", "2.0", "3.0"):
        follower.release("dep", version, 1)
    follower.release("root", "1.0", 1)
    chosen = {"dep": frozenset({"dep-1.0-py3-none-any.whl"})}
    follower.sync({"allow": ["root"], "latest": 1}, closure=chosen)
    assert follower.listed("dep") == ["dep-1.0-py3-none-any.whl"]
    assert follower.listed("root")


def test_projects_of_other_sources_are_ignored(follower: Follower) -> None:
    follower.release("acme", "1.0", 1)
    follower.release("b", "1.0", 1)
    follower.sync(own=lambda name: name != "acme")
    assert not follower.listed("acme")
    assert follower.listed("b")


def test_a_name_that_becomes_private_is_not_synced(follower: Follower) -> None:
    follower.release("acme", "1.0", 1)
    follower.release("b", "1.0", 1)
    follower.sync()
    follower.release("acme", "99.0", 2)
    asked = follower.mirror.index.asked["acme"]
    follower.sync(own=lambda name: name != "acme")
    assert follower.mirror.index.asked["acme"] == asked
    assert "acme-99.0-py3-none-any.whl" not in follower.listed("acme")


def test_page_of_another_source_does_not_count_as_stored(follower: Follower) -> None:
    catalog = follower.mirror.catalog
    record = PageRecord("a", 1.0, etag='"x"', source="http://other.invalid/")
    catalog.put_page(record, Project("a")).result()
    follower.release("a", "1.0", 1)
    follower.sync()
    assert follower.listed("a")


def test_a_new_project_whose_page_is_late_is_requested_again(
    follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def missing(name: str, *_: object) -> None:
        raise ProjectNotFound(name)

    follower.release("a", "1.0", 1)
    with monkeypatch.context() as patch:
        patch.setattr(follower.mirror.index, "fetch", missing)
        follower.sync()
    follower.mirror.clock.time += 60
    follower.sync()
    assert follower.listed("a") == ["a-1.0-py3-none-any.whl"]


@pytest.mark.parametrize("stored", [1, 6])
def test_the_stored_files_of_a_project_get_no_task(follower: Follower, stored: int) -> None:
    """Thousands of them would all run before the node's next request."""
    for number in range(stored):
        follower.release("a", f"1.{number}")
    follower.sync()
    follower.release("a", "2.0")
    with recorded_calls(Sync, "_file") as tasks:
        assert follower.sync().files == 1
    assert len(tasks) == 1


@pytest.mark.parametrize("is_hidden", [False, True])
def test_only_a_hidden_project_gets_the_advice_to_deny_it(
    follower: Follower, monkeypatch: pytest.MonkeyPatch, *, is_hidden: bool
) -> None:
    follower.release("a", "1.0", 1)
    refusal = AccessDenied("the index refuses", status=404)
    refusal.is_hidden = is_hidden

    async def refuse(*_: Any) -> Any:
        raise refusal

    monkeypatch.setattr(follower.mirror.index, "fetch", refuse)
    assert follower.sync().failed == 1
    assert ("`deny`" in follower.worklist.failing(9)[0].problem) == is_hidden
