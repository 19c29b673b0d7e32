"""Which copies in a tool's cache or in an environment break the rules."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from tests.features.guard.guarded_home import (
    ACME,
    EXTRA,
    OLD,
    UPSTREAM,
    YOUNG,
    GuardedHome,
    entry,
    project_with,
    url_of,
)
from tests.simple.fixture_index import sdist, wheel

from dpip.client.command.command_files import ToolCommand
from dpip.features.guard.copies import pip_cache
from dpip.features.guard.copies.copies import Copy, Fault
from dpip.features.guard.copies.judge import RulesJudge
from dpip.features.guard.rules import DAY

UNKNOWN = "0" * 64


def ask(home: GuardedHome, question: Callable[[RulesJudge], Any]) -> Any:
    core = Mock(
        defaults=Mock(load=AsyncMock()), index=Mock(routes=home.routes, has_snapshots=lambda: False)
    )
    core.index.upstream.url = UPSTREAM
    core.pages.writes = AsyncMock()
    core.pages.of_source().get = AsyncMock(
        return_value=Mock(content=Mock(project=project_with(ACME)))
    )

    async def run() -> Any:
        return await asyncio.to_thread(question, RulesJudge(home.guards, core))

    return asyncio.run(run())


def faults(home: GuardedHome, release: str, are_new: bool = True, **fields: Any) -> list[Fault]:
    name, version = release.split()
    copies = [Copy(name, version, "", **fields)]
    return [
        each.fault for each in ask(home, lambda judge: judge.examine(copies, {}, are_new=are_new))
    ]


def test_a_block_of_a_release_holds_for_each_copy(guarded: GuardedHome) -> None:
    guarded.policy.add(entry("lamp==1.0"))
    assert faults(guarded, "lamp 1.0", is_own_build=True) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 2.0") == []


def test_a_blocked_hash_holds_for_each_copy_that_may_be_of_that_file(guarded: GuardedHome) -> None:
    source = sdist("lamp", "1.0")
    guarded.put_page(OLD, YOUNG, source)
    guarded.policy.add(entry(OLD.sha256))
    assert faults(guarded, "lamp 1.0", tags=["py3-none-any"]) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", tags=["cp39-none-any"]) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD)) == [Fault.BLOCKED]
    assert faults(guarded, "renamed 9", hashes=[OLD.sha256]) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0") == []
    assert faults(guarded, "lamp 1.0", url=url_of(source)) == []
    assert faults(guarded, "lamp 1.0", url=url_of(OLD), hashes=[UNKNOWN]) == []
    assert faults(guarded, "lamp 2.0", tags=["py3-none-any"]) == []


def test_a_copy_without_a_known_hash_is_reported_as_unchecked(guarded: GuardedHome) -> None:
    assert faults(guarded, "wick 1.0") == []
    guarded.policy.add(entry(UNKNOWN))
    assert faults(guarded, "wick 1.0") == [Fault.UNCHECKED]
    assert faults(guarded, "wick 1.0", hashes=[OLD.sha256]) == []
    assert faults(guarded, "lamp 1.0") == faults(guarded, "acme 1.0") == []


def test_each_kind_of_block_makes_a_project_suspect(guarded: GuardedHome) -> None:
    for subject in (OLD.sha256, UNKNOWN, "wick==1"):
        guarded.policy.add(entry(subject))
    guarded.quarantine(wheel("oil", "1"), index=EXTRA)
    suspects = ask(guarded, lambda judge: judge.suspects(["lamp", "wick", "oil", "other"]))
    assert (suspects.names, suspects.hashes) == (["lamp", "wick", "oil"], [UNKNOWN])


def test_a_copy_with_a_private_name_must_be_on_its_page(guarded: GuardedHome) -> None:
    elsewhere = url_of(ACME, EXTRA)
    assert faults(guarded, "acme 99") == [Fault.FOREIGN]
    assert faults(guarded, "acme 1.0", url=elsewhere) == [Fault.FOREIGN]
    assert faults(guarded, "acme 1.0", url=elsewhere, hashes=[UNKNOWN]) == [Fault.FOREIGN]
    assert faults(guarded, "acme 1.0", url=elsewhere, hashes=[ACME.sha256]) == []
    assert faults(guarded, "acme 1.0", url=url_of(ACME)) == []
    assert faults(guarded, "acme 99", is_own_build=True) == []


def test_the_cooldown_holds_for_new_copies(guarded: GuardedHome) -> None:
    guarded.join_team(cooldown=3 * DAY)
    assert faults(guarded, "lamp 2.0") == [Fault.COOLDOWN]
    assert faults(guarded, "lamp 3.0") == [Fault.UNCHECKED]
    assert faults(guarded, "lamp 1.0") == faults(guarded, "acme 1.0") == []
    assert faults(guarded, "lamp 2.0", are_new=False) == []
    assert faults(guarded, "lamp 2.0", is_own_build=True) == []


def test_a_quarantine_holds_unless_the_copy_is_known_to_be_of_another_index(
    guarded: GuardedHome,
) -> None:
    namesake = wheel("lamp", "1.0", size=9)
    guarded.put_page(namesake, index=EXTRA)
    guarded.quarantine(OLD)
    assert faults(guarded, "lamp 1.0") == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD)) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD, EXTRA), hashes=[UNKNOWN, OLD.sha256]) == [
        Fault.BLOCKED
    ]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD, EXTRA)) == []
    guarded.note_download(namesake, EXTRA)
    assert (faults(guarded, "lamp 1.0"), faults(guarded, "lamp 2.0")) == ([], [Fault.BLOCKED])
    guarded.note_download(OLD)
    assert faults(guarded, "lamp 1.0") == [Fault.BLOCKED]


def test_after_a_quarantine_the_deleted_releases_stay_blocked(guarded: GuardedHome) -> None:
    guarded.quarantine(OLD, wheel("lamp", "3.0"), ended_at=2)
    assert faults(guarded, "lamp 3.0") == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0") == faults(guarded, "lamp 4.0") == []


@pytest.mark.parametrize(
    ("blocked", "fragment", "is_emptied"),
    [
        ("lamp==1.0", "", True),
        ("lamp==2.0", "", False),
        (UNKNOWN, "", True),
        (UNKNOWN, f"#sha256={UNKNOWN}", True),
        (UNKNOWN, f"#sha256={OLD.sha256}", False),
    ],
    ids=range(5),
)
def test_pip_gets_an_empty_cache_if_a_url_may_be_blocked(
    guarded: GuardedHome,
    monkeypatch: pytest.MonkeyPatch,
    blocked: str,
    fragment: str,
    is_emptied: bool,
) -> None:
    guarded.policy.add(entry(blocked))
    urls = [url_of(OLD) + fragment, f"{url_of(ACME)}#sha256={ACME.sha256}"]
    run = Mock(command=ToolCommand(["pip", "install", *urls], guarded.home.root, {}), variables={})
    monkeypatch.setattr(pip_cache, "NodeJudge", lambda judge: judge)

    def start(judge: Any) -> bool:
        with pip_cache.empty_cache_if_blocked(run, judge):
            return "PIP_CACHE_DIR" in run.variables

    assert ask(guarded, start) == is_emptied
