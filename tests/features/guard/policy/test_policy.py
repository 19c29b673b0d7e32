"""Which blocks and cooldowns are in force, and for which files."""

from __future__ import annotations

import asyncio
import hashlib
import json
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.features.guard.guarded_home import (
    ACME,
    EXTRA,
    OLD,
    UPSTREAM,
    YOUNG,
    GuardedHome,
    entry,
    url_of,
)
from tests.features.guard.records import record
from tests.lib.wheels import wheel

from dpip.base.http.transport import Transport
from dpip.features.guard.feeds import feeds
from dpip.features.guard.feeds.advisories import copy_of
from dpip.features.guard.policy.first_seen import first_seen
from dpip.features.guard.policy.in_force import rules_in_force
from dpip.features.guard.policy.policy import GuardPolicy
from dpip.features.guard.rules import (
    DAY,
    Action,
    ListedFile,
    NoticeKind,
    PackageBlocked,
    listed_files,
)
from dpip.features.team.stored_rules import Teams
from dpip.settings import Settings
from dpip.simple.model import File, Project
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE
from dpip.store.catalog.quarantine_keys import location_digest
from dpip.store.catalog.records import PageRecord
from dpip.store.feed_times import last_fetch
from dpip.store.quarantine import Quarantine, QuarantinedFile

FRIEND, STRANGER = f"orn:koi-net.node:friend+{'a' * 64}", f"orn:koi-net.node:friend+{'b' * 64}"


def in_cooldown(home: GuardedHome, name: str = "lamp") -> list[str]:
    return [each.version for each in home.guard.decisions(name) if each.kind is NoticeKind.COOLDOWN]


@pytest.mark.parametrize(
    "subject", ["LAMP==2", "lamp>1", YOUNG.sha256.upper()], ids=["version", "range", "hash"]
)
def test_a_block_holds_at_once_under_any_name_and_until_it_is_lifted(
    guarded: GuardedHome, subject: str
) -> None:
    assert not guarded.refuses(YOUNG)
    guarded.policy.add(entry(subject))
    guarded.policy.add(entry(subject, Action.ALLOW, until=time.time() + DAY))
    assert [each.filename for each in guarded.guard.decisions("lamp")] == [YOUNG.filename]
    for index in ("", EXTRA):
        assert guarded.refuses(YOUNG, index)
        assert guarded.refuses(replace(YOUNG, filename="other-1.0.tar.gz"), index)
        assert not guarded.refuses(OLD, index)
    guarded.guards.check_filename(OLD.filename, "", (), "")
    with pytest.raises(PackageBlocked):
        guarded.guards.check_filename(YOUNG.filename, "", (), "")
    guarded.policy.add(entry(subject, Action.UNBLOCK))
    assert not guarded.refuses(YOUNG)
    assert not guarded.policy.has_rules


@pytest.mark.parametrize("subject", ["Oil_Lamp", "oil.lamp==1", "oil_lamp<2"])
def test_a_block_holds_for_a_file_that_no_page_lists(guarded: GuardedHome, subject: str) -> None:
    archive = wheel("oil_lamp", "1.0+cpu")
    guarded.policy.add(entry(subject))
    assert guarded.refuses(archive)
    with pytest.raises(PackageBlocked):
        guarded.guards.check_filename("Oil.Lamp-1.0.tar.gz", "", (), "")
    guarded.note_download(archive, EXTRA)
    assert guarded.refuses(replace(archive, filename="other-1.0.tar.gz"))


@pytest.mark.parametrize(
    ("issuer", "public", "private"),
    [("", True, True), (FRIEND, True, False), (STRANGER, False, False)],
    ids=["owner", "trusted", "stranger"],
)
def test_whose_blocks_count(tmp_path: Path, issuer: str, public: bool, private: bool) -> None:
    with GuardedHome(tmp_path, trusted_nodes=(FRIEND,)) as home:
        home.put_page(ACME)
        home.policy.add(entry("lamp", issuer=issuer))
        home.policy.add(entry("acme", issuer=issuer))
        assert (home.refuses(OLD), home.refuses(ACME)) == (public, private)


def test_a_block_is_lifted_only_by_a_later_word_of_its_issuer(tmp_path: Path) -> None:
    with GuardedHome(tmp_path, trusted_nodes=(FRIEND,)) as home:
        home.policy.add(entry("lamp==1.0", issuer=FRIEND, at=2))
        home.policy.add(entry("lamp==1.0", Action.UNBLOCK, issuer=FRIEND, at=1))
        home.policy.add(entry("lamp==2.0"))
        home.policy.add(entry("lamp==2.0", Action.UNBLOCK, issuer=FRIEND, at=3))
        assert (home.refuses(OLD), home.refuses(YOUNG)) == (True, True)


def test_a_member_cannot_lift_a_block_of_its_team(guarded: GuardedHome) -> None:
    guarded.put_page(ACME)
    guarded.join_team(rule_entries=[entry("acme")])
    guarded.policy.add(entry("acme", Action.UNBLOCK, at=2))
    assert guarded.refuses(ACME)


def test_the_malware_of_a_team_concerns_public_names_only(guarded: GuardedHome) -> None:
    guarded.put_page(ACME)
    guarded.join_team(malicious={name: [record("MAL-1", name)] for name in ("lamp", "acme")})
    assert (guarded.refuses(OLD), guarded.refuses(ACME)) == (True, False)
    assert "lamp" in guarded.policy.with_malware()


@pytest.mark.parametrize(("source", "is_taken"), [(DEFAULT_SOURCE, True), (EXTRA, False)])
def test_a_team_shares_only_the_quarantines_of_upstream(
    guarded: GuardedHome, source: str, is_taken: bool
) -> None:
    guarded.quarantine(wheel("wick", "1.0"), index=EXTRA)
    guarded.join_team(quarantines=[Quarantine(source, "lamp", "malware", 1.0)])
    assert bool(guarded.quarantines.of_project("lamp")) == is_taken
    assert bool(guarded.policy.quarantines_for_team()) == is_taken


@pytest.mark.parametrize(
    ("own", "of_team", "versions"),
    [
        ({"cooldown": "3d"}, {}, ["2.0"]),
        ({}, {"cooldown": 3 * DAY}, ["2.0"]),
        ({"cooldown": "3d"}, {"cooldown": 40 * DAY}, ["1.0", "2.0"]),
        ({"cooldown": "3d", "cooldown_exceptions": ("La*",)}, {}, []),
        ({"cooldown": "3d", "cooldown_exceptions": ("https://INDEX.example/simple",)}, {}, []),
        ({"cooldown": "3d", "cooldown_exceptions": (EXTRA, "la")}, {}, ["2.0"]),
        ({"cooldown_exceptions": ("lamp",)}, {"cooldown": 3 * DAY}, ["2.0"]),
        ({"cooldown": "3d"}, {"cooldown_exceptions": ("lamp",)}, ["2.0"]),
    ],
)
def test_the_stricter_cooldown_holds(
    tmp_path: Path, own: dict[str, Any], of_team: dict[str, Any], versions: list[str]
) -> None:
    with GuardedHome(tmp_path, **own) as home:
        home.put_page(ACME)
        home.join_team(**of_team)
        assert (in_cooldown(home), in_cooldown(home, "acme")) == (versions, [])
        assert bool(asyncio.run(home.guard.cooldown_of(YOUNG.filename))) == bool(versions)


@pytest.mark.parametrize(
    ("subject", "days", "versions"),
    [("lamp==2.0", 1, []), ("lamp==2.0", -1, ["2.0"]), ("lamp==3.0", 1, ["2.0"])],
)
def test_an_allowance_is_for_its_version_and_its_time(
    guarded: GuardedHome, subject: str, days: int, versions: list[str]
) -> None:
    guarded.join_team(cooldown=3 * DAY)
    assert asyncio.run(guarded.guard.cooldown_of(YOUNG.filename))
    guarded.policy.add(entry(subject, Action.ALLOW, until=time.time() + days * DAY))
    assert in_cooldown(guarded) == versions
    assert bool(asyncio.run(guarded.guard.cooldown_of(YOUNG.filename))) == bool(versions)


def test_without_upload_times_new_and_replaced_files_are_young(guarded: GuardedHome) -> None:
    def undated(version: str, size: int = 0) -> Any:
        return replace(wheel("wick", version, size=size), upload_time="")

    guarded.join_team(cooldown=3 * DAY)
    dated = replace(wheel("wick", "0"), upload_time=OLD.upload_time)
    guarded.put_page(dated, undated("1"), undated("2"))
    assert in_cooldown(guarded, "wick") == ["1", "2"]
    assert "cooldown_exceptions" in guarded.guard.decisions("wick")[0].message
    later = time.time() + 4 * DAY
    with patch("time.time", lambda: later):
        assert in_cooldown(guarded, "wick") == []
        guarded.put_page(dated, undated("1"), undated("2", size=9), undated("3"))
        assert in_cooldown(guarded, "wick") == ["2", "3"]


def test_an_invalid_upload_time_is_none(guarded: GuardedHome) -> None:
    guarded.join_team(cooldown=3 * DAY)
    guarded.put_page(replace(wheel("wick", "1"), upload_time="yesterday"))
    assert in_cooldown(guarded, "wick") == ["1"]


@pytest.mark.parametrize(
    ("settings", "forbids"),
    [
        ({}, False),
        ({"cooldown": "1d"}, True),
        ({"osv_feeds": ("https://feed.example/all.zip",)}, True),
        ({"team": "invitation"}, True),
    ],
)
def test_settings_that_forbid_a_bypass(
    guarded: GuardedHome, settings: dict[str, Any], forbids: bool
) -> None:
    guarded.state.remove_route("acme")
    loaded = Settings(home=guarded.home.root, **settings)
    assert rules_in_force(loaded).forbids_bypass == forbids
    assert GuardPolicy(loaded, guarded.state).has_rules == forbids


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda home: home.policy.add(entry("lamp")), id="block"),
        pytest.param(lambda home: home.quarantine(OLD), id="quarantine"),
        pytest.param(lambda home: home.join_team(), id="team"),
        pytest.param(lambda home: home.state.set_route("wick", EXTRA), id="route"),
        pytest.param(lambda home: home.home.mirror_config.touch(), id="mirror"),
        pytest.param(lambda home: home.home.cache_mark.touch(), id="server"),
    ],
)
def test_state_that_forbids_a_bypass(
    guarded: GuardedHome, change: Callable[[GuardedHome], object]
) -> None:
    guarded.state.remove_route("acme")
    change(guarded)
    assert rules_in_force(guarded.policy.settings).forbids_bypass


def test_a_quarantine_follows_its_files_to_other_indexes_and_spares_namesakes(
    guarded: GuardedHome,
) -> None:
    namesake = wheel("lamp", "3.0")
    guarded.put_page(OLD, namesake, index=EXTRA)
    guarded.quarantine(OLD)
    assert (
        guarded.refuses(YOUNG),
        guarded.refuses(OLD, EXTRA),
        guarded.refuses(namesake, EXTRA),
    ) == (True, True, False)
    guarded.quarantine(OLD, ended_at=2)
    assert (guarded.refuses(OLD), guarded.refuses(YOUNG)) == (True, False)


def test_an_extra_index_quarantines_only_its_own_files(guarded: GuardedHome) -> None:
    own = wheel("lamp", "3.0")
    guarded.put_page(OLD, own, index=EXTRA)
    guarded.note_download(OLD)
    guarded.note_download(own, EXTRA)
    guarded.quarantine(OLD, own, index=EXTRA)
    assert (guarded.refuses(own), guarded.refuses(OLD), guarded.refuses(OLD, EXTRA)) == (
        True,
        False,
        True,
    )


@pytest.mark.parametrize(
    ("by", "host", "indexes", "is_refused"),
    [
        ("", UPSTREAM, [EXTRA], True),
        ("", EXTRA, [UPSTREAM, EXTRA], False),
        ("", "https://cdn.example/", [UPSTREAM, EXTRA], True),
        ("", "https://cdn.example/", [EXTRA], False),
        (EXTRA, EXTRA, [], True),
        (EXTRA, UPSTREAM, [EXTRA], False),
        (EXTRA, "https://cdn.example/", [EXTRA], True),
        (EXTRA, "https://cdn.example/", [UPSTREAM, EXTRA], False),
    ],
)
def test_which_urls_a_quarantine_covers(
    guarded: GuardedHome, by: str, host: str, indexes: list[str], is_refused: bool
) -> None:
    guarded.quarantine(OLD, index=by)
    assert (
        bool(
            guarded.guards.url_quarantines.of_url("lamp", OLD.filename, url_of(OLD, host), indexes)
        )
        == is_refused
    )


def test_an_exception_for_upstream_is_none_for_a_routed_name(tmp_path: Path) -> None:
    with GuardedHome(tmp_path, cooldown="3d", cooldown_exceptions=(UPSTREAM,)) as home:
        home.state.set_route("wick", EXTRA)
        assert [home.guard.rules(name).cooldown for name in ("lamp", "wick")] == [0, 3 * DAY]


def test_the_age_of_a_file_outlasts_the_catalog(guarded: GuardedHome, tmp_path: Path) -> None:
    emptied = guarded.catalog
    emptied.put_page(PageRecord("lamp", 1.0), Project("lamp")).result()
    first = [ListedFile("old", OLD.sha256), ListedFile("hashed later", "url-1")]
    with patch("time.time", lambda: 5.0):
        assert first_seen(tmp_path, emptied, "lamp", first) == {"old": 5.0, "hashed later": 5.0}
    later = [
        ListedFile("old", "url-2"),
        ListedFile("hashed later", ACME.sha256),
        ListedFile("new", YOUNG.sha256),
    ]
    with patch("time.time", lambda: 9.0):
        seen = first_seen(tmp_path, emptied, "lamp", later)
        assert seen == {"old": 5.0, "hashed later": 5.0, "new": 9.0}
        replaced = first_seen(tmp_path, emptied, "lamp", [ListedFile("old", "0" * 64)])
        assert replaced["old"] == 9.0


def test_a_file_that_is_recorded_without_a_time_stays_old(guarded: GuardedHome) -> None:
    undated = replace(wheel("wick", "1"), upload_time="")
    guarded.policy.first_seen.mkdir(parents=True)
    record = guarded.policy.first_seen / hashlib.sha256(b"wick ").hexdigest()
    record.write_text(json.dumps({undated.filename: [undated.sha256, None]}))
    guarded.join_team(cooldown=3 * DAY)
    guarded.put_page(undated)
    assert in_cooldown(guarded, "wick") == []
    assert guarded.guard.of_unknown_age("wick") == [undated.filename]
    assert [alarm.kind for alarm in guarded.guard.alarms("wick")] == ["age-unknown"]


def test_the_first_files_of_a_snapshot_count_as_old(guarded: GuardedHome, tmp_path: Path) -> None:
    page = Project("wick", (File("wick-1.tar.gz", "ipfs://bafy/wick-1.tar.gz"),))
    guarded.catalog.put_page(PageRecord("wick", time.time()), page).result()
    assert first_seen(tmp_path, guarded.catalog, "wick", listed_files(page)) == {}


def test_a_quarantine_of_another_process_holds_after_a_reload(guarded: GuardedHome) -> None:
    policy = GuardPolicy(guarded.policy.settings, guarded.state)
    guarded.quarantine(OLD)
    policy.reload()
    assert policy.has_blocks


def test_upstream_cannot_quarantine_a_private_project(guarded: GuardedHome) -> None:
    guarded.put_page(ACME)
    guarded.note_download(ACME)
    guarded.quarantine(ACME)
    guarded.quarantine(ACME, index=EXTRA)
    assert not guarded.refuses(ACME)


def test_a_blocked_hash_is_found_by_its_name_on_an_extra_index(guarded: GuardedHome) -> None:
    wick = wheel("wick", "1.0")
    guarded.put_page(wick, index=EXTRA)
    guarded.policy.add(entry(wick.sha256))
    with pytest.raises(PackageBlocked):
        guarded.guards.check_filename(wick.filename, "", (), "")


def test_a_name_that_only_an_extra_index_has_may_be_a_secret(guarded: GuardedHome) -> None:
    for name in ("lamp", "wick", "numpy"):
        guarded.put_page(wheel(name, "1.0"), index=EXTRA)
    guarded.quarantine(wheel("oil", "1.0"), index=EXTRA)
    guarded.quarantine(wheel("desk", "1.0"))
    names = ["", "lamp", "wick", "numpy", "oil", "desk", "unknown"]
    assert list(filter(guarded.guards.is_only_on_extra_index, names)) == ["wick", "oil"]


def test_a_new_node_waits_until_it_has_each_feed(tmp_path: Path) -> None:
    paths = [tmp_path / "desk.json", tmp_path / "lamp.json"]
    with GuardedHome(tmp_path / "home", osv_feeds=tuple(map(str, paths))) as home:
        for path in paths:
            waiting = GuardPolicy(home.policy.settings, home.state).wait_for_feeds()
            with pytest.raises(TimeoutError):
                asyncio.run(asyncio.wait_for(waiting, 0.01))
            path.write_text(json.dumps(record(f"MAL-{path.stem}", path.stem)))
            feeds.update(home.home.root, str(path), Transport())
            assert last_fetch(copy_of(home.home.root, str(path)))
        home.policy.reload()
        assert home.policy.with_malware() == {"desk", "lamp"}
        assert home.guard.rules("lamp").block("1.0")


def test_older_rules_of_a_team_do_not_replace_newer_ones(guarded: GuardedHome) -> None:
    teams = Teams(guarded.state)
    assert [teams.keep("key", serial, {}, b"{}", 1) for serial in (2, 1, 3)] == [True, False, True]


def test_a_team_learns_nothing_of_files_that_upstream_has_never_listed(
    guarded: GuardedHome,
) -> None:
    listed, by_url = QuarantinedFile("a.zip", "", "digest"), QuarantinedFile("secret.zip", "", "")
    guarded.join_team(
        quarantines=[Quarantine(DEFAULT_SOURCE, "lamp", "", 1, files=(listed, by_url))]
    )
    assert [each.files for each in guarded.policy.quarantines_for_team()] == [(listed,)]


def test_a_blocked_private_name_cannot_be_guessed(guarded: GuardedHome) -> None:
    for name in ("acme", "lamp"):
        guarded.policy.add(entry(name))
    assert guarded.refuses(wheel("lamp", "7"))
    assert not guarded.refuses(wheel("acme", "7"))


def test_a_deleted_file_is_an_alarm_unless_its_name_has_become_private(
    guarded: GuardedHome,
) -> None:
    guarded.note_download(OLD)
    guarded.put_page(YOUNG)
    assert guarded.guard.about_file(OLD.sha256, OLD.filename)
    assert guarded.guard.alarms("lamp")
    guarded.state.set_route("lamp", PRIVATE)
    assert not guarded.guard.about_file(OLD.sha256, OLD.filename)
    assert not guarded.guard.alarms("lamp")


def test_the_quarantine_of_an_extra_index_follows_its_links_but_not_its_name(
    guarded: GuardedHome,
) -> None:
    other, url = wheel("lamp", "5"), "https://cdn.example/lamp-3.zip"
    guarded.note_download(other, "https://third.example/simple/")
    files = (QuarantinedFile("lamp-3.zip", "", location_digest(url)),)
    quarantine = Quarantine(EXTRA, "lamp", "", 1, files=files)
    guarded.quarantines.update({(EXTRA, "lamp"): lambda _: quarantine})
    assert (
        guarded.guards.url_quarantines.of_url("lamp", "lamp-3.zip", url, [EXTRA, UPSTREAM])
        == quarantine
    )
    assert not guarded.guards.url_quarantines.of_url("lamp", "lamp-3.zip", url, [UPSTREAM])
    assert not guarded.refuses(other)
