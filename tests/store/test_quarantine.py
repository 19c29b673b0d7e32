"""What begins and ends a quarantine, and which files it covers afterwards."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from tests.features.guard.guarded_home import EXTRA, OLD, UPSTREAM, YOUNG, GuardedHome, project_with
from tests.lib.stand_ins import raising
from tests.lib.wheels import wheel

from dpip.base.errors import DiskFull
from dpip.cache.pages.quarantines import update_quarantine
from dpip.simple.client import Fetched
from dpip.simple.model import Project
from dpip.simple.page import Validators
from dpip.store.catalog.records import PageRecord
from dpip.store.catalog.tombstones import YANK_REASON
from dpip.store.quarantine import Quarantine, QuarantinedFile, with_report_of_team
from dpip.store.state.quarantine_table import Quarantines

BAD, OTHER = "a" * 64, "b" * 64
FILE = QuarantinedFile("lamp-1.tar.gz", BAD, "url")
ACTIVE = Quarantine("upstream", "lamp", "malware", since=10, files=(FILE,))


@pytest.mark.parametrize(
    ("listed", "by_hash", "by_name"),
    [
        ({}, True, True),
        ({FILE.filename: OTHER}, True, False),
        ({FILE.filename: BAD}, False, False),
        ({FILE.filename: ""}, False, False),
    ],
)
def test_a_file_stays_covered_unless_the_index_lists_it_again(
    listed: dict[str, str], by_hash: bool, by_name: bool
) -> None:
    ended = ACTIVE.ended(listed, 20)
    assert (ended.covers(sha256=BAD), ended.covers(FILE.filename)) == (by_hash, by_name)
    assert not ended.covers("lamp-2.tar.gz")
    assert not ended.covers(FILE.filename, OTHER)


@pytest.mark.parametrize(
    ("own", "reported", "is_active", "has_file"),
    [
        ({}, {}, True, True),
        ({}, {"ended_at": 20}, False, False),
        ({"origin": UPSTREAM}, {"ended_at": 20}, True, True),
        ({"since": 30}, {"ended_at": 20}, True, True),
        ({"ended_at": 20}, {"since": 20}, False, True),
        ({"ended_at": 20}, {"since": 21}, True, True),
    ],
)
def test_a_team_ends_only_the_quarantine_that_it_has_reported(
    own: dict[str, Any], reported: dict[str, Any], is_active: bool, has_file: bool
) -> None:
    merged = with_report_of_team(replace(ACTIVE, **own), replace(ACTIVE, files=(), **reported))
    assert (merged.is_active, FILE in merged.files) == (is_active, has_file)


@pytest.mark.parametrize(
    ("page", "record", "is_stale", "still_refused"),
    [
        pytest.param({}, {}, False, [YOUNG], id="the index"),
        pytest.param({}, {"origin": EXTRA}, False, [OLD, YOUNG], id="another index"),
        pytest.param({}, {}, True, None, id="stale"),
        pytest.param({"files": ()}, {}, False, None, id="empty"),
        pytest.param({"last_serial": 4}, {}, False, None, id="older serial"),
        pytest.param(
            {}, {"sender": "peer", "origin": "", "confirmed_at": 9}, False, None, id="older copy"
        ),
    ],
)
def test_which_page_ends_a_quarantine(
    tmp_path: Path,
    page: dict[str, Any],
    record: dict[str, Any],
    is_stale: bool,
    still_refused: list[object] | None,
) -> None:
    with GuardedHome(tmp_path) as home:
        closed = Project("lamp", status="quarantined", last_serial=5)
        update_quarantine(
            home.catalog,
            PageRecord("lamp", 10, status="quarantined", origin=UPSTREAM),
            closed,
            Fetched(closed, Validators(), decoded=closed),
        )
        later = dataclasses.replace(project_with(OLD), **{"last_serial": 6, **page})
        update_quarantine(
            home.catalog,
            PageRecord("lamp", 20, origin=UPSTREAM)._replace(**record),
            later,
            Fetched(later, Validators(), decoded=later, stale=is_stale),
        )
        (saved,) = Quarantines(home.state).in_force
        assert saved.is_active == (still_refused is None)
        assert [each for each in (OLD, YOUNG) if home.refuses(each)] == (
            still_refused or [OLD, YOUNG]
        )


@pytest.mark.parametrize("retry", [Quarantines.flush, Quarantines.reload])
def test_a_quarantine_holds_on_a_full_disk_and_is_saved_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, retry: Callable[[Quarantines], None]
) -> None:
    with GuardedHome(tmp_path) as home:
        home.quarantine(wheel("wick", "1"))
        home.quarantine(OLD, index=EXTRA)
        with monkeypatch.context() as patch:
            patch.setattr(home.state, "even_if_full", raising(DiskFull("no space")))
            home.quarantine(OLD)
            home.quarantines.reload()
            assert home.refuses(OLD)
        retry(home.quarantines)
        assert len(Quarantines(home.state).in_force) == 3


def test_extra_indexes_cannot_crowd_out_a_quarantine_of_upstream(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.store.state.quarantine_table.MAX_OF_EXTRA_INDEXES", 0)
    with GuardedHome(tmp_path) as home:
        home.quarantine(OLD)
        home.quarantine(OLD, index=EXTRA)
        assert [each.source for each in home.quarantines.in_force] == ["upstream"]


CLOSED, OPEN = Project("lamp", status="quarantined"), project_with(OLD)


def is_active_after(
    home: GuardedHome, page: Project, of_index: Project | None, sender: str = ""
) -> bool:
    """Receive a page. It differs from that `of_index` where a followed index has changed it."""
    record = PageRecord("lamp", 10, status=page.status, origin=UPSTREAM, sender=sender)
    update_quarantine(home.catalog, record, page, Fetched(page, Validators(), decoded=of_index))
    return any(each.is_active for each in home.quarantines.of_project("lamp"))


def test_a_followed_index_ends_only_its_own_quarantine(tmp_path: Path) -> None:
    with GuardedHome(tmp_path) as home:
        assert is_active_after(home, CLOSED, OPEN)
        assert not is_active_after(home, OPEN, None)
        assert is_active_after(home, CLOSED, CLOSED)
        assert is_active_after(home, CLOSED, None)
        assert is_active_after(home, OPEN, None)


def test_a_peer_cannot_make_a_quarantine_last_for_ever(tmp_path: Path) -> None:
    with GuardedHome(tmp_path) as home:
        assert is_active_after(home, dataclasses.replace(CLOSED, last_serial=2**40), None, "peer")
        assert not is_active_after(home, OPEN, dataclasses.replace(OPEN, last_serial=6))


def test_the_kept_files_of_a_team_server_do_not_end_a_quarantine(tmp_path: Path) -> None:
    kept = Project("lamp", (replace(OPEN.files[0], yanked=YANK_REASON),))
    with GuardedHome(tmp_path) as home:
        assert is_active_after(home, CLOSED, CLOSED)
        assert is_active_after(home, kept, None, "server")
        assert not is_active_after(home, OPEN, None, "server")


def test_a_file_counts_as_listed_by_a_real_hash_and_only_if_a_page_had_it() -> None:
    more = [QuarantinedFile("by-url.zip", OTHER, ""), QuarantinedFile("no-hash.zip", "", "url")]
    quarantine = ACTIVE.with_files(more)
    assert [each for each in (BAD, OTHER, "") if quarantine.has_listed(sha256=each)] == [BAD]
    assert ACTIVE.with_files([QuarantinedFile("a" * 10**5, "", "")]) == ACTIVE
